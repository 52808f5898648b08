//! A server that applies commands to its state at once.

use std::sync::{Arc, Mutex};

use futures_util::future::FutureExt as _;

use crate::handles::{
    Answer, DeploymentChange, DispatchJob, Dispatched, Drain, NodeChange, Peer, RegisterJob, Registered, ScaleJob, ServerError,
    ServerHandle, ServerStatus,
};
use pannier_model::namespace::Namespace;
use pannier_model::node::NodeEventKind;
use pannier_model::node_pool::NodePool;
use pannier_model::plan::DeploymentUpdate;
use pannier_model::scaling::ScalingEvent;
use pannier_model::scheduler_config::SchedulerConfig;
use pannier_model::signing_key::KeyId;
use pannier_model::variable::{Items, LockId, RootKey, RootKeyChange, SealedItems, Variable, VariableChange, VariableKey, VariableRequest};
use pannier_model::version_tag::VersionTag;
use pannier_model::{
    AllocId, DeploymentId, DeploymentStatus, Eligibility, EvalId, EvalTrigger, Evaluation, Job, JobKey, NodeId, Text, fixtures,
};
use pannier_scheduler::{ChangeCounts, DryRun, Explanation};
use pannier_state::command::{Collected, Request};
use pannier_state::{Command, State, Store, Submission};
use pannier_util::clock::Timestamp;

pub struct FakeServer {
    pub store: Arc<Store>,
    pub leader: Mutex<bool>,
}

impl FakeServer {
    pub fn apply(&self, command: Command) -> Result<u64, ServerError> {
        let mut state = State::clone(&self.store.load());
        let (outcome, changes) = state.apply(state.index() + 1, &Request { id: 0, command });
        self.store.publish(Arc::new(state), vec![changes], false);
        Ok(outcome?.index)
    }

    pub fn register(&self, job: Job, submission: Option<Submission>, enforce_index: Option<u64>) -> Result<Registered, ServerError> {
        let evaluation =
            Evaluation::pending(EvalId::random(), job.key.clone(), job.job_type, job.priority, EvalTrigger::JobRegister, Timestamp(1));
        let eval_id = Some(evaluation.id);
        let index = self.apply(Command::RegisterJob {
            job: Arc::new(job),
            submission: submission.map(Arc::new),
            enforce_index,
            evaluation: Some(Box::new(evaluation)),
            at: Timestamp(1),
        })?;
        Ok(Registered { eval_id, index, job_modify_index: index })
    }

    pub fn has_leader(&self) -> bool {
        *self.leader.lock().unwrap()
    }
}

pub fn at_once<'a, T: Send + 'a>(result: Result<T, ServerError>) -> Answer<'a, T> {
    async move { result }.boxed()
}

impl FakeServer {
    fn change_deployment(&self, id: DeploymentId, status: DeploymentStatus, promote: Vec<Text>) -> Answer<'_, DeploymentChange> {
        let update = DeploymentUpdate { id, status, description: "".into(), promote, revert_to: None };
        let command = Command::UpdateDeployment { update, evaluation: None, at: Timestamp(1) };
        at_once(self.apply(command).map(|index| DeploymentChange { eval_id: Some(EvalId(9)), index, reverted_to: None }))
    }
}

impl ServerHandle for FakeServer {
    fn store(&self) -> &Arc<Store> {
        &self.store
    }

    fn status(&self) -> ServerStatus {
        let leader = self.has_leader().then(|| "127.0.0.1:4647".to_owned());
        ServerStatus {
            name: "one.global".into(),
            region: "global".into(),
            datacenter: "dc1".into(),
            is_leader: leader.is_some(),
            peers: vec![Peer {
                id: "1".into(),
                name: "one.global".into(),
                address: "127.0.0.1:4647".into(),
                voter: true,
                leader: leader.is_some(),
                alive: true,
            }],
            leader,
            ..ServerStatus::default()
        }
    }

    fn read_barrier(&self, _consistent: bool) -> Answer<'_, ()> {
        at_once(if self.has_leader() { Ok(()) } else { Err(ServerError::NoLeader) })
    }

    fn problems(&self, job: &Job) -> Vec<String> {
        let drivers = job.groups.iter().flat_map(|group| &group.tasks).map(|task| &task.driver);
        drivers.filter(|driver| driver.as_ref() == "docker").map(|_| "no driver docker".to_owned()).collect()
    }

    fn register_job(&self, request: RegisterJob) -> Answer<'_, Registered> {
        at_once(self.register(request.job, request.submission, request.enforce_index))
    }

    fn deregister_job(&self, key: JobKey, purge: bool, no_shutdown_delay: bool, _: Option<u8>) -> Answer<'_, Registered> {
        let outcome = self.apply(Command::DeregisterJob { key, purge, evaluation: None, no_shutdown_delay, at: Timestamp(1) });
        at_once(outcome.map(|index| Registered { eval_id: None, index, job_modify_index: index }))
    }

    fn evaluate_job(&self, _: JobKey, _: bool) -> Answer<'_, Registered> {
        at_once(Ok(Registered { eval_id: Some(EvalId(7)), index: 7, job_modify_index: 7 }))
    }

    fn scale_job(&self, key: JobKey, request: ScaleJob) -> Answer<'_, Registered> {
        let Some(job) = self.store.load().job(&key).cloned() else { return at_once(Err(ServerError::NotFound("job not found".into()))) };
        let mut job = Job::clone(&job);
        let Some(group) = job.groups.iter_mut().find(|group| *group.name == *request.group) else {
            return at_once(Err(ServerError::Invalid(vec!["no such group".into()])));
        };
        let event =
            ScalingEvent { message: request.message.clone(), meta: request.meta, ..fixtures::scaling_event(request.count, group.count) };
        group.count = request.count.unwrap_or(group.count);
        let outcome = self.apply(Command::ScaleJob {
            key,
            group: request.group,
            event: Box::new(event),
            job: request.count.map(|_| Arc::new(job)),
            submission: None,
            enforce_index: request.enforce_index,
            evaluation: None,
            at: Timestamp(1),
        });
        at_once(outcome.map(|index| Registered { eval_id: Some(EvalId(8)), index, job_modify_index: index }))
    }

    fn revert_job(&self, _: JobKey, _: u64, _: Option<u64>) -> Answer<'_, Registered> {
        at_once(Err(ServerError::NotFound("job version not found".into())))
    }

    fn set_job_stability(&self, key: JobKey, version: u64, stable: bool) -> Answer<'_, u64> {
        at_once(self.apply(Command::SetJobStability { key, version, stable }))
    }

    fn dispatch_job(&self, key: JobKey, request: DispatchJob) -> Answer<'_, Dispatched> {
        let job_id = format!("{}/{}/{}", key.id, request.id_prefix, String::from_utf8_lossy(&request.payload)).into();
        at_once(Ok(Dispatched { job_id, job_create_index: 7, eval_id: request.idempotency_token.is_none().then_some(EvalId(7)), index: 7 }))
    }

    fn force_periodic_job(&self, _: JobKey) -> Answer<'_, Registered> {
        at_once(Ok(Registered { eval_id: Some(EvalId(7)), index: 7, job_modify_index: 7 }))
    }

    fn plan_job(&self, job: Job) -> Answer<'_, DryRun> {
        let groups = job.groups.iter().map(|group| (group.name.clone(), ChangeCounts { place: group.count, ..Default::default() }));
        // Every existing allocation counts as evicted.
        let evicted = self.store.load().allocations().map(|row| row.id).collect();
        at_once(Ok(DryRun { groups: groups.collect(), evicted, ..DryRun::default() }))
    }

    fn explain_job(&self, _: JobKey) -> Answer<'_, Explanation> {
        at_once(Err(ServerError::NotFound("job not found".into())))
    }

    fn delete_evaluations(&self, ids: Vec<EvalId>) -> Answer<'_, u64> {
        let collected = Collected { evaluations: ids, ..Collected::default() };
        at_once(self.apply(Command::CollectGarbage { collected }))
    }

    fn stop_allocation(&self, id: AllocId, _: bool, _: bool) -> Answer<'_, Registered> {
        let transition = pannier_model::allocation::DesiredTransition { reschedule: true, ..Default::default() };
        let command = Command::SetDesiredTransitions { transitions: vec![(id, transition)], evaluations: Vec::new(), at: Timestamp(1) };
        at_once(self.apply(command).map(|index| Registered { eval_id: Some(EvalId(9)), index, job_modify_index: 0 }))
    }

    fn fail_deployment(&self, id: DeploymentId) -> Answer<'_, DeploymentChange> {
        self.change_deployment(id, DeploymentStatus::Failed, Vec::new())
    }

    fn pause_deployment(&self, id: DeploymentId, pause: bool) -> Answer<'_, DeploymentChange> {
        self.change_deployment(id, if pause { DeploymentStatus::Paused } else { DeploymentStatus::Running }, Vec::new())
    }

    fn promote_deployment(&self, id: DeploymentId, groups: Option<Vec<String>>) -> Answer<'_, DeploymentChange> {
        let promote = groups.unwrap_or_default().into_iter().map(Into::into).collect();
        self.change_deployment(id, DeploymentStatus::Running, promote)
    }

    fn set_allocation_health(
        &self,
        deployment: DeploymentId,
        healthy: Vec<AllocId>,
        unhealthy: Vec<AllocId>,
    ) -> Answer<'_, DeploymentChange> {
        let command = Command::SetAllocationHealth { deployment, healthy, unhealthy, evaluation: None, at: Timestamp(1) };
        at_once(self.apply(command).map(|index| DeploymentChange { eval_id: Some(EvalId(9)), index, reverted_to: None }))
    }

    fn evaluate_node(&self, _: NodeId) -> Answer<'_, NodeChange> {
        at_once(Ok(NodeChange { eval_ids: vec![EvalId(1)], index: 5 }))
    }

    fn set_node_eligibility(&self, node: NodeId, eligibility: Eligibility) -> Answer<'_, NodeChange> {
        let event = Some(NodeEventKind::Ineligible);
        let outcome = self.apply(Command::SetNodeEligibility { node, eligibility, evaluations: Vec::new(), at: Timestamp(1), event });
        at_once(outcome.map(|index| NodeChange { eval_ids: Vec::new(), index }))
    }

    fn drain_node(&self, node: NodeId, drain: Option<Drain>, _: bool) -> Answer<'_, NodeChange> {
        let drain = drain.map(|drain| pannier_model::node::DrainStrategy {
            started_at: Timestamp(1),
            force_at: drain.deadline.map(|deadline| Timestamp(1) + deadline),
            ignore_system_jobs: drain.ignore_system_jobs,
            meta: drain.meta,
        });
        let outcome = self.apply(Command::SetNodeDrain {
            node,
            drain,
            eligibility: Eligibility::Ineligible,
            evaluations: Vec::new(),
            at: Timestamp(1),
            event: None,
        });
        at_once(outcome.map(|index| NodeChange { eval_ids: Vec::new(), index }))
    }

    fn purge_node(&self, node: NodeId) -> Answer<'_, NodeChange> {
        let outcome = self.apply(Command::PurgeNode { node, evaluations: Vec::new(), at: Timestamp(1) });
        at_once(outcome.map(|index| NodeChange { eval_ids: Vec::new(), index }))
    }

    fn set_scheduler_config(&self, config: SchedulerConfig, check_index: Option<u64>) -> Answer<'_, u64> {
        at_once(self.apply(Command::SetSchedulerConfig { config, check_index }))
    }

    fn upsert_node_pool(&self, pool: NodePool) -> Answer<'_, u64> {
        at_once(self.apply(Command::UpsertNodePool { pool: Box::new(pool) }))
    }

    fn delete_node_pool(&self, name: Text) -> Answer<'_, u64> {
        at_once(self.apply(Command::DeleteNodePool { name }))
    }

    fn upsert_namespace(&self, namespace: Namespace) -> Answer<'_, u64> {
        at_once(self.apply(Command::UpsertNamespace { namespace: Box::new(namespace) }))
    }

    fn delete_namespace(&self, name: Text) -> Answer<'_, u64> {
        at_once(self.apply(Command::DeleteNamespace { name }))
    }

    fn tag_job_version(&self, key: JobKey, version: u64, tag: VersionTag) -> Answer<'_, u64> {
        at_once(self.apply(Command::TagJobVersion { key, version, tag }))
    }

    fn untag_job_version(&self, key: JobKey, name: Text) -> Answer<'_, u64> {
        at_once(self.apply(Command::UntagJobVersion { key, name }))
    }

    /// Nothing is encrypted here.
    fn variable_items(&self, _state: &State, variable: &Variable) -> Result<Items, ServerError> {
        Ok(serde_json::from_slice(&variable.items.bytes).unwrap())
    }

    fn change_variable(&self, key: VariableKey, request: VariableRequest) -> Answer<'_, u64> {
        let plain = |items: &Items| SealedItems { key: KeyId(1), bytes: serde_json::to_vec(items).unwrap() };
        let change = match request {
            VariableRequest::Write { items, check_index, lock } => VariableChange::Write { items: plain(&items), check_index, lock },
            VariableRequest::Delete { check_index } => VariableChange::Delete { check_index, lock: None },
            VariableRequest::Lock { id, ttl, delay, items } => {
                let (kept, empty) = ((!items.is_empty()).then(|| plain(&items)), plain(&Items::new()));
                VariableChange::Lock { id: id.unwrap_or(LockId(7)), ttl, delay, items: kept, empty }
            }
            VariableRequest::Renew(id) => VariableChange::Renew(id),
            VariableRequest::Release(id) => VariableChange::Release(id),
        };
        at_once(self.apply(Command::ChangeVariable { key, change: Box::new(change), at: Timestamp::now() }))
    }

    fn rotate_root_key(&self, _full: bool) -> Answer<'_, KeyId> {
        let key = RootKey { id: KeyId::new(5), sealed: vec![1], created: Timestamp::now() };
        let id = key.id;
        at_once(self.apply(Command::ChangeRootKeys { change: Box::new(RootKeyChange::Add(key)) }).map(|_| id))
    }

    fn remove_root_key(&self, id: KeyId) -> Answer<'_, u64> {
        at_once(self.apply(Command::ChangeRootKeys { change: Box::new(RootKeyChange::Remove(id)) }))
    }

    fn collect_garbage(&self) -> Answer<'_, ()> {
        at_once(Ok(()))
    }
}
