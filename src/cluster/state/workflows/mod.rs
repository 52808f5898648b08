//! The steps of jobs, and the runs that wait for `max_running` of their parent. `apply` keeps them up to date.
//!
//! The indexes here make the cost of a change independent of the work that a job has finished.

mod progress;
mod queue;
mod ranked_set;
mod restores;
mod status;
mod turns;

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::State;
use pannier_model::workflow::{Condition, Dependency, Gate, Step, StepGraph, StepWork, Variables};
use pannier_model::{AllocId, Allocation, EvalId, Job, JobKey, JobRef, Text};
use pannier_util::clock::Timestamp;

use self::queue::RunQueue;
pub(crate) use self::ranked_set::RankedSet;
use self::turns::Turns;

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Workflows {
    /// The jobs with steps. Templates are not among them.
    pub by_job: OrdMap<JobKey, Workflow>,
    /// A job, and a job that depends on it and is not stopped. Derived.
    pub awaited: OrdSet<(JobKey, JobKey)>,
    /// By parent. No queue is empty.
    pub queues: OrdMap<JobKey, RunQueue>,
    /// The blocked evaluations of batch jobs. Derived.
    pub turns: Turns,
    /// Those of them that no node could hold. Derived.
    pub unplaceable: OrdSet<(JobKey, EvalId)>,
}

/// The steps of one job, by the position of their group. Only `steps` is stored.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Workflow {
    pub steps: OrdMap<usize, Arc<Step>>,
    pub graph: Arc<StepGraph>,
    /// The allocations that have not ended, by group.
    pub live: OrdSet<(Text, AllocId)>,
    /// The steps without an outcome, whose gate is not open yet.
    pub waiting: OrdSet<usize>,
    /// The steps without an outcome whose gate is open, if they run to their end.
    pub active: OrdSet<usize>,
    pub deadlines: OrdSet<(Timestamp, usize)>,
}

impl Workflows {
    pub fn is_empty(&self) -> bool {
        self.by_job.is_empty() && self.queues.is_empty()
    }

    /// To be called when a specification was registered or removed.
    pub fn index_job(&mut self, before: Option<&Job>, after: Option<&Job>) {
        if let Some(job) = before {
            job.awaited_jobs().for_each(|awaited| _ = self.awaited.remove(&(awaited, job.key.clone())));
        }
        if let Some(job) = after.filter(|job| !job.stop) {
            self.awaited.extend(job.awaited_jobs().map(|awaited| (awaited, job.key.clone())));
        }
    }

    /// The jobs that depend on this one.
    pub fn dependents(&self, key: &JobKey) -> impl Iterator<Item = &JobKey> {
        let first = JobKey { namespace: key.namespace.clone(), id: Text::default() };
        self.awaited.range((key.clone(), first)..).take_while(move |(awaited, _)| awaited == key).map(|(_, dependent)| dependent)
    }
}

impl Workflow {
    /// `steps` are in the order of the job's groups.
    pub fn new(state: &State, job: &Job, graph: StepGraph, steps: Vec<Arc<Step>>) -> Self {
        let live = state.allocations_of_job(&job.key).filter(|row| row.occupies()).map(|row| (row.group.clone(), row.id)).collect();
        let mut workflow = Self { graph: Arc::new(graph), live, ..Self::default() };
        steps.into_iter().enumerate().for_each(|(position, step)| workflow.put(job, position, step));
        workflow
    }

    pub fn put(&mut self, job: &Job, position: usize, step: Arc<Step>) {
        let Some(group) = job.groups.get(position) else { return };
        let is_over = step.outcome(job, group).is_some();
        let mark = |set: &mut OrdSet<usize>, is_in: bool| _ = if is_in { set.insert(position) } else { set.remove(&position) };
        mark(&mut self.waiting, !is_over && step.gate == Gate::Waiting);
        mark(&mut self.active, !is_over && step.gate == Gate::Open && job.runs_to_end(group));
        if let Some(deadline) = self.steps.get(&position).and_then(|before| before.deadline) {
            self.deadlines.remove(&(deadline, position));
        }
        self.deadlines.extend(step.deadline.filter(|_| !is_over).map(|deadline| (deadline, position)));
        self.steps.insert(position, step);
    }

    pub fn step_of(&self, group: &str) -> Option<&Arc<Step>> {
        self.steps.get(&self.graph.position(group)?)
    }

    /// The steps that have started because a step has failed or was skipped after a failure, and the steps after them.
    pub fn failure_handlers(&self, job: &Job) -> BTreeSet<usize> {
        let has_failed = |step: &Step| step.failed.count() > 0 || !matches!(step.gate, Gate::Waiting | Gate::Open | Gate::NotNeeded(_));
        let handles = |dependency: &Dependency| {
            dependency.job.is_none()
                && matches!(dependency.condition, Some(Condition::Failed | Condition::Ended))
                && self.step_of(&dependency.group).is_some_and(|step| has_failed(step))
        };
        let mut waiting: Vec<usize> = (0..job.groups.len()).filter(|at| job.groups[*at].depends_on.iter().any(handles)).collect();
        let mut handlers = BTreeSet::new();
        while let Some(position) = waiting.pop() {
            if self.steps.get(&position).is_some_and(|step| step.gate != Gate::Waiting) && handlers.insert(position) {
                waiting.extend(self.graph.dependents(position));
            }
        }
        handlers
    }

    pub fn is_unfinished(&self) -> bool {
        !self.waiting.is_empty() || !self.active.is_empty()
    }

    pub fn live_of<'a>(&'a self, state: &'a State, group: &Text) -> impl Iterator<Item = &'a Arc<Allocation>> + use<'a> {
        let ids = self.live.range((group.clone(), AllocId(0))..=(group.clone(), AllocId(u128::MAX)));
        ids.filter_map(|(_, id)| state.allocation(*id))
    }
}

impl State {
    /// The step of a group, in the job's newest version.
    pub fn step(&self, job: &JobKey, group: &str) -> Option<&Arc<Step>> {
        self.workflows.by_job.get(job)?.step_of(group)
    }

    /// The variables for a new instance. An instance of an older version gets those of the instances that it joins.
    pub(crate) fn inputs_of(&self, job: &JobRef, group: &str) -> Option<Variables> {
        let step = self.step(&job.key, group)?;
        if self.jobs.get(&job.key).is_some_and(|newest| newest.job_modify_index == job.modify_index) {
            return Some(step.inputs.clone());
        }
        self.allocations_of_job(&job.key).find(|row| row.job == *job && *row.group == *group)?.inputs.clone()
    }

    /// Whether the job has steps. This is faster than [`Job::has_steps`].
    pub fn has_steps(&self, job: &JobKey) -> bool {
        self.workflows.by_job.contains_key(job)
    }

    /// The first step that handles a failure and has not ended. A retry would stop it.
    pub fn unfinished_handler<'a>(&self, job: &'a Job) -> Option<&'a Text> {
        let workflow = self.workflows.by_job.get(&job.key)?;
        let position = workflow.failure_handlers(job).into_iter().find(|position| workflow.active.contains(position))?;
        job.groups.get(position).map(|group| &group.name)
    }

    /// Whether a job that is not stopped depends on this one.
    pub fn is_awaited(&self, job: &JobKey) -> bool {
        !self.workflows.awaited.is_empty() && self.workflows.dependents(job).next().is_some()
    }

    /// `None` for a job that has no steps and is not queued.
    pub fn step_work(&self, job: &Job) -> Option<StepWork> {
        if self.is_queued(job) {
            return Some(StepWork::default());
        }
        let workflow = self.workflows.by_job.get(&job.key)?;
        if !job.job_type.is_batch() {
            let steps = workflow.steps.iter().map(|(position, step)| (*position, Arc::clone(step))).collect();
            return Some(StepWork { steps, allocations: self.allocations_of_job(&job.key).cloned().collect() });
        }
        let with_instances = workflow.live.iter().filter_map(|(group, _)| workflow.graph.position(group));
        let positions: BTreeSet<usize> = workflow.active.iter().copied().chain(with_instances).collect();
        let step_at = |position: usize| Some((position, Arc::clone(workflow.steps.get(&position)?)));
        let steps: Vec<_> = positions.into_iter().filter_map(step_at).collect();
        let ids = workflow.live.iter().map(|(_, id)| id).chain(steps.iter().flat_map(|(_, step)| &step.retrying));
        let allocations = ids.filter_map(|id| self.allocation(*id)).cloned().collect();
        Some(StepWork { steps, allocations })
    }

    /// Computes the indexes after a snapshot has filled in the stored parts.
    pub(crate) fn index_workflows(&mut self) {
        for evaluation in self.open_evaluations().cloned().collect::<Vec<_>>() {
            self.index_waiting_run(None, &evaluation);
        }
        for (key, stored) in std::mem::take(&mut self.workflows.by_job) {
            let Some(job) = self.jobs.get(&key) else { continue };
            let workflow = Workflow::new(self, job, StepGraph::of(job), stored.steps.values().cloned().collect());
            self.workflows.by_job.insert(key, workflow);
        }
    }
}
