//! A server that applies commands to its state at once.

use std::sync::{Arc, Mutex};

use futures_util::future::FutureExt as _;

use crate::handles::{
    ChangeVariable, DeploymentChange, DeregisterJob, DispatchInput, DispatchJob, Dispatched, DrainNode, NodeChange, Operation, Peer,
    PendingResult, Registered, ScaleJob, ServerError, ServerHandle, ServerStatus, SetAllocationHealth, SetNodeEligibility,
};
use pannier_model::allocation::DesiredTransition;
use pannier_model::node::{DrainStrategy, NodeEventKind};
use pannier_model::plan::DeploymentUpdate;
use pannier_model::scaling::ScalingEvent;
use pannier_model::signing_key::KeyId;
use pannier_model::variable::{Items, LockId, RootKey, RootKeyChange, SealedItems, Variable, VariableChange, VariableRequest};
use pannier_model::{DeploymentId, DeploymentStatus, Eligibility, EvalId, EvalTrigger, Evaluation, Job, JobKey, Text, fixtures};
use pannier_scheduler::{ChangeCounts, DryRun, Explanation};
use pannier_state::command::{Collected, Request};
use pannier_state::requests::maintenance::MaintenanceStart;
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

pub fn at_once<'a, T: Send + 'a>(result: Result<T, ServerError>) -> PendingResult<'a, T> {
    async move { result }.boxed()
}

impl FakeServer {
    fn execute_now(&self, operation: Operation<'_>) -> Result<(), ServerError> {
        let at = Timestamp(1);
        let evaluated = Registered { eval_id: Some(EvalId(7)), index: 7, job_modify_index: 7 };
        match operation {
            Operation::Command(command, responder) => responder.send(self.apply(*command)?),
            Operation::RegisterJob(request, responder) => {
                responder.send(self.register(request.job, request.submission, request.enforce_index)?);
            }
            Operation::DeregisterJob(request, responder) => {
                let DeregisterJob { key, purge, no_shutdown_delay, .. } = *request;
                let index = self.apply(Command::DeregisterJob { key, purge, evaluation: None, no_shutdown_delay, at, submitter: None })?;
                responder.send(Registered { eval_id: None, index, job_modify_index: index });
            }
            Operation::EvaluateJob(_, responder) | Operation::RetryJob(_, responder) | Operation::ForcePeriodicJob(_, responder) => {
                responder.send(evaluated);
            }
            Operation::ScaleJob(request, responder) => responder.send(self.scale_job(*request)?),
            Operation::FailOverVolume(..) | Operation::CancelSwitch(..) => return Err(ServerError::NotFound("volume not found".into())),
            Operation::RestartJob(..) => return Err(ServerError::Invalid(vec!["no allocation is running".to_owned()])),
            Operation::RevertJob(..) => return Err(ServerError::NotFound("job version not found".into())),
            Operation::DispatchJob(request, responder) => {
                let DispatchJob { key, input: DispatchInput { id_prefix, payload, idempotency_token, .. } } = *request;
                let job_id = format!("{}/{id_prefix}/{}", key.id, String::from_utf8_lossy(&payload)).into();
                let eval_id = idempotency_token.is_none().then_some(EvalId(7));
                responder.send(Dispatched { job_id, job_create_index: 7, eval_id, index: 7 });
            }
            Operation::DispatchBatch(_, responder) => responder.send(Default::default()),
            Operation::StartBatch(_, responder) => responder.send(Ok(Default::default())),
            Operation::CancelBatch(..) | Operation::RetryBatch(..) => return Err(ServerError::NotFound("batch not found".into())),
            Operation::DeleteBatch(..) => return Err(ServerError::NotFound("batch not found".into())),
            Operation::DeleteResultCopies(_, responder) => responder.send(0),
            Operation::DeleteRun(..) => return Err(ServerError::NotFound("run not found".into())),
            Operation::StopAllocation(request, responder) => {
                let transitions = vec![(request.id, DesiredTransition { reschedule: true, ..Default::default() })];
                let index = self.apply(Command::SetDesiredTransitions { transitions, evaluations: Vec::new(), at })?;
                responder.send(Registered { eval_id: Some(EvalId(9)), index, job_modify_index: 0 });
            }
            Operation::DeleteEvaluations(request, responder) => {
                let collected = Collected { evaluations: request.ids, ..Collected::default() };
                responder.send(self.apply(Command::CollectGarbage { collected })?);
            }
            Operation::FailDeployment(request, responder) => {
                responder.send(self.update_deployment(request.id, DeploymentStatus::Failed, Vec::new())?);
            }
            Operation::PauseDeployment(request, responder) => {
                let status = if request.pause { DeploymentStatus::Paused } else { DeploymentStatus::Running };
                responder.send(self.update_deployment(request.id, status, Vec::new())?);
            }
            Operation::PromoteDeployment(request, responder) => {
                let promote = request.groups.unwrap_or_default().into_iter().map(Into::into).collect();
                responder.send(self.update_deployment(request.id, DeploymentStatus::Running, promote)?);
            }
            Operation::SetAllocationHealth(request, responder) => {
                let SetAllocationHealth { id: deployment, healthy, unhealthy } = *request;
                responder.send(self.change_deployment(Command::SetAllocationHealth {
                    deployment,
                    healthy,
                    unhealthy,
                    evaluation: None,
                    at,
                })?);
            }
            Operation::EvaluateNode(_, responder) => responder.send(NodeChange { eval_ids: vec![EvalId(1)], index: 5 }),
            Operation::SetNodeEligibility(request, responder) => {
                let SetNodeEligibility { id: node, eligibility } = *request;
                let event = Some(NodeEventKind::Ineligible);
                responder.send(self.change_node(Command::SetNodeEligibility { node, eligibility, evaluations: Vec::new(), at, event })?);
            }
            Operation::DrainNode(request, responder) => responder.send(self.drain_node(*request)?),
            Operation::PurgeNode(request, responder) => {
                responder.send(self.change_node(Command::PurgeNode { node: request.id, evaluations: Vec::new(), at })?);
            }
            Operation::DrainWithVolumes(_, responder) => responder.send(NodeChange { eval_ids: Vec::new(), index: 1 }),
            Operation::StartMaintenance(_, responder) => responder.send(MaintenanceStart::Accepted(Default::default())),
            Operation::CheckMaintenance(_, responder) => responder.send(Default::default()),
            Operation::ChangeRebalance(_, responder) => responder.send(Default::default()),
            Operation::MoveVolume(..) => return Err(ServerError::Internal("this server moves no volumes".to_owned())),
            Operation::ChangeVariable(request, responder) => responder.send(self.change_variable(*request)?),
            Operation::RotateRootKey(_, responder) => {
                let id = KeyId::new(5);
                let key = RootKey { id, sealed: vec![1], created: Timestamp::now() };
                self.apply(Command::ChangeRootKeys { change: Box::new(RootKeyChange::Add(key)) })?;
                responder.send(id);
            }
            Operation::ChangeAddresses(..)
            | Operation::ChangeLogSettings(..)
            | Operation::PutAlertChannel(..)
            | Operation::TestAlertChannel(..) => {
                return Err(ServerError::NoLeader);
            }
            Operation::RemoveRootKey(request, responder) => {
                responder.send(self.apply(Command::ChangeRootKeys { change: Box::new(RootKeyChange::Remove(request.id)) })?);
            }
            Operation::ChangeSite(..) => return Err(ServerError::NotFound("site not found".into())),
            Operation::CollectGarbage(_, responder) => responder.send(()),
            Operation::ChangeBackups(..) | Operation::AddRsaKey(..) | Operation::HoldNode(..) | Operation::SkipWindows(..) => {
                return Err(ServerError::NoLeader);
            }
        }
        Ok(())
    }

    fn scale_job(&self, request: ScaleJob) -> Result<Registered, ServerError> {
        let Some(job) = self.store.load().job(&request.key).cloned() else { return Err(ServerError::NotFound("job not found".into())) };
        let mut job = Job::clone(&job);
        let Some(group) = job.groups.iter_mut().find(|group| *group.name == *request.group) else {
            return Err(ServerError::Invalid(vec!["no such group".into()]));
        };
        let event =
            ScalingEvent { message: request.message.clone(), meta: request.meta, ..fixtures::scaling_event(request.count, group.count) };
        group.count = request.count.unwrap_or(group.count);
        let index = self.apply(Command::ScaleJob {
            key: request.key,
            group: request.group,
            event: Box::new(event),
            job: request.count.map(|_| Arc::new(job)),
            submission: None,
            enforce_index: request.enforce_index,
            evaluation: None,
            at: Timestamp(1),
        })?;
        Ok(Registered { eval_id: Some(EvalId(8)), index, job_modify_index: index })
    }

    fn update_deployment(&self, id: DeploymentId, status: DeploymentStatus, promote: Vec<Text>) -> Result<DeploymentChange, ServerError> {
        let update = DeploymentUpdate { id, status, description: "".into(), promote, revert_to: None, is_unproven: false, progress: None };
        self.change_deployment(Command::UpdateDeployment { update, evaluation: None, at: Timestamp(1) })
    }

    fn change_deployment(&self, command: Command) -> Result<DeploymentChange, ServerError> {
        Ok(DeploymentChange { eval_id: Some(EvalId(9)), index: self.apply(command)?, reverted_to: None })
    }

    fn drain_node(&self, DrainNode { id: node, drain, .. }: DrainNode) -> Result<NodeChange, ServerError> {
        let at = Timestamp(1);
        let drain = drain.map(|drain| DrainStrategy {
            started_at: at,
            force_at: drain.deadline.map(|deadline| at + deadline),
            ignore_system_jobs: drain.ignore_system_jobs,
            meta: drain.meta,
        });
        let eligibility = Eligibility::Ineligible;
        self.change_node(Command::SetNodeDrain { node, drain, eligibility, evaluations: Vec::new(), at, event: None, record: None })
    }

    fn change_node(&self, command: Command) -> Result<NodeChange, ServerError> {
        Ok(NodeChange { eval_ids: Vec::new(), index: self.apply(command)? })
    }

    fn change_variable(&self, ChangeVariable { key, change }: ChangeVariable) -> Result<u64, ServerError> {
        let plain = |items: &Items| SealedItems { key: KeyId(1), bytes: serde_json::to_vec(items).unwrap() };
        let change = match change {
            VariableRequest::Write { items, check_index, lock } => VariableChange::Write { items: plain(&items), check_index, lock },
            VariableRequest::Delete { check_index } => VariableChange::Delete { check_index, lock: None },
            VariableRequest::Lock { id, ttl, delay, items } => {
                let (kept, empty) = ((!items.is_empty()).then(|| plain(&items)), plain(&Items::new()));
                VariableChange::Lock { id: id.unwrap_or(LockId(7)), ttl, delay, items: kept, empty }
            }
            VariableRequest::Renew(id) => VariableChange::Renew(id),
            VariableRequest::Release(id) => VariableChange::Release(id),
        };
        self.apply(Command::ChangeVariable { key, change: Box::new(change), at: Timestamp::now() })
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

    fn read_barrier(&self, _consistent: bool) -> PendingResult<'_, ()> {
        at_once(if self.has_leader() { Ok(()) } else { Err(ServerError::NoLeader) })
    }

    fn problems(&self, job: &Job) -> Vec<String> {
        let drivers = job.groups.iter().flat_map(|group| &group.tasks).map(|task| &task.driver);
        drivers.filter(|driver| driver.as_ref() == "docker").map(|_| "no driver docker".to_owned()).collect()
    }

    fn execute<'a>(&'a self, operation: Operation<'a>) -> PendingResult<'a, ()> {
        at_once(self.execute_now(operation))
    }

    fn plan_job(&self, job: Job) -> PendingResult<'_, DryRun> {
        let groups = job.groups.iter().map(|group| (group.name.clone(), ChangeCounts { place: group.count, ..Default::default() }));
        // Every existing allocation counts as evicted.
        let evicted = self.store.load().allocations().map(|row| row.id).collect();
        at_once(Ok(DryRun { groups: groups.collect(), evicted, ..DryRun::default() }))
    }

    fn explain_job(&self, _: JobKey) -> PendingResult<'_, Explanation> {
        at_once(Err(ServerError::NotFound("job not found".into())))
    }

    /// Nothing is encrypted here.
    fn variable_items(&self, _state: &State, variable: &Variable) -> Result<Items, ServerError> {
        Ok(serde_json::from_slice(&variable.items.bytes).unwrap())
    }
}
