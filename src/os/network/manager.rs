//! The interface for the node's allocation runners.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use tokio::sync::{Notify, oneshot};
use tokio::task;
use tokio::time::Instant;

use crate::aliases::{Member, Readiness};
use crate::bridge_network::BridgeNetwork;
use crate::cluster::{ClusterHandle, SharedState};
use crate::cni::Cni;
use crate::config::NetworkConfig;
use crate::dhcp;
use crate::error::NetworkError;
use crate::firewall::NftSupport;
use crate::guest::{Guest, GuestRequest};
use crate::inspect::{self, Inspection};
use crate::namespace::{self, namespace_path};
use crate::probe;
use crate::request::{AllocNetwork, Mode, NetworkRequest, check_alloc};
use crate::steps::{Node, Repaired};
use crate::udp_flows;
use crate::watch::Watch;
use pannier_util::sync::lock;
use pannier_util::task::OwnedTask;

/// Creates, repairs and removes the networks of a node's allocations. Each node has one manager.
///
/// After a crash at any point, or if its future was dropped, every call can be repeated and completes the earlier one. Calls for different
/// allocations may run concurrently. Calls for the same allocation must not.
#[derive(Debug, Clone)]
pub struct NetworkManager {
    pub(crate) config: NetworkConfig,
    cni: Cni,
    pub(crate) cluster: Arc<SharedState>,
    /// Opened by the first call.
    node: Arc<Mutex<Option<Node>>>,
    removals: Arc<Mutex<Vec<Removal>>>,
    /// The arguments of the calls of [`Self::set_readiness`] that wait for the lock.
    readiness: Arc<Mutex<BTreeMap<String, Readiness>>>,
    /// DHCP servers of virtual machines, by allocation and name.
    guests: Arc<Mutex<BTreeMap<(String, String), OwnedTask>>>,
    /// Notified when an allocation needs the bridge.
    pub(crate) bridge_needed: Arc<Notify>,
}

/// An allocation, and the channel that is notified when its network is removed.
type Removal = (String, oneshot::Sender<Result<(), NetworkError>>);

impl NetworkManager {
    /// Changes nothing on the machine.
    pub fn new(config: NetworkConfig) -> Self {
        Self {
            cni: Cni::new(&config),
            config,
            cluster: Arc::default(),
            node: Arc::default(),
            removals: Arc::default(),
            readiness: Arc::default(),
            guests: Arc::default(),
            bridge_needed: Arc::default(),
        }
    }

    /// Changes nothing on the machine.
    pub fn cluster(&self) -> ClusterHandle {
        ClusterHandle(self.clone())
    }

    /// Checks whether bridge networks work on this machine. `Err` contains the reason if they do not. The check runs in a temporary
    /// namespace and does not change the machine.
    pub async fn check(&self) -> Result<NftSupport, NetworkError> {
        let config = self.config.clone();
        blocking(move || probe::check(config)).await
    }

    /// Examines the machine's interfaces, routes and firewalls, and changes nothing. Fails if the bridge's name or subnet is in use.
    pub async fn inspect(&self) -> Result<Inspection, NetworkError> {
        let config = self.config.clone();
        blocking(move || inspect::inspect(&config)).await
    }

    /// Restores the bridge and the rules whenever other programs change them. Does nothing until the bridge is needed, and never returns.
    /// `report` is called when the node's problem changes: what the operator has to do, or `None`.
    pub async fn watch(&self, report: impl Fn(Option<String>)) {
        if !inspect::prevents_routing(&self.config) {
            self.bridge_needed.notified().await;
        }
        let mut watch = Watch::start(&self.config);
        let mut reported = None;
        loop {
            let started = Instant::now();
            let result = self.with_node(|node| Ok((node.maintain()?, node.obstacles().to_vec()))).await;
            let problem = match &result {
                Ok((repaired, obstacles)) => {
                    if *repaired != Repaired::default() {
                        tracing::info!(rules = repaired.rules, connected = ?repaired.connected, "restored what another program removed from the network");
                    }
                    obstacles.iter().map(ToString::to_string).reduce(|all, next| format!("{all}; {next}"))
                }
                Err(error) => Some(format!("the bridge cannot be restored: {error}")),
            };
            if problem != reported {
                match &problem {
                    Some(problem) => tracing::warn!("allocations may not reach the outside, nor be reached: {problem}"),
                    None => tracing::info!("the problem with the network of allocations is solved"),
                }
                report(problem.clone());
                reported = problem;
            }
            watch.next(started.elapsed(), result.is_err(), &self.cluster.proxy_ended).await;
        }
    }

    /// Call this before [`Self::create`] for an instance of a job with aliases. Returns the job's names.
    pub async fn join(&self, alloc: &str, member: &Member) -> Result<Vec<(String, Ipv4Addr)>, NetworkError> {
        check_alloc(alloc)?;
        let alloc = alloc.to_owned();
        let member = member.clone();
        self.with_node(move |node| node.join(&alloc, &member)).await
    }

    /// The first address that a member has in the subnets of its named networks. Fails if one of them is full.
    pub async fn subnet_address(&self, alloc: String) -> Result<Option<Ipv4Addr>, NetworkError> {
        self.with_node(move |node| node.subnet_address(&alloc)).await
    }

    /// A disconnected network has only its loopback addresses. Does nothing if the allocation has no bridge network.
    pub async fn set_connected(&self, alloc: String, is_connected: bool) -> Result<(), NetworkError> {
        let Some(network) = BridgeNetwork::find(&self.config.state_dir, &alloc) else { return Ok(()) };
        blocking(move || network.set_connected(is_connected)).await
    }

    /// The aliases of a group leave out an instance that stops or starts while another one is ready. Waiting calls share one write,
    /// and only the first of them returns its failure.
    pub async fn set_readiness(&self, alloc: String, readiness: Readiness) -> Result<(), NetworkError> {
        lock(&self.readiness).insert(alloc, readiness);
        let readiness = Arc::clone(&self.readiness);
        let work = move |node: &mut Node| {
            let waiting = std::mem::take(&mut *lock(&readiness));
            node.set_readiness(&waiting)
        };
        self.with_node(work).await
    }

    /// Blocks the addresses of the cluster, and those that this machine has now, for networks with `public_only`. `None` keeps the last
    /// known addresses of the cluster.
    pub async fn block_cluster(&self, addresses: Option<BTreeSet<Ipv4Addr>>) -> Result<(), NetworkError> {
        self.with_node(move |node| node.block_cluster(addresses)).await
    }

    /// Sets the addresses of the other machines that reach ports with [`crate::PortMapping::is_for_cluster`].
    pub async fn set_port_clients(&self, addresses: BTreeSet<std::net::IpAddr>) -> Result<(), NetworkError> {
        self.with_node(move |node| node.set_port_clients(&addresses)).await
    }

    /// Creates the network of an allocation, or completes it. Further calls return the same result; other ports replace the previous ones.
    /// A failed call leaves nothing behind.
    pub async fn create(&self, request: &NetworkRequest) -> Result<AllocNetwork, NetworkError> {
        let shared = request.clone();
        let is_new = !namespace::exists(&namespace_path(&self.config.state_dir, &request.alloc));
        let mut network = self.with_node(move |node| node.create(&shared)).await?;
        if request.mode == Mode::Bridge {
            self.bridge_needed.notify_one();
        }
        if let Mode::Cni { name, arguments } = &request.mode {
            // Plugins may take long, so this runs without the lock, and other allocations need not wait.
            let interface = self.cni.create(&request.alloc, &network.namespace, name, arguments, &request.ports).await;
            if interface.is_err() && is_new {
                self.remove(&request.alloc).await?;
            }
            network.interface = Some(interface?);
        }
        Ok(network)
    }

    /// Connects a virtual machine to its allocation's network. Can be repeated, with the same result. [`Self::remove`] also removes this connection.
    /// After a restart of the agent, this must be called for running machines too: their DHCP servers ended with the former agent.
    pub async fn connect_guest(&self, request: &GuestRequest) -> Result<Guest, NetworkError> {
        let key = (request.alloc.clone(), request.name.clone());
        let is_served = lock(&self.guests).get(&key).is_some_and(|serving| !serving.is_finished());
        let shared = request.clone();
        let (guest, asked) = self.with_node(move |node| node.connect_guest(&shared, is_served)).await?;
        if let Some((socket, offer)) = asked {
            let serving = OwnedTask::spawn(dhcp::serve(socket, offer));
            lock(&self.guests).insert(key, serving);
        }
        Ok(guest)
    }

    /// Removes the network of an allocation. Does nothing if there is none. Processes that are still in the namespace lose their
    /// connections.
    pub async fn remove(&self, alloc: &str) -> Result<(), NetworkError> {
        check_alloc(alloc)?;
        // An open socket would keep the namespace alive.
        lock(&self.guests).retain(|(owner, _), _| owner != alloc);
        let ports_of_plugins = self.cni.ports(alloc);
        self.cni.remove(alloc, &namespace_path(&self.config.state_dir, alloc)).await?;
        udp_flows::forget_ports(ports_of_plugins, &self.config);
        let (done, result) = oneshot::channel();
        lock(&self.removals).push((alloc.to_owned(), done));
        let removals = Arc::clone(&self.removals);
        // The call that gets the lock first also removes the networks of all other waiting calls.
        let work = move |node: &mut Node| {
            let (allocs, waiting): (Vec<String>, Vec<_>) = std::mem::take(&mut *lock(&removals)).into_iter().unzip();
            for (done, result) in waiting.into_iter().zip(node.remove(&allocs)) {
                let _ = done.send(result);
            }
            Ok(())
        };
        self.with_node(work).await?;
        result.await.unwrap_or(Err(NetworkError::ShuttingDown))
    }

    /// Removes the bridge and its firewall rules, and turns off the forwarding that they needed. Does nothing while a network uses them.
    pub async fn remove_bridge(&self) -> Result<(), NetworkError> {
        self.with_node(Node::remove_bridge).await
    }

    /// Restores everything that other programs removed: the bridge, firewall rules, published ports. Removes the networks of allocations
    /// that are not in `known`, except those that this manager created. Call this at the start of the agent, before the first `create`.
    pub async fn repair(&self, known: &[NetworkRequest]) -> Result<Repaired, NetworkError> {
        if known.iter().any(|request| request.mode == Mode::Bridge) {
            self.bridge_needed.notify_one();
        }
        let requests = known.to_vec();
        let strangers = self.with_node(move |node| node.leftovers(&requests)).await?;
        let mut removed = Vec::new();
        for alloc in strangers {
            match self.remove(&alloc).await {
                Ok(()) => removed.push(alloc),
                // The other allocations are still processed.
                Err(error) => tracing::warn!(alloc, %error, "cannot remove the network of a former allocation"),
            }
        }
        let repaired = self.with_node(Node::repair).await?;
        Ok(Repaired { removed, ..repaired })
    }

    async fn with_node<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Node) -> Result<T, NetworkError> + Send + 'static,
    ) -> Result<T, NetworkError> {
        let manager = self.clone();
        blocking(move || work(manager.open(&mut lock(&manager.node))?)).await
    }

    /// Blocks.
    pub(crate) fn with_locked_node(&self, work: &mut dyn FnMut(&mut Node) -> Result<(), NetworkError>) -> Result<(), NetworkError> {
        work(self.open(&mut lock(&self.node))?)
    }

    fn open<'a>(&self, node: &'a mut Option<Node>) -> Result<&'a mut Node, NetworkError> {
        match node {
            Some(node) => Ok(node),
            closed => Ok(closed.insert(Node::open(self.config.clone(), Arc::clone(&self.cluster))?)),
        }
    }
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, NetworkError> + Send + 'static,
) -> Result<T, NetworkError> {
    match task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(NetworkError::ShuttingDown),
    }
}
