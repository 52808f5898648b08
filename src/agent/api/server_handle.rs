//! Connects the API to the server in this process.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

use super::driver_check;
use pannier_api::handles::{Peer, PendingResult, ResultError, RunOutput, ServerHandle, ServerStatus};
use pannier_api::transfers::TransferProgress;
use pannier_history::{Collected, Query};
use pannier_model::auth_method::AuthMethod;
use pannier_model::boot::RefusedClone;
use pannier_model::job_report::Registered;
use pannier_model::node_usage::NodeUsage;
use pannier_model::pushed_image::{PushedImage, Targets};
use pannier_model::rebalance::Rebalance;
use pannier_model::route_failure::IngressObservation;
use pannier_model::route_tags::EntryPoints;
use pannier_model::run::{InputFile, RunRecord};
use pannier_model::run_archive::{RunPage, RunQuery};
use pannier_model::source::SyncOptions;
use pannier_model::variable::{Items, SealedItems, Variable};
use pannier_model::volume::Volume;
use pannier_model::{AllocId, Job, JobKey, NodeId, Text, VolumeId};
use pannier_raft::{Consistency, LEADER_WAIT};
use pannier_releases::{Deployed, Writes};
use pannier_runtime::drivers::DriverRegistry;
use pannier_scheduler::{DryRun, Explanation, Survey};
use pannier_server::image_placement::ImagePlacement;
use pannier_server::{Server, View, results};
use pannier_state::nodes::image_holders::ImageHolders;
use pannier_state::requests::{Operation, ServerError};
use pannier_state::{State, Store};
use pannier_util::clock::Timestamp;

/// Answers the API's requests with a [`Server`].
pub struct LocalServer {
    pub server: Arc<Server>,
    pub datacenter: String,
    /// The `ip:port` at which others know this server.
    pub address: String,
    /// The drivers that check jobs before they are registered.
    pub drivers: DriverRegistry,
    pub tag_entry_points: Option<EntryPoints>,
}

impl ServerHandle for LocalServer {
    fn store(&self) -> &Arc<Store> {
        self.server.store()
    }

    fn status(&self) -> ServerStatus {
        let raft = self.server.raft().status();
        let is_leader = self.server.raft().is_leader();
        let region = &self.server.config().region;
        // openraft keeps reporting the last leader until there is a new one, and a leader without a quorum as leader.
        let leader =
            self.server.raft().leader().filter(|_| self.server.raft().staleness() < self.server.raft().multiplier().scale(LEADER_WAIT));
        let own_name: &str = &self.server.config().name;
        let voters = self.server.raft().voters();
        let peers = self.server.raft().members().into_iter().map(|member| Peer {
            id: member.id.to_string(),
            // The name and the address of this server in the membership may be from before its last start.
            name: format!("{}.{region}", if member.id == raft.id { own_name } else { member.name.as_str() }),
            voter: voters.contains(&member.id),
            leader: leader.as_ref().is_some_and(|(id, _)| *id == member.id),
            // Only the leader knows which servers are alive. Other servers report all as alive.
            alive: member.alive.unwrap_or(true),
            address: if member.id == raft.id { self.address.clone() } else { member.address },
        });
        let peers: Vec<Peer> = peers.collect();
        ServerStatus {
            name: format!("{}.{region}", self.server.config().name),
            region: self.server.config().region.to_string(),
            datacenter: self.datacenter.clone(),
            is_leader,
            leader: leader.map(|(id, address)| if id == raft.id { self.address.clone() } else { address }),
            peers,
            term: raft.term,
            last_log_index: raft.last_log,
            commit_index: raft.committed,
            applied_index: raft.applied,
            last_snapshot_index: raft.snapshot,
            last_contact_ms: u64::try_from(self.server.raft().staleness().as_millis()).unwrap_or(u64::MAX),
        }
    }

    fn read_barrier(&self, consistent: bool) -> PendingResult<'_, ()> {
        let consistency = if consistent { Consistency::Quorum } else { Consistency::Lease };
        async move { self.server.raft().read_barrier(consistency).await.map_err(ServerError::from) }.boxed()
    }

    fn problems(&self, job: &Job) -> Vec<String> {
        driver_check::problems(&self.drivers, job)
            .into_iter()
            .chain(self.server.too_many(job))
            .chain(self.server.boot_disk_problems(job))
            .chain(self.server.claimed_api_hosts(job))
            .collect()
    }

    fn execute<'a>(&'a self, operation: Operation<'a>) -> PendingResult<'a, ()> {
        if let Operation::RegisterJob(request, _) = &operation {
            let problems = self.problems(&request.job);
            if !problems.is_empty() {
                return async { Err(ServerError::Invalid(problems)) }.boxed();
            }
        }
        self.server.execute(operation)
    }

    fn plan_job(&self, job: Job) -> PendingResult<'_, DryRun> {
        async move {
            let problems = self.problems(&job);
            if problems.is_empty() { Ok(self.server.plan_job(&job)) } else { Err(ServerError::Invalid(problems)) }
        }
        .boxed()
    }

    fn plan_job_in(&self, state: &State, job: &Job) -> DryRun {
        Server::plan_job_in(state, job)
    }

    fn record_check_time(&self, host: &str) -> Option<Timestamp> {
        self.server.record_check_time(&host.into())
    }

    fn survey_job(&self, state: &State, job: &Job) -> Option<Survey> {
        Some(pannier_scheduler::survey(&View(state), job, Timestamp::now()))
    }

    fn rebalance_waits(&self, state: &State, run: &Rebalance) -> BTreeMap<AllocId, String> {
        self.server.rebalance_waits(state, run)
    }

    fn image_holders<'a>(&self, state: &'a State) -> ImageHolders<'a> {
        self.server.image_holders(state)
    }

    fn image_receiver(&self, state: &State, image: &PushedImage) -> Option<NodeId> {
        self.server.image_receiver(state, image)
    }

    fn image_targets(&self, state: &State, images: &[&PushedImage]) -> Vec<Targets> {
        let placement = ImagePlacement::of(&self.server, state);
        images.iter().map(|image| placement.targets(image)).collect()
    }

    fn release_warnings(&self, state: &State, job: &Job) -> Result<Vec<String>, String> {
        let obstacle = pannier_scheduler::release_obstacle(&View(state), job);
        obstacle.map_or_else(|| Ok(pannier_scheduler::release_warnings(&View(state), job, Timestamp::now())), Err)
    }

    fn project(&self, state: &State, key: &JobKey) -> Deployed {
        self.server.project(state, key)
    }

    fn find_run<'a>(&'a self, key: &'a JobKey) -> PendingResult<'a, Option<RunRecord>> {
        self.server.find_run(key).boxed()
    }

    fn find_runs<'a>(&'a self, keys: &'a [JobKey]) -> BoxFuture<'a, Vec<Result<Option<RunRecord>, ServerError>>> {
        self.server.find_runs(keys).boxed()
    }

    fn request_result_copies(&self) -> bool {
        self.server.request_result_copies()
    }

    fn read_outputs<'a>(&'a self, records: &'a [RunRecord]) -> BoxFuture<'a, Vec<Result<RunOutput, ResultError>>> {
        async move {
            let outputs = self.server.read_outputs(records).await;
            outputs.into_iter().map(|output| output.map_err(result_error)).collect()
        }
        .boxed()
    }

    fn read_result_files<'a>(&'a self, record: &'a RunRecord) -> BoxFuture<'a, Result<Option<Bytes>, ResultError>> {
        async move { self.server.read_result_files(record).await.map_err(result_error) }.boxed()
    }

    fn list_runs(&self, query: RunQuery) -> PendingResult<'_, RunPage> {
        self.server.list_runs(query).boxed()
    }

    fn store_input(
        &self,
        namespace: Text,
        announced: u64,
        content: BoxStream<'static, std::io::Result<Bytes>>,
    ) -> PendingResult<'_, InputFile> {
        self.server.store_input(namespace, announced, content).boxed()
    }

    fn write_project<'a>(&'a self, key: &'a JobKey, writes: Writes) -> PendingResult<'a, Vec<(Text, Registered)>> {
        self.server.write_project(key, writes).boxed()
    }

    fn cancel_release<'a>(&'a self, key: &'a JobKey, number: u64) -> PendingResult<'a, ()> {
        self.server.cancel_release(key, number).boxed()
    }

    fn written_before(&self) -> Option<u64> {
        self.server.written_before()
    }

    fn explain_job(&self, key: JobKey) -> PendingResult<'_, Explanation> {
        async move { self.server.explain_job(&key) }.boxed()
    }

    fn seal_auth_secrets(&self, method: Text, secrets: Items) -> PendingResult<'_, SealedItems> {
        async move { self.server.seal_auth_secrets(&method, &secrets).await }.boxed()
    }

    fn open_auth_secrets(&self, state: &State, method: &AuthMethod) -> Result<Items, ServerError> {
        self.server.open_auth_secrets(state, method)
    }

    fn sync_source(&self, name: &str, options: SyncOptions) -> PendingResult<'_, ()> {
        self.server.sync_requests().add(name, options).map(|ended| ended.map_err(|_| ServerError::NoLeader)).boxed()
    }

    fn ingress_problems(&self) -> Vec<(String, String)> {
        self.server.ingress_problems()
    }

    fn ingress_observations(&self) -> Vec<IngressObservation> {
        self.server.ingress_observations()
    }

    fn api_hosts(&self) -> &[Text] {
        &self.server.config().api_hosts
    }

    fn volume_usage(&self, id: VolumeId) -> Option<u64> {
        self.server.volume_usage(id)
    }

    fn standby_copies(&self, volume: &pannier_model::Volume) -> Vec<(NodeId, pannier_model::standby::CopyStatus)> {
        self.server.standby_copies(volume)
    }

    fn history<'a>(&'a self, query: &'a Query, node: Option<NodeId>) -> PendingResult<'a, Collected> {
        self.server.history(query, node).map(Ok).boxed()
    }

    fn refused_clones(&self) -> Vec<RefusedClone> {
        self.server.refused_clones()
    }

    fn transfer_of(&self, node: NodeId) -> Option<TransferProgress> {
        let pannier_server::transfers::TransferProgress { bytes, total, bytes_per_second, time_left, is_paused } =
            self.server.transfer_of(node)?;
        Some(TransferProgress { bytes, total, bytes_per_second, time_left, is_paused })
    }

    fn silence_of(&self, node: NodeId) -> Option<std::time::Duration> {
        self.server.silence_of(node)
    }

    fn node_usage(&self) -> BTreeMap<NodeId, NodeUsage> {
        self.server.node_usage()
    }

    fn server_usage(&self) -> BTreeMap<Text, NodeUsage> {
        self.server.server_usage()
    }

    fn node_for_volume(&self, state: &State, volume: &Volume, node: Option<NodeId>) -> Result<NodeId, String> {
        pannier_scheduler::node_for_volume(&View(state), volume, node)
    }

    fn tag_entry_points(&self) -> Option<&EntryPoints> {
        self.tag_entry_points.as_ref()
    }

    fn variable_items(&self, state: &State, variable: &Variable) -> Result<Items, ServerError> {
        self.server.open_items(state, variable)
    }
}

fn result_error(error: results::ResultError) -> ResultError {
    match error {
        results::ResultError::OnlyInLogs => ResultError::OnlyInLogs,
        other => ResultError::Unavailable(other.to_string()),
    }
}
