//! Simulated nodes. Each has its own certificate and connection, accepts its allocations and reports at once that they are running.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use pannier_agent::messages::{Admission, JOIN, JoinRequest};
use pannier_auth::JoinTokenText;
use pannier_model::allocation::TaskState;
use pannier_model::resources::NodeNetwork;
use pannier_model::security::Identity;
use pannier_model::{
    AllocClientStatus, AllocDesiredStatus, AllocId, AllocationUpdate, DriverInfo, Eligibility, MebiBytes, MegaHertz, Node, NodeId,
    NodeResources, NodeStatus, TaskRunState, Text,
};
use pannier_node::task_runner::event;
use pannier_rpc::{Channel, NodeLink, RemoteLink};
use pannier_tls::{NewKey, TlsContext, pinned_client_config};
use pannier_util::clock::Timestamp;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::{AbortHandle, JoinSet};

/// The delay before a simulated node retries a failed request.
const RETRY: Duration = Duration::from_millis(500);

const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of nodes that join in parallel.
const JOINING: usize = 16;

/// Whether each node also opens the tunnel for requests of its server, as a real node does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tunnels {
    Open,
    None,
}

/// An allocation whose `running` status a server has acknowledged.
pub struct Start {
    pub job: Text,
    pub index: u32,
    pub node: NodeId,
    pub at: Instant,
}

/// What a fleet has beyond equal nodes and counters.
#[derive(Clone, Default)]
pub struct Extras {
    /// The nodes get a network, and take turns in this many racks: `meta.rack` is `r0`, `r1` and so on.
    pub racks: Option<usize>,
    pub starts: Option<UnboundedSender<Start>>,
}

/// All simulated nodes. They end when this is dropped.
pub struct Fleet {
    /// Allocations whose `running` status a server has acknowledged.
    pub running: Arc<AtomicU64>,
    pub registered: Arc<AtomicU64>,
    /// The number of reports for that.
    pub reports: Arc<AtomicU64>,
    /// Each node with a handle to end it.
    pub nodes: Vec<(NodeId, AbortHandle)>,
    _tasks: JoinSet<()>,
}

impl Fleet {
    /// Starts nodes that connect to `servers` (`host:port`). The token must allow more uses than there are nodes, since responses may be
    /// lost.
    pub async fn start(count: usize, tunnels: Tunnels, servers: Vec<String>, token: &str, key_file: &std::path::Path) -> Self {
        Self::start_with(Extras::default(), count, tunnels, servers, token, key_file).await
    }

    pub async fn start_with(
        extras: Extras,
        count: usize,
        tunnels: Tunnels,
        servers: Vec<String>,
        token: &str,
        key_file: &std::path::Path,
    ) -> Self {
        let token: JoinTokenText = token.parse().expect("a join token");
        let [running, registered, reports] = [(); 3].map(|()| Arc::new(AtomicU64::new(0)));
        let (mut tasks, mut nodes) = (JoinSet::new(), Vec::new());
        let joining = Arc::new(tokio::sync::Semaphore::new(JOINING));
        // All nodes share one key, since generating keys is not part of the measurement.
        NewKey::load_or_generate(key_file).expect("a key");
        // Before they join, the nodes share one connection. Afterwards, each node has its own.
        let channel = Channel::anonymous(servers[0].clone(), pinned_client_config(token.authority).expect("settings"));
        for number in 0..count {
            let (running, registered, joining) = (Arc::clone(&running), Arc::clone(&registered), Arc::clone(&joining));
            let reports = Arc::clone(&reports);
            let (channel, servers, token, key_file) = (channel.clone(), servers.clone(), token.clone(), key_file.to_owned());
            let extras = extras.clone();
            let id = NodeId::random();
            let handle = tasks.spawn(async move {
                let link = {
                    let _turn = joining.acquire().await;
                    let tls = join(&channel, &token, id, &key_file).await;
                    let link = RemoteLink::new(tls, servers).expect("a server");
                    while link.register(node(id, number, extras.racks)).await.is_err() {
                        tokio::time::sleep(RETRY).await;
                    }
                    link
                };
                let _tunnel = match tunnels {
                    Tunnels::Open => Some(link.channel().tunnel(None).await.expect("a tunnel")),
                    Tunnels::None => None,
                };
                registered.fetch_add(1, Ordering::Relaxed);
                tokio::join!(beat(&link, id), work(&link, id, &running, &reports, extras.starts.as_ref()));
            });
            nodes.push((id, handle));
        }
        Self { running, registered, reports, nodes, _tasks: tasks }
    }
}

async fn join(channel: &Channel, token: &JoinTokenText, id: NodeId, key_file: &std::path::Path) -> TlsContext {
    let key = NewKey::load_or_generate(key_file).expect("the key");
    let identity = Identity::client(id);
    let (request, secret) = (key.request.clone(), token.secret.reveal());
    let message = JoinRequest { token: token.id, secret, identity, request, addresses: Vec::new(), observed: None };
    let admission: Admission = loop {
        match channel.call(JOIN, message.clone(), JOIN_TIMEOUT).await {
            Ok(admission) => break admission,
            Err(error) => eprintln!("\na node tries again to join: {error}"),
        }
        tokio::time::sleep(RETRY).await;
    };
    TlsContext::new(key.certified(admission.certificate, admission.authorities)).expect("settings")
}

/// A node with 16 cores and 32 GiB.
fn node(id: NodeId, number: usize, racks: Option<usize>) -> Node {
    let driver = DriverInfo { detected: true, healthy: true, description: "Healthy".into(), attributes: BTreeMap::new() };
    let rack: Option<(Text, Text)> = racks.map(|racks| ("rack".into(), format!("r{}", number % racks).into()));
    let network = racks.is_some().then(|| NodeNetwork { device: "lo".into(), ip: "127.0.0.1".into(), cidr: "127.0.0.1/32".into() });
    Node {
        id,
        name: format!("sim-{number}").as_str().into(),
        datacenter: "dc1".into(),
        class: "".into(),
        pool: "default".into(),
        http_address: "127.0.0.1:1".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        attributes: BTreeMap::from([("kernel.name".into(), "linux".into()), ("driver.mock_driver".into(), "1".into())]),
        meta: rack.into_iter().collect(),
        resources: NodeResources {
            cpu: MegaHertz(40_000),
            total_cores: 16,
            reservable_cores: Vec::new(),
            memory: MebiBytes(32_768),
            disk: MebiBytes(1_000_000),
            reserved_cpu: MegaHertz(0),
            reserved_memory: MebiBytes(0),
            reserved_disk: MebiBytes(0),
            reserved_ports: Vec::new(),
            networks: network.into_iter().collect(),
            devices: Vec::new(),
            numa: Vec::new(),
        },
        drivers: BTreeMap::from([("mock_driver".into(), driver)]),
        host_volumes: BTreeMap::new(),
        status: NodeStatus::Ready,
        status_description: "".into(),
        eligibility: Eligibility::Eligible,
        drain: None,
        status_updated_at: Timestamp::now(),
        events: Vec::new(),
        follows_heartbeat_interval: true,
        is_suspect: false,
        last_drain: None,
        is_metered: false,
        hold: None,
        create_index: 0,
        modify_index: 0,
    }
}

async fn beat(link: &RemoteLink, id: NodeId) {
    let mut pause = RETRY;
    loop {
        tokio::time::sleep(pause).await;
        pause = link.heartbeat(id).await.map_or(RETRY, |reply| reply.period());
    }
}

/// Accepts the assigned allocations, and reports that they are running.
async fn work(link: &RemoteLink, id: NodeId, running: &AtomicU64, reports: &AtomicU64, starts: Option<&UnboundedSender<Start>>) {
    let mut after = 0;
    let mut known: BTreeSet<AllocId> = BTreeSet::new();
    loop {
        let Ok(batch) = link.assignments(id, after).await else { continue };
        after = batch.index;
        // The jobs are freed here. If thousands of nodes kept them while they report, this process would touch gigabytes of memory.
        let fresh = batch.assignments.into_iter().map(|assignment| assignment.allocation);
        let fresh: Vec<_> = fresh.filter(|row| row.desired_status == AllocDesiredStatus::Run && !known.contains(&row.id)).collect();
        let updates: Vec<AllocationUpdate> = fresh
            .iter()
            .map(|row| AllocationUpdate {
                id: row.id,
                client_status: AllocClientStatus::Running,
                client_description: "Tasks are running".into(),
                task_states: [("t".into(), state())].into_iter().collect(),
                health: None,
                at: Timestamp::now(),
                endpoints: Default::default(),
                outputs: Default::default(),
            })
            .collect();
        if !updates.is_empty() {
            while link.update_allocations(id, updates.clone()).await.is_err() {}
            reports.fetch_add(1, Ordering::Relaxed);
            running.fetch_add(updates.len() as u64, Ordering::Relaxed);
            known.extend(updates.iter().map(|update| update.id));
            if let Some(starts) = starts {
                let at = Instant::now();
                for row in &fresh {
                    // The receiver is gone when the measurement is over.
                    let _ = starts.send(Start { job: row.job.key.id.clone(), index: row.index, node: id, at });
                }
            }
        }
    }
}

fn state() -> TaskState {
    let now = Timestamp::now();
    TaskState {
        state: TaskRunState::Running,
        failed: false,
        restarts: 0,
        last_restart: None,
        started_at: Some(now),
        finished_at: None,
        events: vec![event::received(now), event::task_setup(now), event::started(now)],
    }
}
