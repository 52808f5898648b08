//! Simulated nodes. They speak to the servers as real ones do, and their tasks take time, end and fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::moves::{self, Disks};
use super::network::{Address, Network};
use super::rng::Rng;
use pannier_model::allocation::HealthReport;
use pannier_model::{AllocClientStatus, AllocDesiredStatus, AllocId, Allocation, AllocationUpdate, NodeId, Text};
use pannier_rpc::volumes::VolumeWork;
use pannier_rpc::{Assignment, AssignmentBatch, LinkError, NodeLink, RemoteLink};
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

/// How long a node waits before it repeats a failed request.
const RETRY: Duration = Duration::from_millis(500);

pub fn node_id(number: usize) -> NodeId {
    NodeId(number as u128 + 1)
}

pub struct Fleet {
    nodes: Vec<SimulatedNode>,
    network: Network,
    servers: Vec<String>,
    pub disks: Arc<Mutex<Disks>>,
}

#[derive(Default)]
struct SimulatedNode {
    tasks: Arc<Mutex<Tasks>>,
    /// Stops the node.
    life: Option<AbortHandle>,
}

/// What a node runs or ran.
#[derive(Default)]
pub struct Tasks {
    instances: BTreeMap<AllocId, Instance>,
    /// How many of a thousand instances fail.
    failing: u64,
    pub volumes: VolumeWork,
}

struct Instance {
    allocation: Arc<Allocation>,
    is_batch: bool,
    /// The names of its volumes.
    volumes: Vec<Text>,
    status: AllocClientStatus,
    /// The next status, and when it comes.
    next: Option<(Instant, AllocClientStatus)>,
    /// When the instance is reported as healthy to its deployment.
    healthy_at: Option<Instant>,
    reported: Option<(AllocClientStatus, Option<HealthReport>)>,
}

impl Fleet {
    pub fn new(count: usize, network: Network, servers: Vec<String>) -> Self {
        Self { nodes: (0..count).map(|_| SimulatedNode::default()).collect(), network, servers, disks: Arc::default() }
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn is_on(&self, number: usize) -> bool {
        self.nodes[number].life.is_some()
    }

    /// Starts a node that is off. Nothing runs on it yet.
    pub fn start(&mut self, number: usize, runtime: &Runtime, seed: u64) {
        let node = &mut self.nodes[number];
        if node.life.is_some() {
            return;
        }
        let (network, tasks) = (self.network.clone(), Arc::clone(&node.tasks));
        let (servers, disks) = (self.servers.clone(), Arc::clone(&self.disks));
        lock(&disks).nodes.insert(node_id(number), Arc::clone(&tasks));
        let task = runtime.spawn(async move {
            let dial = move |address: &str| network.channel(Address::Node(number), address);
            let link = RemoteLink::through(dial, servers).expect("there are servers");
            let registered = Notify::new();
            tokio::join!(
                send_heartbeats(&link, number, &registered),
                work(&link, node_id(number), &tasks, &registered, Rng::new(seed)),
                moves::work(&link, node_id(number), &disks, Rng::new(!seed))
            );
        });
        node.life = Some(task.abort_handle());
    }

    /// Stops the machine and everything that ran on it.
    pub fn crash(&mut self, number: usize) {
        if let Some(life) = self.nodes[number].life.take() {
            life.abort();
            lock(&self.nodes[number].tasks).instances.clear();
            lock(&self.nodes[number].tasks).volumes = VolumeWork::default();
            self.network.note(format_args!("node-{number} crashes"));
        }
    }

    pub fn set_failing(&self, per_mille: u64) {
        self.nodes.iter().for_each(|node| lock(&node.tasks).failing = per_mille);
    }

    /// The instances that run on a node, whatever the servers have recorded.
    pub fn running(&self, number: usize) -> Vec<AllocId> {
        let tasks = lock(&self.nodes[number].tasks);
        tasks.instances.iter().filter(|(_, instance)| instance.status == AllocClientStatus::Running).map(|(id, _)| *id).collect()
    }
}

/// Registers the node and sends its heartbeats.
async fn send_heartbeats(link: &RemoteLink, number: usize, registered: &Notify) {
    let mut is_known = false;
    loop {
        let response =
            if is_known { link.heartbeat(node_id(number)).await } else { link.register(super::volumes::node(node_id(number))).await };
        let pause = match response {
            Ok(reply) => {
                if !std::mem::replace(&mut is_known, true) {
                    registered.notify_one();
                }
                reply.ttl / 2
            }
            Err(LinkError::UnknownNode) => {
                is_known = false;
                Duration::ZERO
            }
            Err(_) => RETRY,
        };
        tokio::time::sleep(pause).await;
    }
}

/// Runs the assigned instances and reports on them.
async fn work(link: &RemoteLink, id: NodeId, tasks: &Mutex<Tasks>, registered: &Notify, mut rng: Rng) {
    let mut poll = link.assignments(id, 0);
    let mut after = 0;
    loop {
        let next = lock(tasks).next();
        tokio::select! {
            biased;
            answered = &mut poll => {
                match answered {
                    Ok(batch) => {
                        after = batch.index;
                        lock(tasks).take_in(batch, &mut rng);
                    }
                    Err(_) => tokio::time::sleep(RETRY).await,
                }
                poll = link.assignments(id, after);
            }
            // The servers may have given up the instances of this node, so it asks for all assignments again.
            () = registered.notified() => {
                after = 0;
                poll = link.assignments(id, after);
            }
            () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
        }
        let news = lock(tasks).advance(Instant::now(), &mut rng);
        if !news.is_empty() {
            while link.update_allocations(id, news.clone()).await.is_err() {
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

impl Tasks {
    /// For each instance that uses the volume and has not ended: whether it runs.
    pub fn users_of<'a>(&'a self, name: &'a Text) -> impl Iterator<Item = bool> {
        let users = self.instances.values().filter(move |instance| instance.volumes.contains(name) && !instance.status.is_terminal());
        users.map(|instance| instance.status == AllocClientStatus::Running)
    }

    fn take_in(&mut self, batch: AssignmentBatch, rng: &mut Rng) {
        if let Some(work) = batch.volumes.or_else(|| batch.complete.then(VolumeWork::default)) {
            self.volumes = work;
        }
        if batch.complete {
            let known: Vec<AllocId> = batch.assignments.iter().map(|assignment| assignment.allocation.id).collect();
            self.instances.retain(|id, _| known.contains(id));
        }
        for Assignment { allocation, job } in batch.assignments {
            let soon = Instant::now() + rng.milliseconds(20..1_500);
            match self.instances.get_mut(&allocation.id) {
                Some(instance) => {
                    let is_over = matches!(instance.status, AllocClientStatus::Complete | AllocClientStatus::Failed);
                    if allocation.is_server_terminal() && !instance.allocation.is_server_terminal() && !is_over {
                        instance.next = Some((soon, AllocClientStatus::Complete));
                    }
                    if instance.reported.is_some_and(|(status, _)| status != allocation.client_status) {
                        // The servers lost contact with the instance, or returned to an older state.
                        instance.reported = None;
                    }
                    if allocation.deployment != instance.allocation.deployment && instance.status == AllocClientStatus::Running {
                        instance.healthy_at = Some(soon);
                    }
                    instance.allocation = allocation;
                }
                // The servers keep an ended allocation only as a record.
                None if allocation.is_client_terminal() => {}
                None => {
                    let wanted = allocation.desired_status == AllocDesiredStatus::Run;
                    let next = if wanted { AllocClientStatus::Running } else { AllocClientStatus::Complete };
                    let status = AllocClientStatus::Pending;
                    let instance = Instance {
                        is_batch: job.job_type.is_batch(),
                        volumes: job.groups[0].volumes.values().map(|request| request.source_of(allocation.index)).collect(),
                        status,
                        next: Some((soon, next)),
                        healthy_at: None,
                        reported: None,
                        allocation,
                    };
                    self.instances.insert(instance.allocation.id, instance);
                }
            }
        }
    }

    fn next(&self) -> Option<Instant> {
        self.instances.values().flat_map(|instance| [instance.next.map(|(at, _)| at), instance.healthy_at]).flatten().min()
    }

    /// Applies the changes that are due. Returns the updates that the servers do not know yet.
    fn advance(&mut self, now: Instant, rng: &mut Rng) -> Vec<AllocationUpdate> {
        let mut news = Vec::new();
        for (id, instance) in &mut self.instances {
            if let Some((_, status)) = instance.next.take_if(|(at, _)| *at <= now) {
                instance.status = status;
                if status == AllocClientStatus::Running {
                    let later = now + rng.milliseconds(1_000..20_000);
                    let fails = rng.per_mille(self.failing);
                    let end = if fails { AllocClientStatus::Failed } else { AllocClientStatus::Complete };
                    instance.next = (fails || instance.is_batch).then_some((later, end));
                    instance.healthy_at = instance.allocation.deployment.map(|_| now + Duration::from_secs(1));
                }
            }
            let healthy = instance.status == AllocClientStatus::Running;
            let known = instance.reported.and_then(|(_, health)| health);
            let is_judged = instance.healthy_at.take_if(|at| *at <= now || !healthy).is_some();
            let health = match instance.allocation.deployment {
                Some(deployment) if is_judged => Some(HealthReport { deployment, healthy }),
                _ => known,
            };
            let state = (instance.status, health);
            if instance.status != AllocClientStatus::Pending && instance.reported != Some(state) {
                instance.reported = Some(state);
                news.push(AllocationUpdate {
                    id: *id,
                    client_status: instance.status,
                    client_description: "".into(),
                    task_states: Default::default(),
                    health,
                    at: Timestamp::now(),
                    endpoints: Default::default(),
                    outputs: Default::default(),
                });
            }
        }
        news
    }
}
