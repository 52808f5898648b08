//! What the rest of the agent can ask of a running node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{oneshot, watch};

use super::alloc_runner::{AllocMessage, AllocRunnerHandle, AllocView, CheckView};
use super::allocations::runners::Runners;
use super::error::NodeError;
use super::machine::node_meta::{self, Changes};
use super::machine::reboot;
use super::machine::stats::{self, HostStats};
use super::network::reachability;
use super::output::log_reader::{LogReader, LogRequest};
use super::output::logs::Logs;
use super::output::results::{self, Sizes};
use super::shared::Shared;
use super::storage::alloc_dir::AllocDir;
use super::storage::anonymous_volumes::{self, remote};
use super::storage::files::AllocFiles;
use super::storage::left_files;
use super::storage::remote_disk;
use super::storage::transfer::{DataStream, OtherNodes};
use super::tasks::secrets_dir;
use super::tasks::task_api::TaskApi;
use crate::volumes::StandbyError;
use crate::volumes::export::{self, Export, ExportError};
use pannier_model::VolumeId;
use pannier_model::cluster_network::{NodeNetwork, Probe, ProbeResult};
use pannier_model::memory_limit::MemoryLimit;
use pannier_model::network::NetworkMode;
use pannier_model::node_usage::Utilization;
use pannier_model::run_result::{NodeResult, ResultRequest};
use pannier_model::standby::{Snapshot, SnapshotOffer, SnapshotRequest};
use pannier_model::volume_copy::CopyKey;
use pannier_model::volume_move::PassRequest;
use pannier_model::{AllocId, MegaHertz, NodeId, TaskRunState, TaskState, Text};
use pannier_network::Protocol;
use pannier_rpc::results::{ResultCall, ResultResponse};
use pannier_runtime::driver::TaskStats;
use pannier_runtime::exec::{ExecRequest, ExecSession};
use pannier_util::sync::lock;
use pannier_util::task::OwnedTask;
use pannier_util::{blocking, signal};

/// At shutdown the servers get this long to confirm the last reports.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Who asks for the data of an allocation that still runs is answered after this long, and asks again.
const DATA_POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// A running node. [`NodeHandle::shutdown`] ends it; dropping the handle only cancels its loops.
pub struct NodeHandle {
    shared: Arc<Shared>,
    runners: Arc<Runners>,
    /// Follows the assignments; ended first.
    following: Mutex<Option<OwnedTask>>,
    loops: Mutex<Vec<OwnedTask>>,
    /// See [`super::machine::registration::Registration::registered`].
    registered: watch::Receiver<Option<u64>>,
}

impl NodeHandle {
    pub(super) fn new(
        shared: Arc<Shared>,
        runners: Arc<Runners>,
        following: OwnedTask,
        loops: Vec<OwnedTask>,
        registered: watch::Receiver<Option<u64>>,
    ) -> Self {
        Self { shared, runners, following: Mutex::new(Some(following)), loops: Mutex::new(loops), registered }
    }

    /// Resolves when the servers know this node.
    pub async fn registered(&self) {
        if self.registered.clone().wait_for(Option::is_some).await.is_err() {
            // The node has ended.
            std::future::pending::<()>().await;
        }
    }

    /// Tells the servers when the node's public IPv6 address changes, or a firewall closes one of `ports`. Runs until it is cancelled.
    pub async fn watch_reachability(&self, ports: watch::Receiver<Vec<(Protocol, u16)>>) {
        tokio::join!(reachability::follow_address(&self.shared), reachability::follow_firewalls(&self.shared, ports));
    }

    /// Resolves when the leader has found that another machine runs as this node. The caller has to call [`Self::abandon`].
    pub async fn found_cloned(&self) {
        self.shared.found_cloned.notified().await;
    }

    /// Resolves when a server has said that this node was revoked. The caller has to call [`Self::abandon`].
    pub async fn found_revoked(&self) {
        self.shared.found_revoked.notified().await;
    }

    /// Whether the servers have responded in time to this node's heartbeats.
    pub fn is_connected(&self) -> bool {
        self.shared.now().since(self.shared.heard_at()) < self.shared.allowed_silence()
    }

    pub fn allows_node_exec(&self) -> bool {
        self.shared.config.allows_node_exec
    }

    pub fn allows_task_exec(&self) -> bool {
        self.shared.config.allows_task_exec
    }

    /// How often a task was killed for its memory since the agent's start.
    pub fn memory_kills(&self, alloc: AllocId, task: &Text) -> u64 {
        pannier_util::sync::lock(&self.shared.memory_kills).get(&(alloc, task.clone())).copied().unwrap_or(0)
    }

    pub fn node_id(&self) -> NodeId {
        self.shared.node.load().id
    }

    /// Allows data that an earlier binary cannot read: the agent no longer returns to it by itself.
    pub fn confirm_upgrade(&self) {
        self.shared.journal.confirm_upgrade();
    }

    /// The format level that files of this node may use: no rollback goes below it. 0 while that is unknown.
    pub fn settled_level(&self) -> u32 {
        self.shared.journal.settled_level()
    }

    /// The facts as last fingerprinted.
    pub fn node(&self) -> Arc<pannier_model::Node> {
        self.shared.node.load_full()
    }

    /// Allocations that this node has, also those that are over and not collected yet.
    pub fn allocations(&self) -> Vec<AllocView> {
        self.runners.ids().into_iter().filter_map(|id| self.runners.view(id)).collect()
    }

    /// Why the node has ended this allocation to go back to an earlier version, if it has.
    pub fn why_abandoned(&self, alloc: AllocId) -> Option<String> {
        self.shared.reverts.why_abandoned(alloc)
    }

    pub fn allocation(&self, alloc: AllocId) -> Option<AllocView> {
        self.runners.view(alloc)
    }

    pub fn task_states(&self, alloc: AllocId) -> Option<BTreeMap<Text, TaskState>> {
        self.allocation(alloc).map(|view| view.task_states)
    }

    /// What an allocation that has ended leaves to its successor elsewhere: a pass of the copier, or a tar archive.
    pub async fn data(&self, alloc: AllocId, is_for_copier: bool) -> Result<File, NodeError> {
        let dirs = self.dirs(alloc)?;
        if let Some(mut runner) = self.runners.get(alloc) {
            tokio::time::timeout(DATA_POLL_TIMEOUT, runner.over()).await.map_err(|_| NodeError::StillRuns(alloc))?;
        }
        let sent = match self.runners.view(alloc).filter(|view| is_for_copier && remote::are_sent(&view.assignment)) {
            Some(view) => {
                let earlier = anonymous_volumes::predecessors(&view.assignment, || self.allocations().into_iter());
                Box::pin(remote::gather(&self.shared, &view, &earlier)).await.and_then(|dirs| remote::send(&dirs))
            }
            None => remote_disk::send(&dirs, is_for_copier),
        };
        sent.map_err(|source| NodeError::Directory { path: dirs.root().to_owned(), source })
    }

    /// Records that the successor has got [`Self::data`]. Those files are then removed with their allocation.
    pub async fn release_data(&self, alloc: AllocId) -> Result<(), NodeError> {
        let view = self.runners.view(alloc).ok_or(NodeError::UnknownAllocation(alloc))?;
        if !view.over {
            return Err(NodeError::StillRuns(alloc));
        }
        let (dirs, kind) = if remote::are_sent(&view.assignment) {
            let earlier = anonymous_volumes::predecessors(&view.assignment, || self.allocations().into_iter());
            (remote::holder(&self.shared, &view, &earlier), left_files::Kind::ImageVolume)
        } else {
            (self.dirs(alloc)?, left_files::Kind::StickyDisk)
        };
        let path = dirs.root().to_owned();
        let noted = pannier_util::blocking::run(move || left_files::note_handed_on(&dirs, kind)).await.flatten();
        noted.map_err(|source| NodeError::Directory { path, source })
    }

    /// A directory on the disk of the allocation's first volume.
    pub fn disk_of_volume(&self, alloc: AllocId) -> Option<PathBuf> {
        self.shared.volumes.disk_of(&self.shared.config, &self.node(), &self.allocation(alloc)?.assignment)
    }

    /// One pass of the copier over a volume that moves away from this node.
    pub fn volume_pass(&self, request: PassRequest) -> Result<File, NodeError> {
        super::volumes::send_pass(&self.shared, request)
    }

    /// Reads an unused copy of a volume of this namespace.
    pub async fn export_copy(&self, namespace: &str, key: CopyKey) -> Result<Export, ExportError> {
        export::start(&self.shared, namespace, key).await
    }

    /// Makes snapshots of a set of volumes for a standby.
    pub async fn offer_snapshots(&self, set: VolumeId, request: SnapshotRequest) -> Result<SnapshotOffer, StandbyError> {
        super::volumes::offer_snapshots(&self.shared, set, request).await
    }

    pub async fn send_snapshot(&self, standby: NodeId, snapshot: Snapshot) -> Result<DataStream, StandbyError> {
        super::volumes::send_snapshot(&self.shared, standby, snapshot).await
    }

    /// What was changed of its metadata, and what its configuration says.
    pub fn meta(&self) -> (Changes, BTreeMap<Text, Text>) {
        (node_meta::changes(&self.shared.config), self.shared.config.meta.clone())
    }

    /// The servers hear of it in a moment.
    pub fn change_meta(&self, changes: Changes) -> Result<(), NodeError> {
        let path = self.shared.config.client_dir();
        let changed = blocking::in_place(|| node_meta::change(&self.shared.config, changes));
        changed.map_err(|source| NodeError::Directory { path, source })?;
        self.shared.facts_changed.notify_one();
        Ok(())
    }

    /// Removes what an ended allocation left here, or what all of them did, before the servers forget them.
    pub async fn collect(&self, alloc: Option<AllocId>) -> Result<(), NodeError> {
        let is_over = |view: &AllocView| view.over && view.client_status.is_terminal();
        if let Some(id) = alloc.filter(|id| self.allocation(*id).is_some_and(|view| !is_over(&view))) {
            return Err(NodeError::StillRuns(id));
        }
        let ids = alloc.map_or_else(|| self.runners.ids(), |id| BTreeSet::from([id]));
        let remove = async {
            for id in ids.into_iter().filter(|id| self.allocation(*id).is_some_and(|view| is_over(&view))) {
                if alloc.is_none() && self.shared.reverts.keeps(id) {
                    continue;
                }
                // What the servers do not know to have ended, they would assign again.
                self.shared.reports.confirmed(id).await;
                // A user may have started it again during the wait.
                if self.allocation(id).is_some_and(|view| is_over(&view)) {
                    self.runners.remove_early(id);
                }
            }
        };
        let _ = tokio::time::timeout(FINAL_REPORT_TIMEOUT, remove).await;
        Ok(())
    }

    /// For data that comes along from there.
    pub fn connect(&self, others: Arc<dyn OtherNodes>) {
        // There is one agent, which does it once.
        let _ = self.shared.other_nodes.set(others);
    }

    /// Who answers on the sockets in the tasks' directories.
    pub fn answer_tasks(&self, api: Arc<dyn TaskApi>) {
        self.shared.task_api.send_replace(Some(api));
    }

    /// Restarts one running task, or all of them; with `all` those that have ended, too. Returns when that has begun.
    pub async fn restart_task(&self, alloc: AllocId, task: Option<String>, all: bool) -> Result<(), NodeError> {
        if self.shared.followed.is_offline()
            && let Some(ended) = self.runners.view(alloc).filter(|view| view.over)
        {
            return crate::offline::offline_restart::restart(&self.shared, &self.runners, &ended);
        }
        let (reply, response) = oneshot::channel();
        self.send(alloc, AllocMessage::Restart { task, all, reply })?;
        response.await.unwrap_or(Err(NodeError::UnknownAllocation(alloc)))
    }

    /// Stops, pauses or resumes all tasks of an allocation. [`Self::restart_task`] starts a stopped one.
    pub async fn control(&self, alloc: AllocId, control: crate::Control) -> Result<(), NodeError> {
        let (reply, response) = oneshot::channel();
        self.send(alloc, AllocMessage::Control { control, reply })?;
        response.await.unwrap_or(Err(NodeError::UnknownAllocation(alloc)))
    }

    /// Sends a signal (`SIGHUP`) to one running task, or to all of them.
    pub async fn signal_task(&self, alloc: AllocId, task: Option<String>, signal: &str) -> Result<(), NodeError> {
        let parsed = signal::parse(signal).ok_or_else(|| NodeError::BadSignal(signal.to_owned()))?;
        let (reply, response) = oneshot::channel();
        self.send(alloc, AllocMessage::Signal { task, signal: parsed.as_str().to_owned(), reply })?;
        response.await.unwrap_or(Err(NodeError::UnknownAllocation(alloc)))
    }

    /// Adds an event to a task that goes on although `total` of its processes were killed for memory. `state` identifies its run.
    pub fn report_memory_kills(&self, alloc: AllocId, task: &Text, state: &TaskState, total: u64, limit: MemoryLimit) {
        // The allocation may have been removed.
        let _ = self.send(alloc, AllocMessage::MemoryKills { task: task.clone(), started_at: state.started_at, total, limit });
    }

    /// Runs a command inside a running task, which needs no name when it is the only one.
    pub async fn exec(&self, alloc: AllocId, task: Option<String>, request: ExecRequest) -> Result<ExecSession, NodeError> {
        let (reply, response) = oneshot::channel();
        self.send(alloc, AllocMessage::Handle { task, reply })?;
        let task = response.await.map_err(|_| NodeError::UnknownAllocation(alloc))??;
        Ok(task.exec(request).await?)
    }

    /// The directory of an allocation that this node has.
    pub fn alloc_dir(&self, alloc: AllocId) -> Option<PathBuf> {
        self.dirs(alloc).ok().map(|dirs| dirs.root().to_owned())
    }

    /// Access to its files for people. A run that was removed still has its result files.
    pub fn files(&self, alloc: AllocId) -> Result<AllocFiles, NodeError> {
        match results::archived(&self.shared, alloc) {
            Ok(Some(kept)) => Ok(AllocFiles::checked(kept)),
            Ok(None) => Ok(AllocFiles::checked(self.dirs(alloc)?.root().to_owned())),
            Err(source) => Err(NodeError::Directory { path: self.shared.config.alloc_root(), source }),
        }
    }

    /// Its result files as a tar archive. `None`: this node does not have them any more.
    pub async fn result(&self, alloc: AllocId) -> Result<Option<Export>, NodeError> {
        results::export(&self.shared, alloc).await
    }

    /// Answers a server that reads results.
    pub async fn answer_result_call(&self, call: ResultCall) -> Result<ResultResponse, NodeError> {
        let offers = &self.shared.result_offers;
        match call {
            ResultCall::Read(request) => {
                let response = offers.respond_with(self.results(request).await?).await;
                response.map_err(|source| NodeError::Directory { path: self.shared.config.alloc_root(), source })
            }
            ResultCall::Transfer(request) => Ok(ResultResponse::Transfer(offers.answer(request).await)),
        }
    }

    /// The results for the beginning of `request.wanted`: as many as a response holds, and at least one.
    pub async fn results(&self, request: ResultRequest) -> Result<Vec<NodeResult>, NodeError> {
        let shared = Arc::clone(&self.shared);
        let runners = Arc::clone(&self.runners);
        let read = blocking::run(move || results::read(&shared, &runners, &request)).await;
        read.map_err(|source| NodeError::Directory { path: self.shared.config.alloc_root(), source })
    }

    /// Deletes the output and the files in the results of these allocations. Their logs stay. An unknown allocation is no error.
    pub async fn delete_results(&self, allocations: Vec<AllocId>) -> Result<(), NodeError> {
        let shared = Arc::clone(&self.shared);
        let runners = Arc::clone(&self.runners);
        let deleted = blocking::run(move || allocations.into_iter().try_for_each(|id| results::delete(&shared, &runners, id))).await;
        deleted.flatten().map_err(|source| NodeError::Directory { path: self.shared.config.alloc_root(), source })
    }

    /// Reads the logs of a task. A reader that follows ends when the task is dead and all was read.
    pub fn logs(&self, alloc: AllocId, request: LogRequest) -> Result<LogReader, NodeError> {
        let view = self.allocation(alloc).ok_or(NodeError::UnknownAllocation(alloc))?;
        let task: Text = request.task.as_str().into();
        if !view.task_states.contains_key(&task) {
            return Err(NodeError::UnknownTask { alloc, task: request.task });
        }
        let dirs = self.dirs(alloc)?;
        // The logs of an allocation that is being removed are in the archive. They must not seem empty.
        if view.over && view.task_states[&task].started_at.is_some() && !dirs.logs().exists() {
            return Err(NodeError::UnknownAllocation(alloc));
        }
        if view.over {
            Sizes::load(dirs.root())?.check_stream(&format!("{task}.{}", request.stream.name()))?;
        }
        let runner = self.runners.get(alloc);
        let is_alive = move |view: AllocView| view.task_states.get(&task).is_some_and(|state| state.state != TaskRunState::Dead);
        let still_writes = move || runner.as_ref().is_some_and(|runner| is_alive(runner.view()));
        Ok(LogReader::new(AllocFiles::new(dirs.root().to_owned()), request, Box::new(still_writes)))
    }

    /// The logs of all tasks, also of those that are gone.
    pub fn all_logs(&self) -> Logs {
        Logs { shared: Arc::clone(&self.shared), runners: Arc::clone(&self.runners) }
    }

    /// Usage of each running task.
    pub async fn alloc_stats(&self, alloc: AllocId) -> Result<BTreeMap<Text, TaskStats>, NodeError> {
        let (reply, response) = oneshot::channel();
        self.send(alloc, AllocMessage::Stats { reply })?;
        response.await.map_err(|_| NodeError::UnknownAllocation(alloc))
    }

    /// What the checks of its services found, and that of a task's image.
    pub async fn alloc_checks(&self, alloc: AllocId) -> Result<Vec<CheckView>, NodeError> {
        let (reply, response) = oneshot::channel();
        self.send(alloc, AllocMessage::Checks { reply })?;
        response.await.map_err(|_| NodeError::UnknownAllocation(alloc))
    }

    /// Connects to the TCP ports of an allocation's routes, and returns those that refuse.
    pub async fn refused_ports(&self, alloc: AllocId) -> Result<Vec<u16>, NodeError> {
        let (reply, response) = oneshot::channel();
        self.send(alloc, AllocMessage::RoutedPorts { reply })?;
        let addresses = response.await.map_err(|_| NodeError::UnknownAllocation(alloc))?;
        Ok(crate::network::routed_ports::refused(addresses).await)
    }

    /// The clock rate of all cores together, as registered.
    pub fn total_rate(&self) -> MegaHertz {
        self.shared.node.load().resources.cpu
    }

    /// The same of one core.
    pub fn core_rate(&self) -> MegaHertz {
        let cores = u64::from(self.shared.node.load().resources.total_cores);
        MegaHertz(self.total_rate().0 / cores.max(1))
    }

    /// Usage of the machine.
    pub fn host_stats(&self) -> Result<HostStats, NodeError> {
        let path = self.shared.config.alloc_root();
        stats::read(&path, self.shared.now()).map_err(|source| NodeError::Directory { path, source })
    }

    /// What the node's disks hold.
    pub async fn disks(&self) -> Arc<crate::DiskMeasurement> {
        self.shared.disks.contents().await
    }

    /// The part of [`HostStats::disk_used`] that gives way without a loss. It is 0 while the disk has much room.
    pub fn spare_disk_bytes(&self) -> u64 {
        self.shared.disks.spare_bytes()
    }

    /// What all tasks use of their common limit, if they have one.
    pub fn task_memory(&self) -> Option<Utilization> {
        self.shared.runtime.task_memory()
    }

    /// The tunnel's peers, the refused connections and the node's other networks.
    pub async fn network_status(&self) -> NodeNetwork {
        let cluster = Arc::clone(&self.shared.networks.cluster);
        blocking::run(move || cluster.status()).await.unwrap_or_default()
    }

    /// Connects from an allocation of this node to a service, and closes the connection.
    pub async fn probe_network(&self, probe: Probe) -> ProbeResult {
        let may_use_host = self.allocation(probe.allocation).is_some_and(|view| {
            let group = view.assignment.job.group(&view.assignment.allocation.group);
            !view.over && group.is_some_and(|group| group.networks.iter().all(|network| network.mode == NetworkMode::Host))
        });
        let shared = Arc::clone(&self.shared);
        let tried = blocking::run(move || shared.networks.cluster.probe(&probe, &shared.config.bridge.state_dir, may_use_host));
        tried.await.unwrap_or_else(|error| ProbeResult::NotTried(error.to_string()))
    }

    /// Removes the node's part of the cluster network. Call this after the node has ended with its tasks.
    pub async fn leave_network(&self) {
        self.shared.networks.cluster.remove_all().await;
    }

    /// Removes the bridge and its firewall rules, for an agent that is uninstalled. Call this after [`Self::leave_network`].
    pub async fn remove_bridge(&self) {
        self.shared.networks.remove_bridge().await;
    }

    /// Ends the node: with `kill_tasks` only after every task has ended and the servers were told (or could not be reached for a
    /// while), otherwise at once, leaving the tasks to be adopted by the next start. The journal is closed when this returns.
    pub async fn shutdown(&self, kill_tasks: bool) {
        self.stop_following().await;
        if kill_tasks {
            self.stop_all(|| AllocMessage::Stop("the node is shutting down".to_owned())).await;
        }
        self.detach().await;
        if kill_tasks {
            self.remove_all().await;
        }
    }

    /// For an agent that was told to stop, and that no other one replaces. The tasks go on.
    pub async fn stop(&self) {
        self.shutdown(false).await;
        Box::pin(crate::volumes::announce_stop(&self.shared)).await;
    }

    /// For a machine that goes down: drains and stops its tasks in order, and ends the node. They run again when the machine does, unless
    /// the servers have replaced them by then.
    pub async fn halt(&self) {
        self.stop_following().await;
        self.stop_all(|| AllocMessage::Halt).await;
        Box::pin(crate::volumes::hand_over(&self.shared)).await;
        self.detach().await;
        self.sweep().await;
    }

    /// For a clone or a revoked node: ends the node and its tasks, and tells the servers nothing.
    pub async fn abandon(&self) {
        self.shared.journal.freeze();
        self.shared.reports.freeze();
        self.shared.followed.cache().freeze();
        self.shutdown(true).await;
    }

    async fn stop_all(&self, message: impl Fn() -> AllocMessage) {
        let stopping = reboot::stop::in_order(&self.runners, self.shared.config.max_kill_timeout, message);
        crate::volumes::while_all_stop(&self.shared, Box::pin(stopping)).await;
        if tokio::time::timeout(FINAL_REPORT_TIMEOUT, self.shared.reports.flushed()).await.is_err() {
            tracing::warn!("the servers did not confirm the last reports in time");
        }
    }

    async fn detach(&self) {
        crate::volumes::end_orders(&self.shared);
        let runners: Vec<AllocRunnerHandle> = self.runners.all().into_iter().map(|(_, handle)| handle).collect();
        for runner in &runners {
            runner.send(AllocMessage::Detach);
        }
        join_all(runners.iter().map(AllocRunnerHandle::ended)).await;
        self.end().await;
    }

    /// Ends the node and kills its tasks, for when [`Self::shutdown`] takes too long.
    pub async fn kill(&self) {
        self.stop_following().await;
        self.end().await;
        self.remove_all().await;
    }

    /// Kills what still runs, and removes every trace of it.
    async fn remove_all(&self) {
        self.sweep().await;
        // The runners may have ended before their cleanup, and a mount keeps the data directory from being removed.
        self.shared.networks.remove_all().await;
        secrets_dir::unmount_all(&self.shared.config.alloc_root());
        crate::volumes::unmount_images(&self.shared.config);
    }

    /// Kills what still runs, and ends the keeper.
    async fn sweep(&self) {
        self.shared.runtime.sweep(&self.shared.config.run_root(), &BTreeSet::new()).await;
        crate::volumes::stop_keeper(&self.shared).await;
    }

    /// From here on nothing new is assigned.
    async fn stop_following(&self) {
        let following = lock(&self.following).take();
        if let Some(following) = following {
            following.abort();
            let _ = following.await;
        }
    }

    async fn end(&self) {
        let loops = std::mem::take(&mut *lock(&self.loops));
        for running in &loops {
            running.abort();
        }
        join_all(loops).await;
        self.runners.abort().await;
        self.shared.followed.cache().flush().await;
        self.shared.journal.close().await;
    }

    /// Ends as a crash would: wherever everything is just now.
    #[cfg(test)]
    pub(super) async fn crash(&self) {
        self.stop_following().await;
        self.end().await;
    }

    fn send(&self, alloc: AllocId, message: AllocMessage) -> Result<(), NodeError> {
        self.runners.send(alloc, message).map(drop).ok_or(NodeError::UnknownAllocation(alloc))
    }

    fn dirs(&self, alloc: AllocId) -> Result<AllocDir, NodeError> {
        let dirs = self.runners.contains(alloc).then(|| AllocDir::new(&self.shared.config.alloc_root(), alloc));
        dirs.ok_or(NodeError::UnknownAllocation(alloc))
    }
}
