//! Keeps the ports that jobs protect closed to the machines outside the cluster. `pannier_model::protected_ports` says which they are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use tokio::sync::watch;

use super::alloc_network::AllocNetworkError;
use super::public_only::PublicOnlyNetworks;
use pannier_model::{AllocId, Allocation, TaskGroup};
use pannier_network::{FilterWatch, NetworkConfig, NetworkError, PortFilter};
use pannier_util::blocking;
use pannier_util::sync::lock;

/// The name under which the addresses of the cluster are followed. No network has a name with a space.
const FOLLOWER: &str = "protected ports";

pub struct ProtectedPorts {
    /// `None`: the node cannot filter.
    filter: Option<Arc<Mutex<PortFilter>>>,
    wanted: watch::Sender<BTreeMap<AllocId, BTreeSet<u16>>>,
}

/// The numbers on the node.
pub fn of(allocation: &Allocation, group: &TaskGroup) -> BTreeSet<u16> {
    let assigned = group.protected_ports().filter_map(|port| allocation.ports.iter().find(|assigned| assigned.label == port.label));
    assigned.map(|port| port.value).collect()
}

impl ProtectedPorts {
    pub fn new(config: &NetworkConfig, can_filter: bool) -> Self {
        let filter = if can_filter { PortFilter::new(config) } else { None };
        Self { filter: filter.map(|filter| Arc::new(Mutex::new(filter))), wanted: watch::Sender::default() }
    }

    /// Replaces the ports of an allocation.
    pub fn set(&self, id: AllocId, ports: &BTreeSet<u16>) {
        let has_changed = self.wanted.send_if_modified(|all| {
            let previous = if ports.is_empty() { all.remove(&id) } else { all.insert(id, ports.clone()) };
            previous.unwrap_or_default() != *ports
        });
        if has_changed && !ports.is_empty() && self.filter.is_none() {
            tracing::warn!(alloc = %id, ?ports, "other machines may reach ports that the job protects: run the agent as root, with nftables");
        }
    }

    /// Returns when the ports of the allocation are closed. A task must not start before that.
    pub async fn wait_until_closed(&self, id: AllocId, cluster: &PublicOnlyNetworks) -> Result<(), AllocNetworkError> {
        if self.filter.is_none() || !self.wanted.borrow().contains_key(&id) {
            return Ok(());
        }
        cluster.wait_for_addresses().await;
        self.apply(cluster).await.map_err(AllocNetworkError::Unfiltered)
    }

    /// Follows the ports and the addresses of the cluster, and restores rules that other programs remove. Never returns.
    pub async fn run(&self, cluster: &PublicOnlyNetworks) {
        let Some(filter) = &self.filter else { return std::future::pending().await };
        let mut wanted = self.wanted.subscribe();
        let mut addresses = cluster.subscribe();
        let mut firewall = None;
        loop {
            let has_ports = !wanted.borrow_and_update().is_empty();
            if has_ports {
                cluster.add(FOLLOWER);
                firewall.get_or_insert_with(FilterWatch::start);
            } else {
                cluster.remove(FOLLOWER);
                firewall = None;
            }
            // Without a filter, the stored addresses may be old. They would cut running instances off from the ingress of other nodes.
            let has_addresses = addresses.borrow_and_update().is_some();
            let may_apply = has_addresses || lock(filter).is_in_use();
            let result = if may_apply { self.apply(cluster).await } else { Ok(()) };
            if let Err(error) = &result {
                tracing::warn!(%error, "the filter of the protected ports is out of date");
            }
            let firewall_changed = async {
                match &mut firewall {
                    Some(firewall) => firewall.next(result.is_err()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = wanted.changed() => {}
                _ = addresses.changed() => {}
                () = firewall_changed => {}
            }
        }
    }

    /// Opens all ports. No task may run.
    pub async fn remove_all(&self, cluster: &PublicOnlyNetworks) {
        self.wanted.send_replace(BTreeMap::new());
        if let Err(error) = self.apply(cluster).await {
            tracing::warn!(%error, "the filter of the protected ports stays until the next reboot");
        }
    }

    async fn apply(&self, cluster: &PublicOnlyNetworks) -> Result<(), NetworkError> {
        let Some(filter) = self.filter.clone() else { return Ok(()) };
        let wanted = self.wanted.subscribe();
        let addresses = cluster.subscribe();
        let close = move || {
            // Both are read under the lock, so that a late call cannot write older ones.
            let mut filter = lock(&filter);
            let ports: BTreeSet<u16> = wanted.borrow().values().flatten().copied().collect();
            let clients = addresses.borrow().clone();
            filter.close(&ports, clients)
        };
        blocking::run(close).await.unwrap_or(Err(NetworkError::ShuttingDown))
    }
}
