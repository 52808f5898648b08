//! Networks of plugins for the Container Network Interface (CNI), versions 0.3.0 to 1.1.0.
//!
//! The file `cni/<alloc>.json` stores the plugins' input. They need the same input to remove the network, even if the agent was restarted
//! or its configuration changed.

mod network;
mod plugin;
mod result;

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::config::NetworkConfig;
use crate::lease::write_atomically;
use crate::request::{Interface, PortMapping};

use network::NetworkList;
use plugin::{Call, Verb};

#[derive(Debug, thiserror::Error)]
pub enum CniError {
    #[error("there is no network {name:?} among the files *.conflist, *.conf and *.json of {}", directory.display())]
    UnknownNetwork { name: String, directory: PathBuf },
    #[error("the network file {} is invalid: {reason}", path.display())]
    Invalid { path: PathBuf, reason: String },
    #[error("the plugin {plugin:?} was not found in {directories}; install it, or set cni_path")]
    MissingPlugin { plugin: String, directories: String },
    #[error("the plugin {plugin:?} failed: {reason}")]
    Plugin { plugin: String, reason: String },
    #[error("the CNI argument {0:?} cannot be passed to plugins: its name and value must not contain ';', nor its name '='")]
    Argument(String),
    #[error("the plugins gave the allocation no address")]
    NoAddress,
    #[error("cannot write {}: {source}", path.display())]
    Record { path: PathBuf, source: io::Error },
}

/// The input of the plugins for one allocation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Record {
    network: NetworkList,
    arguments: Vec<(String, String)>,
    ports: Vec<PortMapping>,
    /// The result of the last plugin; `None` until all plugins have succeeded.
    result: Option<Value>,
}

#[derive(Debug, Clone)]
pub struct Cni {
    records: PathBuf,
    plugins: Vec<PathBuf>,
    networks: PathBuf,
}

impl Cni {
    pub fn new(config: &NetworkConfig) -> Self {
        Self { records: config.state_dir.join("cni"), plugins: config.cni_path.clone(), networks: config.cni_config_dir.clone() }
    }

    /// Connects a namespace to the network `name`. If it is already connected, the plugins check the connection, and it is created again if
    /// they report an error.
    pub async fn create(
        &self,
        alloc: &str,
        namespace: &Path,
        name: &str,
        arguments: &[(String, String)],
        ports: &[PortMapping],
    ) -> Result<Interface, CniError> {
        if let Some((name, _)) = arguments.iter().find(|(name, value)| name.contains([';', '=']) || value.contains(';')) {
            return Err(CniError::Argument(name.clone()));
        }
        if let Some(record) = self.record(alloc) {
            let unchanged = record.network.name == name && record.ports == ports;
            if unchanged
                && let Some(result) = &record.result
                && self.check(alloc, namespace, &record).await
            {
                return result::interface(result);
            }
            self.remove(alloc, namespace).await?;
        }
        let network = network::load(&self.networks, name)?;
        let mut record = Record { network, arguments: arguments.to_vec(), ports: ports.to_vec(), result: None };
        // Written before the first plugin runs, so that after a crash the plugins' changes can be removed.
        self.write(alloc, &record)?;
        let added = self.add(alloc, namespace, &record).await;
        let interface = added.and_then(|result| {
            let interface = result::interface(&result)?;
            record.result = Some(result);
            self.write(alloc, &record)?;
            Ok(interface)
        });
        if interface.is_err()
            && let Err(error) = self.remove(alloc, namespace).await
        {
            tracing::warn!(alloc, %error, "cannot remove a network that CNI plugins created");
        }
        interface
    }

    /// Disconnects a namespace, even if it no longer exists. Does nothing if the allocation has no CNI network.
    pub async fn remove(&self, alloc: &str, namespace: &Path) -> Result<(), CniError> {
        let Some(record) = self.record(alloc) else { return Ok(()) };
        for plugin in record.network.plugins.iter().rev() {
            self.call(Verb::Del, alloc, namespace, &record, plugin, record.result.as_ref()).await?;
        }
        let path = self.path(alloc);
        fs::remove_file(&path).map_err(|source| CniError::Record { path, source })
    }

    /// The ports that plugins were asked to publish for an allocation.
    pub fn ports(&self, alloc: &str) -> Vec<PortMapping> {
        self.record(alloc).map(|record| record.ports).unwrap_or_default()
    }

    /// Runs the plugins in order. Each one gets the result of the previous one.
    async fn add(&self, alloc: &str, namespace: &Path, record: &Record) -> Result<Value, CniError> {
        let mut result = None;
        for plugin in &record.network.plugins {
            result = self.call(Verb::Add, alloc, namespace, record, plugin, result.as_ref()).await?.or(result);
        }
        result.ok_or(CniError::NoAddress)
    }

    async fn check(&self, alloc: &str, namespace: &Path, record: &Record) -> bool {
        if !record.network.can_be_checked() {
            return true;
        }
        for plugin in &record.network.plugins {
            if let Err(error) = self.call(Verb::Check, alloc, namespace, record, plugin, record.result.as_ref()).await {
                tracing::warn!(alloc, %error, "the network is damaged and is created again");
                return false;
            }
        }
        true
    }

    async fn call(
        &self,
        verb: Verb,
        alloc: &str,
        namespace: &Path,
        record: &Record,
        plugin: &Value,
        previous: Option<&Value>,
    ) -> Result<Option<Value>, CniError> {
        let input = record.network.input(plugin, previous, &record.ports);
        let call = Call { verb, alloc, namespace, arguments: &record.arguments, directories: &self.plugins };
        plugin::run(&call, plugin["type"].as_str().unwrap_or_default(), &input).await
    }

    fn record(&self, alloc: &str) -> Option<Record> {
        serde_json::from_slice(&fs::read(self.path(alloc)).ok()?).ok()
    }

    fn write(&self, alloc: &str, record: &Record) -> Result<(), CniError> {
        let path = self.path(alloc);
        let text = serde_json::to_vec(record).map_err(io::Error::from);
        let written = fs::create_dir_all(&self.records).and(text).and_then(|text| write_atomically(&path, &text));
        written.map_err(|source| CniError::Record { path, source })
    }

    fn path(&self, alloc: &str) -> PathBuf {
        self.records.join(format!("{alloc}.json"))
    }
}

/// The published ports in the format for plugins with the capability `portMappings`.
fn port_mappings(ports: &[PortMapping]) -> Value {
    let host_ip = |address: Option<IpAddr>| address.map(|address| address.to_string()).unwrap_or_default();
    let of_protocol = |mapping: &PortMapping, protocol: &str| {
        serde_json::json!({
            "hostPort": mapping.host_port, "containerPort": mapping.port, "protocol": protocol, "hostIP": host_ip(mapping.host_ip),
        })
    };
    ports.iter().flat_map(|mapping| mapping.protocols().map(|protocol| of_protocol(mapping, protocol.name()))).collect()
}
