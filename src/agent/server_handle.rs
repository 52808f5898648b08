//! Connects the API to the server in this process.

use std::sync::Arc;

use futures_util::FutureExt as _;

use super::driver_check;
use pannier_api::handles::{Answer, Peer, ServerHandle, ServerStatus};
use pannier_model::namespace::Namespace;
use pannier_model::node_pool::NodePool;
use pannier_model::scheduler_config::SchedulerConfig;
use pannier_model::signing_key::KeyId;
use pannier_model::variable::{Items, Variable, VariableKey, VariableRequest};
use pannier_model::version_tag::VersionTag;
use pannier_model::{AllocId, DeploymentId, Eligibility, EvalId, Job, JobKey, NodeId, Text};
use pannier_raft::{Consistency, LEADER_WAIT};
use pannier_runtime::drivers::DriverRegistry;
use pannier_scheduler::{DryRun, Explanation};
use pannier_server::Server;
use pannier_state::requests::{
    DeploymentChange, DispatchJob, Dispatched, Drain, NodeChange, RegisterJob, Registered, ScaleJob, ServerError,
};
use pannier_state::{State, Store};

/// Answers the API's requests with a [`Server`].
pub struct LocalServer {
    pub server: Arc<Server>,
    pub datacenter: String,
    /// The `ip:port` at which others know this server.
    pub address: String,
    /// The drivers that check jobs before they are registered.
    pub drivers: DriverRegistry,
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
        let leader = self.server.raft().leader().filter(|_| self.server.raft().staleness() < LEADER_WAIT);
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

    fn read_barrier(&self, consistent: bool) -> Answer<'_, ()> {
        let consistency = if consistent { Consistency::Quorum } else { Consistency::Lease };
        async move { self.server.raft().read_barrier(consistency).await.map_err(ServerError::from) }.boxed()
    }

    fn problems(&self, job: &Job) -> Vec<String> {
        driver_check::problems(&self.drivers, job).into_iter().chain(self.server.too_many(job)).collect()
    }

    fn register_job(&self, request: RegisterJob) -> Answer<'_, Registered> {
        let problems = self.problems(&request.job);
        if !problems.is_empty() {
            return async { Err(ServerError::Invalid(problems)) }.boxed();
        }
        self.server.register_job(request).boxed()
    }

    fn deregister_job(&self, key: JobKey, purge: bool, no_shutdown_delay: bool, eval_priority: Option<u8>) -> Answer<'_, Registered> {
        self.server.deregister_job(key, purge, no_shutdown_delay, eval_priority).boxed()
    }

    fn evaluate_job(&self, key: JobKey, force_reschedule: bool) -> Answer<'_, Registered> {
        self.server.evaluate_job(key, force_reschedule).boxed()
    }

    fn scale_job(&self, key: JobKey, request: ScaleJob) -> Answer<'_, Registered> {
        self.server.scale_job(key, request).boxed()
    }

    fn revert_job(&self, key: JobKey, version: u64, enforce_prior: Option<u64>) -> Answer<'_, Registered> {
        self.server.revert_job(key, version, enforce_prior).boxed()
    }

    fn set_job_stability(&self, key: JobKey, version: u64, stable: bool) -> Answer<'_, u64> {
        self.server.set_job_stability(key, version, stable).boxed()
    }

    fn dispatch_job(&self, key: JobKey, request: DispatchJob) -> Answer<'_, Dispatched> {
        self.server.dispatch_job(key, request).boxed()
    }

    fn force_periodic_job(&self, key: JobKey) -> Answer<'_, Registered> {
        self.server.force_periodic_job(key).boxed()
    }

    fn plan_job(&self, job: Job) -> Answer<'_, DryRun> {
        async move {
            let problems = self.problems(&job);
            if problems.is_empty() { Ok(self.server.plan_job(&job)) } else { Err(ServerError::Invalid(problems)) }
        }
        .boxed()
    }

    fn explain_job(&self, key: JobKey) -> Answer<'_, Explanation> {
        async move { self.server.explain_job(&key) }.boxed()
    }

    fn stop_allocation(&self, id: AllocId, no_shutdown_delay: bool, reschedule: bool) -> Answer<'_, Registered> {
        self.server.stop_allocation(id, no_shutdown_delay, reschedule).boxed()
    }

    fn delete_evaluations(&self, ids: Vec<EvalId>) -> Answer<'_, u64> {
        self.server.delete_evaluations(ids).boxed()
    }

    fn fail_deployment(&self, id: DeploymentId) -> Answer<'_, DeploymentChange> {
        self.server.fail_deployment(id).boxed()
    }

    fn pause_deployment(&self, id: DeploymentId, pause: bool) -> Answer<'_, DeploymentChange> {
        self.server.pause_deployment(id, pause).boxed()
    }

    fn promote_deployment(&self, id: DeploymentId, groups: Option<Vec<String>>) -> Answer<'_, DeploymentChange> {
        self.server.promote_deployment(id, groups).boxed()
    }

    fn set_allocation_health(&self, id: DeploymentId, healthy: Vec<AllocId>, unhealthy: Vec<AllocId>) -> Answer<'_, DeploymentChange> {
        self.server.set_allocation_health(id, healthy, unhealthy).boxed()
    }

    fn evaluate_node(&self, id: NodeId) -> Answer<'_, NodeChange> {
        self.server.evaluate_node(id).boxed()
    }

    fn set_node_eligibility(&self, id: NodeId, eligibility: Eligibility) -> Answer<'_, NodeChange> {
        async move {
            let eligible = eligibility == Eligibility::Eligible;
            self.server.set_node_eligibility(id, eligible).await
        }
        .boxed()
    }

    fn drain_node(&self, id: NodeId, drain: Option<Drain>, mark_eligible: bool) -> Answer<'_, NodeChange> {
        self.server.drain_node(id, drain, mark_eligible).boxed()
    }

    fn purge_node(&self, id: NodeId) -> Answer<'_, NodeChange> {
        self.server.purge_node(id).boxed()
    }

    fn set_scheduler_config(&self, config: SchedulerConfig, check_index: Option<u64>) -> Answer<'_, u64> {
        self.server.set_scheduler_config(config, check_index).boxed()
    }

    fn upsert_node_pool(&self, pool: NodePool) -> Answer<'_, u64> {
        self.server.upsert_node_pool(pool).boxed()
    }

    fn delete_node_pool(&self, name: Text) -> Answer<'_, u64> {
        self.server.delete_node_pool(name).boxed()
    }

    fn upsert_namespace(&self, namespace: Namespace) -> Answer<'_, u64> {
        self.server.upsert_namespace(namespace).boxed()
    }

    fn delete_namespace(&self, name: Text) -> Answer<'_, u64> {
        self.server.delete_namespace(name).boxed()
    }

    fn tag_job_version(&self, key: JobKey, version: u64, tag: VersionTag) -> Answer<'_, u64> {
        self.server.tag_job_version(key, version, tag).boxed()
    }

    fn untag_job_version(&self, key: JobKey, name: Text) -> Answer<'_, u64> {
        self.server.untag_job_version(key, name).boxed()
    }

    fn variable_items(&self, state: &State, variable: &Variable) -> Result<Items, ServerError> {
        self.server.open_items(state, variable)
    }

    fn change_variable(&self, key: VariableKey, request: VariableRequest) -> Answer<'_, u64> {
        self.server.change_variable(key, request).boxed()
    }

    fn rotate_root_key(&self, full: bool) -> Answer<'_, KeyId> {
        self.server.rotate_root_key(full).boxed()
    }

    fn remove_root_key(&self, id: KeyId) -> Answer<'_, u64> {
        self.server.remove_root_key(id).boxed()
    }

    fn collect_garbage(&self) -> Answer<'_, ()> {
        self.server.collect_garbage();
        async { Ok(()) }.boxed()
    }
}
