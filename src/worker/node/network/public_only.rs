//! Keeps networks with `public_only`, such as those of previews, away from the cluster, and opens `@cluster` ports, protected ports and
//! proxied IPv6 ports to its machines. The node follows the addresses of the cluster only while it has one of these.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::tasks::followed_data::{FollowedData, Follower};
use pannier_network::NetworkManager;
use pannier_rpc::node_data::{ALL_ADDRESSES, ALL_NODES, Data, Subject};

/// How often the rules are compared with the addresses of this machine, which other programs can change.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

pub struct PublicOnlyNetworks {
    followed: Arc<FollowedData>,
    names: watch::Sender<BTreeSet<String>>,
    /// The addresses that the servers know, once the network manager has them.
    current: watch::Sender<Option<BTreeSet<IpAddr>>>,
}

impl PublicOnlyNetworks {
    pub fn new(followed: Arc<FollowedData>) -> Self {
        Self { followed, names: watch::Sender::default(), current: watch::Sender::default() }
    }

    pub fn add(&self, name: &str) {
        self.names.send_if_modified(|names| names.insert(name.to_owned()));
    }

    pub fn remove(&self, name: &str) {
        self.names.send_if_modified(|names| names.remove(name));
    }

    /// The addresses of the cluster. `None` until the servers have told them.
    pub fn subscribe(&self) -> watch::Receiver<Option<BTreeSet<IpAddr>>> {
        self.current.subscribe()
    }

    /// Waits for the current addresses. If the servers do not respond, the last known ones apply.
    pub async fn wait_for_addresses(&self) {
        tokio::select! {
            () = until(&self.current, Option::is_some) => {}
            () = self.followed.start_timeout() => {}
        }
    }

    /// Passes each change of the addresses to `manager`. Never returns.
    pub async fn run(&self, manager: &NetworkManager) {
        loop {
            until(&self.names, |names| !names.is_empty()).await;
            tokio::select! {
                () = self.follow(manager) => {}
                () = until(&self.names, BTreeSet::is_empty) => {}
            }
            self.current.send_replace(None);
        }
    }

    async fn follow(&self, manager: &NetworkManager) {
        let mut follower = Follower::new(Arc::clone(&self.followed));
        let mut changes = self.followed.changes();
        let mut applied = None;
        let mut next_check = Instant::now() + CHECK_INTERVAL;
        loop {
            changes.mark_unchanged();
            let addresses = cluster_addresses(&mut follower);
            if addresses != applied || Instant::now() >= next_check {
                if let Some(addresses) = &addresses
                    && let Err(error) = manager.set_port_clients(addresses.clone()).await
                {
                    tracing::warn!(%error, "the ingress of new nodes may not reach `@cluster` ports");
                }
                if let Err(error) = manager.block_cluster(addresses.as_ref().map(only_ipv4)).await {
                    tracing::warn!(%error, "networks with `public_only` may reach new addresses of the cluster");
                }
                if addresses != applied {
                    self.current.send_replace(addresses.clone());
                }
                applied = addresses;
                next_check = Instant::now() + CHECK_INTERVAL;
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep_until(next_check) => {}
            }
        }
    }
}

/// `public_only` blocks IPv6 as a whole.
fn only_ipv4(addresses: &BTreeSet<IpAddr>) -> BTreeSet<Ipv4Addr> {
    let ipv4 = |address: &IpAddr| match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    };
    addresses.iter().filter_map(ipv4).collect()
}

/// Follows the addresses of the cluster, and returns them once the servers have responded.
fn cluster_addresses(follower: &mut Follower) -> Option<BTreeSet<IpAddr>> {
    let all = Subject::NodeAt { address: ALL_ADDRESSES.into() };
    // A server before level 17 tells only the main address of each node.
    let is_earlier_server = matches!(follower.get(&all).as_deref(), Some(Data::Nodes(entries)) if entries.is_empty());
    let subject = if is_earlier_server { Subject::Node { name: ALL_NODES.into() } } else { all.clone() };
    follower.follow(BTreeSet::from([all, subject.clone()]));
    let data = follower.get(&subject)?;
    let Data::Nodes(entries) = &*data else { return None };
    Some(entries.iter().filter_map(|entry| entry.address.parse().ok()).collect())
}

async fn until<T>(value: &watch::Sender<T>, condition: fn(&T) -> bool) {
    // The channel cannot close while its sender is borrowed.
    let _ = value.subscribe().wait_for(condition).await;
}
