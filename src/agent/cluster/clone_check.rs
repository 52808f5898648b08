//! Keeps this agent from running beside another machine with the same identity.
//!
//! A node asks the leader, which watches the original's heartbeats. A server looks for itself at the addresses that it is known by. Both
//! happen after each boot before anything starts, and again later if the cluster was out of reach. A clone stays refused until the
//! operator decides: otherwise it would take over with outdated data at the original's next reboot.
//!
//! A clone that reaches no leader starts what may start without servers, and stops that at its first contact. The clone of a cluster's only
//! server is recognized only if it reaches the original at its boot.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use super::known_servers::{remember, remembered};
use super::messages::{BOOT, CHECK_BOOT, REPORT_CLONE, SERVERS};
use crate::AgentError;
use pannier_model::boot::{BootClaim, BootId};
use pannier_model::security::Identity;
use pannier_rpc::node_link::CONTEST_INTERVAL;
use pannier_rpc::{Channel, LinkError, RpcError};
use pannier_runtime::shim::identity::boot_id;
use pannier_tls::TlsContext;
use pannier_util::errors::OrLog as _;

/// Exists in the data directory of a refused clone. It lists the servers that are told about each further start.
pub const REFUSAL_FILE: &str = "client/refused-clone";

/// The last boot that has passed the checks at the start.
const BOOT_FILE: &str = "client/checked-boot";

/// A machine that boots while the servers are silent is delayed by this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub struct CloneCheck {
    data_dir: PathBuf,
    tls: TlsContext,
    claim: BootClaim,
    is_new_boot: bool,
    found_server: Notify,
}

impl CloneCheck {
    /// `address` is that of the HTTP API. Fails if this machine was refused earlier.
    pub async fn open(data_dir: &Path, tls: TlsContext, identity: Identity, address: SocketAddr) -> Result<Self, AgentError> {
        let boot = own_boot(data_dir);
        let check = Self {
            data_dir: data_dir.to_owned(),
            tls,
            claim: BootClaim { identity, boot, address: address.to_string().into() },
            is_new_boot: fs::read_to_string(data_dir.join(BOOT_FILE)).ok() != Some(boot.to_string()),
            found_server: Notify::new(),
        };
        match remembered(&data_dir.join(REFUSAL_FILE)).as_slice() {
            [] => Ok(check),
            servers => Err(check.refuse(servers).await),
        }
    }

    pub fn boot(&self) -> BootId {
        self.claim.boot
    }

    /// Fails if another machine answers as this server at one of these addresses.
    pub async fn check_server(&self, addresses: &[String]) -> Result<(), AgentError> {
        if self.is_new_boot && self.has_twin(addresses).await { Err(self.refuse(addresses).await) } else { Ok(()) }
    }

    /// Fails if the leader finds another machine that runs as this node. Without a response, the node's registration decides later.
    pub async fn check_node(&self, servers: &[Channel]) -> Result<(), AgentError> {
        if !self.is_new_boot {
            return Ok(());
        }
        let mut timeout = PROBE_TIMEOUT;
        loop {
            match first_response::<_, Result<(), LinkError>>(servers, CHECK_BOOT, &self.claim, timeout).await {
                Some(Err(LinkError::Contested)) => tokio::time::sleep(CONTEST_INTERVAL).await,
                Some(Err(LinkError::Cloned)) => return Err(self.refuse(&addresses_of(servers)).await),
                _ => break,
            }
            timeout = CALL_TIMEOUT;
        }
        // Without the file, the next start checks again.
        fs::write(self.data_dir.join(BOOT_FILE), self.boot().to_string()).or_log();
        Ok(())
    }

    /// Returns when this server may announce its `address` to another one. Never returns if that one knows the original.
    pub async fn before_announcement(&self, server: &Channel, address: &String) -> Result<(), RpcError> {
        let known: Vec<String> = server.call(SERVERS, (), CALL_TIMEOUT * 2).await?;
        if !known.contains(address) && self.has_twin(&known).await {
            self.found_server.notify_one();
            std::future::pending::<()>().await;
        }
        Ok(())
    }

    /// Resolves when [`Self::before_announcement`] has found the original.
    pub async fn found_server(&self) {
        self.found_server.notified().await;
    }

    /// Records that this machine is a clone, and tells the cluster.
    pub async fn refuse(&self, servers: &[String]) -> AgentError {
        remember(&self.data_dir.join(REFUSAL_FILE), servers);
        fs::remove_file(self.data_dir.join(BOOT_FILE)).or_log();
        first_response::<_, ()>(&self.dial(servers, None), REPORT_CLONE, &self.claim, CALL_TIMEOUT).await;
        AgentError::Cloned
    }

    async fn has_twin(&self, addresses: &[String]) -> bool {
        let channels = self.dial(addresses, Some(self.tls.own().identity));
        first_response::<_, BootId>(&channels, BOOT, &(), PROBE_TIMEOUT).await.is_some_and(|boot| boot != self.boot())
    }

    fn dial(&self, addresses: &[String], expected: Option<Identity>) -> Vec<Channel> {
        addresses.iter().map(|address| Channel::new(address, self.tls.clone(), expected)).collect()
    }
}

pub fn addresses_of(servers: &[Channel]) -> Vec<String> {
    servers.iter().map(|server| server.address().to_owned()).collect()
}

/// The addresses in a server's certificate that this machine does not have.
pub fn former_addresses(known_by: &[IpAddr], port: u16) -> Vec<String> {
    let own = pannier_util::interfaces::list().unwrap_or_default();
    let foreign = known_by.iter().filter(|ip| !ip.is_loopback() && own.iter().all(|interface| interface.ip() != **ip));
    foreign.map(|ip| SocketAddr::new(*ip, port).to_string()).collect()
}

/// Containers share the boot of their host, so the place of the directory counts, too.
fn own_boot(data_dir: &Path) -> BootId {
    let of_kernel = u128::from_str_radix(&boot_id().replace('-', ""), 16).unwrap_or_default();
    let place = fs::metadata(data_dir).map_or(0, |found| (u128::from(found.dev()) << 64) | u128::from(found.ino()));
    BootId(of_kernel ^ place)
}

/// Calls all servers at once. `None` if no call succeeds.
async fn first_response<Q, A>(servers: &[Channel], path: &str, message: &Q, timeout: Duration) -> Option<A>
where
    Q: Clone + Serialize + DeserializeOwned,
    A: Serialize + DeserializeOwned,
{
    let mut calls: FuturesUnordered<_> = servers.iter().map(|server| server.call(path, message.clone(), timeout)).collect();
    loop {
        if let Ok(response) = calls.next().await? {
            return Some(response);
        }
    }
}
