//! The configuration file in which `install` stores its flags.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Map, Value, json};

/// The flags of `install`. A flag that is not given keeps its earlier value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub server: bool,
    pub client: bool,
    pub ingress: bool,
    pub network: bool,
    pub allow_node_exec: bool,
    pub accept_terms: bool,
    pub api_hosts: Vec<String>,
    pub join: Vec<String>,
    pub bind: Option<String>,
    pub advertise: Option<String>,
    pub network_interface: Option<String>,
    pub http_port: Option<u16>,
    pub rpc_port: Option<u16>,
    pub data_dir: Option<PathBuf>,
    pub region: Option<String>,
    pub datacenter: Option<String>,
    pub name: Option<String>,
    pub node_class: Option<String>,
    pub node_pool: Option<String>,
    pub meta: BTreeMap<String, String>,
}

impl Settings {
    /// The agent's configuration with these settings, on top of an earlier one.
    pub fn merge_into(&self, earlier: Option<&Value>) -> Value {
        let mut config = earlier.cloned().unwrap_or_else(|| json!({}));
        let enabled = |is_on: bool| is_on.then_some(true);
        let join = (!self.join.is_empty()).then_some(&self.join);
        set(&mut config, &["region"], self.region.as_ref());
        set(&mut config, &["datacenter"], self.datacenter.as_ref());
        set(&mut config, &["name"], self.name.as_ref());
        set(&mut config, &["data_dir"], self.data_dir.as_ref().map(|path| path.to_string_lossy()));
        set(&mut config, &["bind_addr"], self.bind.as_ref());
        set(&mut config, &["advertise", "rpc"], self.advertise.as_ref());
        set(&mut config, &["ports", "http"], self.http_port);
        set(&mut config, &["ports", "rpc"], self.rpc_port);
        set(&mut config, &["server", "enabled"], enabled(self.server));
        set(&mut config, &["client", "enabled"], enabled(self.client));
        set(&mut config, &["client", "allow_node_exec"], enabled(self.allow_node_exec));
        set(&mut config, &["ingress", "enabled"], enabled(self.ingress));
        set(&mut config, &["ingress", "api_hosts"], (!self.api_hosts.is_empty()).then_some(&self.api_hosts));
        set(&mut config, &["certificates", "accept_terms"], enabled(self.accept_terms));
        set(&mut config, &["server", "cluster_network"], enabled(self.network));
        // For servers, too: the agent reads both blocks.
        set(&mut config, &["client", "server_join", "retry_join"], join);
        set(&mut config, &["client", "network_interface"], self.network_interface.as_ref());
        set(&mut config, &["client", "node_class"], self.node_class.as_ref());
        set(&mut config, &["client", "node_pool"], self.node_pool.as_ref());
        for (key, value) in &self.meta {
            set(&mut config, &["client", "meta", key], Some(value));
        }
        config
    }
}

/// Older releases of OpenRC put the agent itself into the control group `pannier`. The kernel allows no tasks below a group with processes.
pub fn use_own_cgroup(config: &mut Value) {
    if config["client"]["cgroup_parent"].is_null() {
        set(config, &["client", "cgroup_parent"], Some("pannier-tasks"));
    }
}

/// The agent computes the amount at each start, so that it also fits a resized machine, and each machine that boots from an image.
pub fn reserve_own_memory(config: &mut Value) {
    set(config, &["client", "reserved", "own_memory"], Some(true));
}

fn set(config: &mut Value, path: &[&str], value: Option<impl serde::Serialize>) {
    let Some(value) = value.map(|value| json!(value)) else { return };
    let place = path.iter().fold(config, |place, key| {
        // The file may have been edited by hand.
        if !place.is_object() {
            *place = Value::Object(Map::new());
        }
        &mut place[*key]
    });
    *place = value;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_flags_change_what_they_name_and_nothing_else() {
        let first =
            Settings { join: vec!["10.0.0.1".to_owned()], datacenter: Some("berlin".to_owned()), ..Settings::default() }.merge_into(None);
        assert_eq!(first, json!({"datacenter": "berlin", "client": {"server_join": {"retry_join": ["10.0.0.1"]}}}));
        let meta = BTreeMap::from([("rack".to_owned(), "r1".to_owned())]);
        let second = Settings { node_class: Some("large".to_owned()), meta, ..Settings::default() }.merge_into(Some(&first));
        let client = json!({"server_join": {"retry_join": ["10.0.0.1"]}, "node_class": "large", "meta": {"rack": "r1"}});
        assert_eq!(second, json!({"datacenter": "berlin", "client": client}));
        assert_eq!(Settings::default().merge_into(Some(&second)), second);
    }
}
