//! The operations of a server that the API uses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

use super::{ResultError, RunOutput};
use crate::transfers::TransferProgress;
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
use pannier_releases::{Deployed, Writes};
use pannier_scheduler::{DryRun, Explanation, Survey};
use pannier_state::nodes::image_holders::ImageHolders;
use pannier_state::requests::{Operation, Request, Responder, ServerError};
use pannier_state::{State, Store};
use pannier_util::clock::Timestamp;

/// The future result of an operation.
pub type PendingResult<'a, T> = BoxFuture<'a, Result<T, ServerError>>;

/// The default of all operations, for agents without a server.
pub(super) fn refuse<'a, T: Send + 'a>() -> PendingResult<'a, T> {
    async { Err(ServerError::NoLeader) }.boxed()
}

/// The server of this agent. Reads use [`Self::store`], writes use `submit`. An agent without a server implements only the methods that
/// have no default.
#[expect(unused_variables, reason = "the defaults refuse every request")]
pub trait ServerHandle: Send + Sync + 'static {
    fn store(&self) -> &Arc<Store>;

    fn status(&self) -> ServerStatus;

    /// Resolves when [`Self::store`] contains every write that was acknowledged before the call. The leader confirms this by its lease, or,
    /// if `consistent`, by asking a quorum, which does not depend on clocks.
    fn read_barrier(&self, consistent: bool) -> PendingResult<'_, ()> {
        refuse()
    }

    /// The reasons to reject a job: its drivers cannot run it, or it has too many instances.
    fn problems(&self, job: &Job) -> Vec<String>;

    /// Executes a write. Callers use `submit`, which returns the response.
    fn execute<'a>(&'a self, operation: Operation<'a>) -> PendingResult<'a, ()> {
        refuse()
    }

    /// Returns what a registration of the job would change. Writes nothing.
    fn plan_job(&self, job: Job) -> PendingResult<'_, DryRun> {
        refuse()
    }

    /// The same in a state that need not be the cluster's, without [`Self::problems`].
    fn plan_job_in(&self, state: &State, job: &Job) -> DryRun {
        DryRun::default()
    }

    /// The instances of a registered job, as its latest release sees them.
    fn survey_job(&self, state: &State, job: &Job) -> Option<Survey> {
        None
    }

    /// Why the moves of a rebalancing do not start, if none of them is under way.
    fn rebalance_waits(&self, state: &State, run: &Rebalance) -> BTreeMap<AllocId, String> {
        BTreeMap::new()
    }

    /// When this server has last read the DNS records of `host`.
    fn record_check_time(&self, host: &str) -> Option<Timestamp> {
        None
    }

    /// The machines that can hold pushed images.
    fn image_holders<'a>(&self, state: &'a State) -> ImageHolders<'a> {
        ImageHolders { state, servers: Vec::new() }
    }

    /// Selects the holder to which an image is sent first.
    fn image_receiver(&self, state: &State, image: &PushedImage) -> Option<NodeId> {
        state.node_for_image(image).map(|node| node.id)
    }

    /// For each image, the nodes that may hold its copies.
    fn image_targets(&self, state: &State, images: &[&PushedImage]) -> Vec<Targets> {
        images.iter().map(|_| Targets::All(state.nodes().count())).collect()
    }

    /// What the stages, the windows and the held nodes mean for a release of this job. An error says why stages cannot apply.
    fn release_warnings(&self, state: &State, job: &Job) -> Result<Vec<String>, String> {
        Ok(Vec::new())
    }

    /// Returns why the instances of a job are on their nodes, or why they have none. Writes nothing.
    fn explain_job(&self, key: JobKey) -> PendingResult<'_, Explanation> {
        refuse()
    }

    /// The newest run with this key. The default knows no archived runs.
    fn find_run<'a>(&'a self, key: &'a JobKey) -> PendingResult<'a, Option<RunRecord>> {
        std::future::ready(Ok(self.store().load().recent_run(key))).boxed()
    }

    /// The default knows no archived runs.
    fn list_runs(&self, query: RunQuery) -> PendingResult<'_, RunPage> {
        std::future::ready(Ok(self.store().load().search_runs(&query).into_page())).boxed()
    }

    /// [`Self::find_run`] for each of `keys`, which must differ.
    fn find_runs<'a>(&'a self, keys: &'a [JobKey]) -> BoxFuture<'a, Vec<Result<Option<RunRecord>, ServerError>>> {
        let state = self.store().load();
        let found: Vec<_> = keys.iter().map(|key| Ok(state.recent_run(key))).collect();
        std::future::ready(found).boxed()
    }

    /// Asks for the copies of the results that await them. Returns whether the cluster copies results.
    fn request_result_copies(&self) -> bool {
        false
    }

    /// The output of each of these ended runs, from the servers' copies or from the nodes.
    fn read_outputs<'a>(&'a self, records: &'a [RunRecord]) -> BoxFuture<'a, Vec<Result<RunOutput, ResultError>>> {
        let outputs: Vec<_> = records.iter().map(|_| Err(ResultError::OnlyInLogs)).collect();
        std::future::ready(outputs).boxed()
    }

    /// The result directory as a tar archive. `None` if only the node can tell.
    fn read_result_files<'a>(&'a self, record: &'a RunRecord) -> BoxFuture<'a, Result<Option<Bytes>, ResultError>> {
        std::future::ready(Ok(None)).boxed()
    }

    /// When it succeeds, the file is on the disks of a quorum.
    fn store_input(
        &self,
        namespace: Text,
        announced: u64,
        content: BoxStream<'static, std::io::Result<Bytes>>,
    ) -> PendingResult<'_, InputFile> {
        refuse()
    }

    /// A Compose project without its variables. It is empty if `state` has no such project.
    fn project(&self, state: &State, key: &JobKey) -> Deployed {
        Deployed { key: key.clone(), jobs: Vec::new(), releases: Vec::new(), variables: BTreeMap::new() }
    }

    /// Writes a plan with one command. Returns an entry for each written job.
    fn write_project<'a>(&'a self, key: &'a JobKey, writes: Writes) -> PendingResult<'a, Vec<(Text, Registered)>> {
        refuse()
    }

    /// It has no effect on a release that has ended.
    fn cancel_release<'a>(&'a self, key: &'a JobKey, number: u64) -> PendingResult<'a, ()> {
        refuse()
    }

    /// The index at which an earlier attempt of the current request has made its first write.
    fn written_before(&self) -> Option<u64> {
        None
    }

    /// Encrypts the secrets of the auth method with this name.
    fn seal_auth_secrets(&self, method: Text, secrets: Items) -> PendingResult<'_, SealedItems> {
        refuse()
    }

    fn open_auth_secrets(&self, state: &State, method: &AuthMethod) -> Result<Items, ServerError> {
        Err(ServerError::NoLeader)
    }

    /// The IDs of the routes that an ingress node cannot serve, each with the reason. Only the leader knows them.
    fn ingress_problems(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Only the leader knows them.
    fn ingress_observations(&self) -> Vec<IngressObservation> {
        Vec::new()
    }

    /// The hosts under which the ingress serves the API.
    fn api_hosts(&self) -> &[Text] {
        &[]
    }

    /// The bytes that a volume uses. Only the leader knows them.
    fn volume_usage(&self, id: VolumeId) -> Option<u64> {
        None
    }

    /// What the standbys of a volume have reported. Only the leader knows it.
    fn standby_copies(&self, volume: &pannier_model::Volume) -> Vec<(NodeId, pannier_model::standby::CopyStatus)> {
        Vec::new()
    }

    /// Asks `node` for its history, or without it, the nodes that may have a part of the result.
    fn history<'a>(&'a self, query: &'a Query, node: Option<NodeId>) -> PendingResult<'a, Collected> {
        refuse()
    }

    /// Only the leader knows them.
    fn refused_clones(&self) -> Vec<RefusedClone> {
        Vec::new()
    }

    /// What the machines use. Only the leader knows it.
    fn node_usage(&self) -> BTreeMap<NodeId, NodeUsage> {
        BTreeMap::new()
    }

    /// The disks of the servers, by their names. Only the leader knows them.
    fn server_usage(&self) -> BTreeMap<Text, NodeUsage> {
        BTreeMap::new()
    }

    /// What the node receives at the moment. Only the leader knows it.
    fn transfer_of(&self, node: NodeId) -> Option<TransferProgress> {
        None
    }

    /// The time since the node's last heartbeat. Only the leader knows it, and only if it has received one.
    fn silence_of(&self, node: NodeId) -> Option<Duration> {
        None
    }

    /// Selects the node for a new volume, or checks `node`. The error says why none fits.
    fn node_for_volume(&self, state: &State, volume: &Volume, node: Option<NodeId>) -> Result<NodeId, String> {
        Err(ServerError::NoLeader.to_string())
    }

    /// `None`: the tags of Traefik and fabio do not become routes.
    fn tag_entry_points(&self) -> Option<&EntryPoints> {
        None
    }

    /// Asks for a sync of a source. The call itself does that; the result only waits until the sync has ended.
    fn sync_source(&self, name: &str, options: SyncOptions) -> PendingResult<'_, ()> {
        refuse()
    }

    /// Decrypts the items of a variable in `state`.
    fn variable_items(&self, state: &State, variable: &Variable) -> Result<Items, ServerError> {
        Err(ServerError::NoLeader)
    }
}

impl dyn ServerHandle {
    /// Executes a write. When it succeeds, the write is on the disks of a quorum.
    pub async fn submit<R: Request>(&self, request: R) -> Result<R::Response, ServerError> {
        let mut response = None;
        self.execute(request.into_operation(Responder::new(&mut response))).await?;
        response.ok_or_else(|| ServerError::Internal("the server executed the request without a response".to_owned()))
    }
}

/// The cluster as one server sees it.
#[derive(Clone, Debug, Default)]
pub struct ServerStatus {
    /// The name of this server in `peers`.
    pub name: String,
    pub region: String,
    pub datacenter: String,
    pub is_leader: bool,
    /// RPC address of the leader, if there is one.
    pub leader: Option<String>,
    pub peers: Vec<Peer>,
    pub term: u64,
    pub last_log_index: u64,
    pub commit_index: u64,
    pub applied_index: u64,
    pub last_snapshot_index: u64,
    /// Milliseconds since the last message from the leader; 0 on the leader.
    pub last_contact_ms: u64,
}

/// One server of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    pub id: String,
    pub name: String,
    /// `ip:port` of its RPC.
    pub address: String,
    pub voter: bool,
    pub leader: bool,
    /// Whether it has answered recently.
    pub alive: bool,
}
