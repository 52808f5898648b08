//! Drains an allocation whose tasks are about to stop. Its services and aliases are withdrawn first. Then it waits until no ingress has
//! requests in flight to it (see `rpc::ingress`), no service address leads to it, and its clients have closed their connections. The state
//! machine of each task limits the whole wait to `drain_timeout`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::handle::{AllocMessage, TaskReport};
use super::runner::AllocRunner;
use crate::task_runner::machine::TaskMachine;
use crate::task_runner::policy::has_replicas;
use pannier_model::{AllocId, NodeId, TaskGroup};
use pannier_network::{Readiness, has_clients_at, has_clients_in};
use pannier_rpc::{LinkError, NodeLink};
use pannier_util::blocking;

/// The stop continues when the servers have not answered for this long. It is longer than an election.
const SILENCE_LIMIT: Duration = Duration::from_secs(8);

/// The stop continues when the servers have not stored the withdrawal after this long.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

const RETRY: Duration = Duration::from_millis(250);

/// How long open connections may delay a stop. A pool keeps its connections until the task closes them.
const CONNECTION_LIMIT: Duration = Duration::from_secs(10);

/// The same for the only instance of a group, because nobody accepts new connections meanwhile.
const SINGLE_CONNECTION_LIMIT: Duration = Duration::from_secs(2);

/// Where the clients of an allocation connect.
#[derive(Clone)]
struct Listeners {
    networks: Vec<PathBuf>,
    /// For tasks in the node's network.
    ports: Vec<u16>,
    has_replicas: bool,
}

impl Listeners {
    async fn wait_until_idle(self) {
        let deadline = Instant::now() + if self.has_replicas { CONNECTION_LIMIT } else { SINGLE_CONNECTION_LIMIT };
        if self.has_replicas {
            // A client may have resolved the name, or sent its first packet, just before the withdrawal.
            sleep(RETRY).await;
        }
        while Instant::now() < deadline {
            let Self { networks, ports, .. } = self.clone();
            let has_clients = move || networks.iter().any(|network| has_clients_in(network)) || has_clients_at(&ports);
            if !blocking::run(has_clients).await.unwrap_or(false) {
                return;
            }
            sleep(RETRY).await;
        }
    }
}

impl AllocRunner {
    /// Lets the aliases of the group lead to this instance only while it serves.
    pub(super) async fn update_aliases(&mut self) {
        let Some(group) = self.group().filter(|group| group.aliases().next().is_some()) else { return };
        let runs = |name| self.tasks.slots.get(name).is_some_and(|slot| slot.machine.is_running());
        let is_ready = group.main_tasks().all(|task| runs(&task.name)) && self.checks.satisfied_since().is_some();
        let machines = || self.tasks.slots.values().map(|slot| &slot.machine);
        let readiness = if is_ready {
            Readiness::Ready
        } else if machines().any(|machine| machine.takes_signals() && !machine.is_draining()) {
            Readiness::Open
        } else if machines().any(TaskMachine::is_draining) {
            Readiness::Draining
        } else {
            Readiness::Closed
        };
        if self.readiness.replace(readiness) != Some(readiness) {
            for network in self.networks() {
                self.shared.networks.set_readiness(network.alloc, readiness).await;
            }
        }
    }

    /// Whether the address of the group can lead to another instance while this one stops.
    pub(super) fn shares_group_address(&self) -> bool {
        self.group().is_some_and(|group| group.aliases().next().is_some() && has_replicas(&self.assignment.job, group))
            && self.shared.networks.cluster.is_behind_group_address(&self.assignment.allocation)
    }

    fn listeners(&self) -> Listeners {
        let networks = self.networks_of_tasks();
        let port_of = |label: &str| {
            let assigned = self.assignment.allocation.ports.iter().find(|port| *port.label == *label);
            assigned.map(|port| port.value).or_else(|| label.parse().ok())
        };
        let on_node = self.group().filter(|group| group.tasks.iter().any(|task| !networks.contains_key(&task.name)));
        Listeners {
            ports: on_node.into_iter().flat_map(TaskGroup::all_services).filter_map(|service| port_of(&service.port_label)).collect(),
            networks: networks.values().map(|network| network.made.namespace.clone()).collect(),
            has_replicas: self.group().is_some_and(|group| has_replicas(&self.assignment.job, group)),
        }
    }

    /// Starts the wait for each task that has begun to drain. The report that withdraws its services must be queued already.
    pub(super) fn start_drains(&mut self) {
        if !self.tasks.slots.values().any(|slot| slot.machine.is_draining() && !slot.awaits_drain) {
            return;
        }
        let listeners = self.listeners();
        let is_heard = !self.shared.reports.is_frozen() && !self.shared.followed.is_offline();
        let is_listed = |group: &TaskGroup| group.all_services().next().is_some() || self.shares_group_address();
        let asks_servers = self.group().is_some_and(|group| group.ingresses().next().is_some() || (is_heard && is_listed(group)));
        let (allocation, is_withdrawn) = (self.id(), self.assignment.allocation.is_server_terminal());
        for (name, slot) in self.tasks.slots.iter_mut().filter(|(_, slot)| slot.machine.is_draining() && !slot.awaits_drain) {
            slot.awaits_drain = true;
            let (task, start, sender, shared) = (name.clone(), slot.start, self.sender.clone(), Arc::clone(&self.shared));
            let listeners = listeners.clone();
            slot.templates.spawn(async move {
                if asks_servers {
                    if !is_withdrawn {
                        shared.reports.hurry();
                        let _ = timeout(REPORT_TIMEOUT, shared.reports.confirmed(allocation)).await;
                    }
                    let node = shared.node.load().id;
                    wait_until_drained(&*shared.link, node, allocation).await;
                }
                listeners.wait_until_idle().await;
                let _ = sender.send(AllocMessage::Task { task, start, report: TaskReport::Drained });
            });
        }
    }
}

async fn wait_until_drained(link: &dyn NodeLink, node: NodeId, allocation: AllocId) {
    let mut answered_at = Instant::now();
    loop {
        match link.is_drained(node, allocation).await {
            // Servers of earlier releases refuse the request: there is no ingress.
            Ok(true) | Err(LinkError::Refused(_)) => return,
            Ok(false) => answered_at = Instant::now(),
            Err(error) if answered_at.elapsed() >= SILENCE_LIMIT => {
                return tracing::warn!(alloc = %allocation, %error, "stopping without knowing whether requests are still in flight");
            }
            Err(_) => sleep(RETRY).await,
        }
    }
}
