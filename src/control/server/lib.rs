//! The server: operations that change the state, and the leader's background loops.
//!
//! Every operation builds a [`Command`] and proposes it. Ids and times are generated here, so that `apply` is deterministic. An operation
//! returns only after the command is durable on a quorum. The leader's loops are controllers (`controller.rs`); `leader.rs` lists
//! them. Each consists of a pure decision and a small driver.

mod acl;
mod alerts;
mod allocations;
mod autopilot;
pub mod autoscaling;
pub mod certificates;
mod cluster;
mod cluster_network;
mod cluster_services;
pub mod controller;
mod deletion_clock;
mod deployments;
mod downloads;
mod drains;
mod evaluate;
mod evaluations;
pub mod follow_image;
pub mod garbage;
mod gate;
pub mod history;
pub mod identities;
pub mod image_copies;
pub mod image_placement;
pub mod ingress;
mod job_changes;
mod job_keys;
mod jobs;
mod keyring;
mod leader;
pub mod log_settings;
mod log_writers;
mod namespaces;
mod nodes;
mod operations;
mod projects;
mod rebalance;
pub mod recovery;
mod repeated_request;
pub mod request_claims;
pub mod restarts;
pub mod results;
mod run_archive;
mod scheduling;
mod security;
mod server_disks;
mod server_metrics;
mod sites;
mod snapshots;
mod stored_files;
pub mod sync_requests;
#[cfg(test)]
mod tests;
pub mod transfers;
pub mod upgrades;
mod variables;
mod view;
pub mod volumes;

use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinSet;

use pannier_model::{Evaluation, NodeId, Text};
use pannier_raft::Raft;
use pannier_state::command::Request;
use pannier_state::{Command, Rejection, Reply, State, Store};
use pannier_tls::seal::SealKey;
use pannier_util::clock::Timestamp;
use pannier_util::hashed_files::HashedFiles;
use pannier_util::metrics::Registry;
use pannier_util::sync::lock;

pub use acl::rights;
pub use autopilot::{HealthReport, ServerHealth};
pub use nodes::heartbeats;
pub use nodes::link as node_link;
pub use pannier_state::requests::request_id;
pub use projects::NodeRoutes;
pub use snapshots::SavedState;
pub use view::View;

pub use pannier_state::requests::{
    DeploymentChange, DispatchInput, Dispatched, Drain, DrainNode, NodeChange, RegisterJob, Registered, ScaleJob, ServerError,
};

use self::server_metrics::ServerMetrics;

/// The time for nodes to tell a new leader what has happened since their last report to the former one.
pub const REPORT_TIME: Duration = Duration::from_secs(5);

/// Settings of a server. The defaults are Nomad's.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    pub region: Text,
    pub name: Text,
    pub heartbeats: heartbeats::HeartbeatConfig,
    pub garbage: garbage::GarbageConfig,
    pub certificates: certificates::Settings,
    /// Limit of instances of one job; 0: no limit.
    pub job_max_count: u64,
    /// The addresses that `scaling` policies may ask.
    pub autoscaling: autoscaling::Settings,
    /// The only nodes that get the route table. `None`: all nodes with the ingress on.
    pub ingress_nodes: Option<Vec<NodeId>>,
    /// The hosts under which the ingress serves the API, in lower case.
    pub api_hosts: Vec<Text>,
    pub address_programs: ingress::AddressPrograms,
    /// Keys that unseal the encryption keys of variables. The first one also seals new keys; the others are from before the server joined
    /// its cluster. Without any key, variables cannot be stored.
    pub seal_keys: Vec<Arc<SealKey>>,
    /// The issuer in workloads' identity tokens. Other services find the public keys at this address.
    pub oidc_issuer: Option<String>,
    pub vault_identity: pannier_model::workload_identity::VaultIdentity,
    pub datacenter: Text,
    /// The port of the HTTP API. It is the same on all servers.
    pub http_port: u16,
    /// A private directory for the files of a backup of the state. It exists only during one.
    pub backup_staging: std::path::PathBuf,
    /// The directory for the records of old runs, input files and copies of results. It is created with the first of them.
    pub files_dir: std::path::PathBuf,
    /// The registry for the server's metrics.
    pub metrics: Arc<Registry>,
}

/// A server. The API, the nodes' connections and the agent share it.
pub struct Server {
    raft: Raft,
    config: ServerConfig,
    server_metrics: ServerMetrics,
    heartbeats: Mutex<heartbeats::Heartbeats>,
    suspicion: Mutex<nodes::suspicion::Suspicion>,
    clones: Mutex<nodes::clones::Clones>,
    /// Held while a snapshot is restored, so that no backup starts from the restored schedule.
    restoring: tokio::sync::Mutex<()>,
    /// The health of all servers, while this one leads.
    health: Mutex<HealthReport>,
    disks: server_disks::ServerDisks,
    /// Incremented to start garbage collection at once, independent of the thresholds.
    force_garbage: watch::Sender<u64>,
    deletion_clock: deletion_clock::DeletionClock,
    reports: nodes::reports::Queue,
    gate: gate::Gate,
    early_plans: scheduling::EarlyPlans,
    files: Arc<HashedFiles>,
    /// Stored files and results that are still arriving.
    incoming_files: Arc<pannier_transfer::Inbox>,
    decoded_segments: run_archive::cache::SegmentCache,
    /// Held from the check of the limit for input files until the new row is committed.
    input_turn: tokio::sync::Mutex<()>,
    results: results::Results,
    restart_turns: restarts::RestartTurns,
    node_restarts: OnceLock<Weak<dyn restarts::NodeRestarts>>,
    image_parts: OnceLock<Weak<dyn volumes::backups::ImageParts>>,
    running_requests: request_claims::KeyLocks,
    sessions: job_keys::Sessions,
    policy_floors: autoscaling::Floors,
    route_probes: projects::RouteProbes,
    release_queues: projects::ReleaseQueues,
    route_table: ingress::Publisher,
    network: cluster_network::Feed,
    ingress_reports: ingress::Reports,
    record_checks: Mutex<ingress::RecordChecks>,
    volume_usage: volumes::VolumeUsage,
    backup_searches: volumes::backups::BackupSearches,
    /// Orders the starts, steps and ends of maintenances, so that each of them sees the writes of the others.
    maintenance_turn: tokio::sync::Mutex<()>,
    standbys: Mutex<volumes::standbys::Observed>,
    history: history::History,
    transfers: transfers::Transfers,
    registries: follow_image::Registries,
    sync_requests: sync_requests::SyncRequests,
    pushes: Mutex<nodes::push_limiter::PushLimiter>,
    packed_jobs: Mutex<nodes::packed_jobs::PackedJobs>,
    /// An RSA key between its creation and its entry in the state. Locked while it is created.
    unstored_rsa_key: Arc<tokio::sync::Mutex<Option<pannier_model::signing_key::RsaKey>>>,
}

impl Server {
    /// Starts the leader's loops in `tasks`. They end when `tasks` is dropped.
    pub fn start(raft: Raft, config: ServerConfig, tasks: &mut JoinSet<()>) -> Arc<Self> {
        let (reports, reported) = nodes::reports::queue();
        let server = Arc::new(Self {
            heartbeats: Mutex::new(heartbeats::Heartbeats::new(config.heartbeats.clone())),
            suspicion: Mutex::new(nodes::suspicion::Suspicion::new(config.heartbeats.pace(0), tokio::time::Instant::now())),
            clones: Mutex::default(),
            restoring: tokio::sync::Mutex::new(()),
            raft,
            server_metrics: ServerMetrics::new(&config.metrics),
            files: HashedFiles::open(config.files_dir.clone()),
            incoming_files: pannier_transfer::Inbox::new(config.files_dir.with_extension("incoming")),
            decoded_segments: Default::default(),
            input_turn: tokio::sync::Mutex::default(),
            results: Default::default(),
            config,
            health: Mutex::default(),
            disks: Default::default(),
            force_garbage: watch::Sender::new(0),
            deletion_clock: deletion_clock::DeletionClock::start(),
            reports,
            gate: Default::default(),
            early_plans: Default::default(),
            restart_turns: Default::default(),
            node_restarts: OnceLock::new(),
            image_parts: OnceLock::new(),
            running_requests: Default::default(),
            sessions: Default::default(),
            policy_floors: Default::default(),
            route_probes: Default::default(),
            release_queues: Default::default(),
            route_table: Default::default(),
            network: Default::default(),
            ingress_reports: Default::default(),
            record_checks: Mutex::default(),
            volume_usage: Default::default(),
            backup_searches: Default::default(),
            maintenance_turn: tokio::sync::Mutex::default(),
            standbys: Mutex::default(),
            history: Default::default(),
            transfers: Default::default(),
            registries: Default::default(),
            sync_requests: Default::default(),
            pushes: Mutex::new(nodes::push_limiter::PushLimiter::new(tokio::time::Instant::now())),
            packed_jobs: Mutex::default(),
            unstored_rsa_key: Default::default(),
        });
        tasks.spawn(nodes::reports::write(Arc::clone(&server), reported));
        tasks.spawn(ingress::publish(Arc::clone(&server)));
        tasks.spawn(cluster_network::publish(Arc::clone(&server)));
        tasks.spawn(stored_files::upkeep::run(Arc::clone(&server)));
        tasks.spawn(leader::lead(Arc::clone(&server)));
        server
    }

    pub fn store(&self) -> &Arc<Store> {
        self.raft.store()
    }

    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub fn config(&self) -> &ServerConfig {
        &self.config
    }

    pub fn sync_requests(&self) -> &sync_requests::SyncRequests {
        &self.sync_requests
    }

    /// Collects all garbage now, independent of its age.
    pub fn collect_garbage(&self) {
        self.force_garbage.send_modify(|count| *count += 1);
    }

    async fn propose(&self, command: Command) -> Result<Reply, ServerError> {
        // Id 0 means that the request is not deduplicated.
        let id = request_id::next_proposal().unwrap_or_default();
        let outcome = self.propose_with_id(id, command).await;
        if matches!(outcome, Err(ServerError::Rejected(Rejection::ObjectConflict { .. }))) {
            request_id::reuse_proposal(id);
        }
        outcome
    }

    /// For a command that may be repeated, and that only some attempts of a request need. If it took one of the request's ids, the next
    /// attempt would give that id to another command, which would then count as applied.
    async fn propose_preparation(&self, command: Command) -> Result<(), ServerError> {
        self.propose_with_id(0, command).await.map(drop)
    }

    async fn propose_with_id(&self, id: u128, mut command: Command) -> Result<Reply, ServerError> {
        jobs::mark_runs(&mut command);
        let begun = Instant::now();
        let request = Request { id, command };
        let reply = if scheduling::adds_small_jobs(&request.command) {
            self.propose_with_plan(request).await?
        } else {
            self.raft.propose_request(request).await?
        };
        self.server_metrics.commits.record(begun.elapsed());
        Ok(reply)
    }

    /// The time that decides what is old enough to be deleted. It lags for a day after a jump of the wall clock.
    pub fn deletion_time(&self) -> pannier_util::clock::Timestamp {
        self.deletion_clock.now()
    }

    /// Waits until the caller may send its updates to a node.
    async fn push_turn(&self) {
        let now = tokio::time::Instant::now();
        let turn = lock(&self.pushes).turn(now);
        if turn > now {
            tokio::time::sleep_until(turn).await;
        }
    }

    /// The encoded specification of a job for nodes.
    fn packed_job(&self, job: &Arc<pannier_model::Job>, level: u32) -> Result<bytes::Bytes, pannier_rpc::RpcError> {
        lock(&self.packed_jobs).get(job, level)
    }

    /// Whether the node has recently sent a heartbeat to this leader.
    pub fn has_heard(&self, node: NodeId) -> bool {
        self.with_heartbeats(|heartbeats| heartbeats.has_heard(node))
    }

    /// The time since the node's last heartbeat to this leader.
    pub fn silence_of(&self, node: NodeId) -> Option<Duration> {
        let heard_at = self.with_heartbeats(|heartbeats| heartbeats.last_heard(node))?;
        Some(heard_at.elapsed())
    }

    /// Whether the node came with a restored snapshot and has not sent a heartbeat since.
    pub fn is_orphan(&self, node: NodeId) -> bool {
        self.with_heartbeats(|heartbeats| heartbeats.is_orphan(node))
    }

    fn with_suspicion<T>(&self, use_it: impl FnOnce(&mut nodes::suspicion::Suspicion) -> T) -> T {
        use_it(&mut lock(&self.suspicion))
    }

    fn with_heartbeats<T>(&self, use_them: impl FnOnce(&mut heartbeats::Heartbeats) -> T) -> T {
        use_them(&mut lock(&self.heartbeats))
    }
}

/// Creates a new pending evaluation.
fn evaluation_of(job: &pannier_model::Job, trigger: pannier_model::EvalTrigger, now: Timestamp) -> Evaluation {
    Evaluation::pending(request_id::evaluation_of(&job.key), job.key.clone(), job.job_type, job.priority, trigger, now)
}

/// Fails while the operator rejects new and changed jobs.
fn check_registration(state: &State) -> Result<(), ServerError> {
    if state.scheduler_config().reject_job_registration {
        return Err(ServerError::Forbidden("job registration is disabled by the scheduler configuration".into()));
    }
    Ok(())
}
