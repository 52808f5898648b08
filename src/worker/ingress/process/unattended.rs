//! A proxy without its agent gets no tables, so a release can take all its instances away.
//!
//! A listener then refuses connections while none of its instances takes one, and another ingress does. Browsers and load balancers try
//! the next address after a refusal, but not after an error page.
//!
//! It does the same when the machine's disk has failed. The agent then cannot return, and the instances on that disk still take
//! connections, but answer with errors.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::Process;
use super::disk::DiskProbe;
use crate::messages::Peer;
use crate::table::{Protocol, Table};

const INTERVAL: Duration = Duration::from_secs(1);

/// Requests wait during a shorter outage, such as the restart of an instance.
const PATIENCE: Duration = Duration::from_secs(3);

/// It allows for one lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

const MAX_PARALLEL_PROBES: usize = 256;

/// The other ingresses. Only a table from the servers replaces this value, so it outlasts an agent that fails at each start.
#[derive(Default)]
pub struct Alternatives {
    peers: Vec<Peer>,
    /// Since when the visitors of a listener would fare better with them.
    better_since: BTreeMap<String, Instant>,
}

impl Alternatives {
    pub fn new(peers: Vec<Peer>) -> Self {
        Self { peers, better_since: BTreeMap::new() }
    }
}

impl Process {
    /// Never returns. It has no timer while an agent is there.
    pub(super) async fn step_aside_when_useless(self: Arc<Self>, mut disk: DiskProbe) {
        let mut agents = self.watching_agents.subscribe();
        while agents.wait_for(|count| *count == 0).await.is_ok() {
            sleep(INTERVAL).await;
            let listeners = self.state.lock().await.configuration.listeners.clone();
            for listener in listeners {
                self.examine(&listener.name, &mut disk).await;
            }
        }
    }

    async fn examine(&self, listener: &str, disk: &mut DiskProbe) {
        let state = self.state.lock().await;
        let peers: Vec<_> = state.alternatives.peers.iter().filter(|peer| peer.listener == listener).map(|peer| peer.address).collect();
        if peers.is_empty() || self.has_agent() || self.proxy.is_draining() {
            return;
        }
        let Some(mut instances) = instances_of(&state.configuration.table, listener) else { return };
        drop(state);
        if disk.has_failed().await {
            instances.clear();
        }
        let are_peers_better = is_useless(&instances, &peers).await;
        let mut state = self.state.lock().await;
        if !are_peers_better {
            state.alternatives.better_since.remove(listener);
            state.ports.reopen(&self.proxy, |port| port.listener == listener);
            return;
        }
        let since = *state.alternatives.better_since.entry(listener.to_owned()).or_insert_with(Instant::now);
        if since.elapsed() >= PATIENCE && !self.has_agent() {
            state.ports.refuse(listener).await;
            // A browser would go on using the connection that it has.
            self.proxy.evict_idle_connections();
        }
    }
}

/// The instances behind the HTTP and HTTPS ports of a listener. `None` if no route needs one.
fn instances_of(table: &Table, listener: &str) -> Option<Vec<SocketAddr>> {
    let mut addresses = BTreeSet::new();
    let mut needs_instance = false;
    for route in table.routes.iter().filter(|route| route.listener == listener) {
        match route.protocol {
            Protocol::Http | Protocol::Https | Protocol::H2c | Protocol::Passthrough => {
                addresses.extend(route.instances.iter().map(|instance| instance.address));
            }
            Protocol::Agent => {}
            Protocol::Tcp { .. } | Protocol::Udp { .. } => continue,
        }
        needs_instance |= route.redirect.is_none() && route.maintenance.is_empty();
    }
    needs_instance.then(|| addresses.into_iter().collect())
}

async fn is_useless(instances: &[SocketAddr], peers: &[SocketAddr]) -> bool {
    !any_accepts(instances).await && any_accepts(peers).await
}

/// Tries the first address alone, because that is usually enough.
async fn any_accepts(addresses: &[SocketAddr]) -> bool {
    let Some((first, others)) = addresses.split_first() else { return false };
    if accepts(*first).await {
        return true;
    }
    for batch in others.chunks(MAX_PARALLEL_PROBES) {
        let mut probes: JoinSet<bool> = batch.iter().copied().map(accepts).collect();
        while let Some(result) = probes.join_next().await {
            if matches!(result, Ok(true)) {
                return true;
            }
        }
    }
    false
}

async fn accepts(address: SocketAddr) -> bool {
    matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn a_proxy_is_needed_while_one_instance_works_or_no_other_ingress_does() {
        let listening = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let refusing = TcpSocket::new_v4().unwrap();
        refusing.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let alive = listening.local_addr().unwrap();
        let dead = refusing.local_addr().unwrap();
        assert!(is_useless(&[dead, dead], &[dead, alive]).await);
        assert!(!is_useless(&[dead, alive], &[alive]).await);
        assert!(!is_useless(&[dead], &[dead]).await);
        assert!(!is_useless(&[dead], &[]).await);
    }
}
