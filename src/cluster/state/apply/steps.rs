//! Brings steps up to date with the changes of a command: records results, checks conditions, and asks for evaluations.
//!
//! All of this happens in the entry that reports an instance's end, so the next step needs only one plan to start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Change, Transaction};
use crate::workflows::Workflow;
use pannier_model::workflow::{Gate, Step, Variables, outputs};
use pannier_model::{AllocClientStatus, Allocation, EvalId, EvalStatus, EvalTrigger, Evaluation, Job, JobKey};
use pannier_util::clock::Timestamp;

/// Separates the ids of these evaluations from other ids.
const EVALUATION_STREAM: u128 = 0x7374_6570 << 64;

/// What has to be done for one job.
#[derive(Default)]
pub(super) struct Due {
    /// The steps whose conditions may have changed.
    pub steps: BTreeSet<usize>,
    pub needs_evaluation: bool,
}

pub(super) type DueJobs = BTreeMap<JobKey, Due>;

impl Transaction<'_> {
    /// Writes the statuses of jobs, and all that follows for steps and queued runs. The end of one job can start or skip another.
    /// The first `seen` changes are settled already.
    pub(super) fn settle_workflows(&mut self, mut seen: usize) {
        let mut now = Timestamp::default();
        while !self.state.workflows.is_empty() && seen < self.changes.len() {
            let changes = self.changes[seen..].to_vec();
            seen = self.changes.len();
            now = changes.iter().filter_map(time_of).fold(now, Timestamp::max);
            let mut due = DueJobs::new();
            for change in &changes {
                self.note_for_steps(change, &mut due, now);
            }
            while let Some((key, work)) = due.pop_first() {
                self.advance(&key, work, &mut due, now);
            }
            self.settle_job_statuses();
        }
        self.settle_job_statuses();
    }

    fn note_for_steps(&mut self, change: &Change, due: &mut DueJobs, now: Timestamp) {
        let key = match change {
            Change::Job { key, before, after, .. } => {
                self.settle_queues(before.as_deref(), after.as_deref(), due);
                self.check_all(key, due);
                key
            }
            Change::Allocation { before, after: Some(after), .. } => {
                self.note_allocation(before.as_deref(), after, due, now);
                &after.job.key
            }
            Change::Deployment { before, after: Some(after) } if before.as_ref().is_none_or(|before| before.status != after.status) => {
                self.check_all(&after.job.key, due);
                // A deployment that begins after a step was skipped has to fail.
                let workflow = self.state.workflows.by_job.get(&after.job.key).filter(|_| before.is_none());
                if workflow.is_some_and(|workflow| workflow.steps.values().any(|step| step.can_retry())) {
                    due.entry(after.job.key.clone()).or_default().needs_evaluation = true;
                }
                &after.job.key
            }
            Change::Evaluation { after: Some(after), .. } if after.is_terminal() => {
                if let Some(workflow) = self.state.workflows.by_job.get(&after.job) {
                    let overdue = workflow.deadlines.iter().take_while(|(deadline, _)| *deadline <= now).map(|(_, position)| *position);
                    due.entry(after.job.clone()).or_default().steps.extend(overdue);
                }
                &after.job
            }
            _ => return,
        };
        self.check_dependents(key, due);
    }

    pub(super) fn check_all(&self, key: &JobKey, due: &mut DueJobs) {
        if let Some(workflow) = self.state.workflows.by_job.get(key) {
            due.entry(key.clone()).or_default().steps.extend(&workflow.waiting);
        }
    }

    /// Makes the steps of other jobs due that may wait for this job.
    fn check_dependents(&self, key: &JobKey, due: &mut DueJobs) {
        let workflows = &self.state.workflows;
        if workflows.awaited.is_empty() {
            return;
        }
        for dependent in workflows.dependents(key) {
            if let Some(workflow) = workflows.by_job.get(dependent).filter(|workflow| !workflow.waiting.is_empty()) {
                due.entry(dependent.clone()).or_default().steps.extend(workflow.graph.external());
            }
        }
    }

    fn note_allocation(&mut self, before: Option<&Allocation>, after: &Allocation, due: &mut DueJobs, now: Timestamp) {
        let key = &after.job.key;
        // A lookup for writing would copy a part of the map.
        let Some(job) = self.state.jobs.get(key).filter(|_| self.state.has_steps(key)).cloned() else { return };
        let Some(workflow) = self.state.workflows.by_job.get_mut(key) else { return };
        let was_live = before.is_some_and(Allocation::occupies);
        let entry = (after.group.clone(), after.id);
        _ = if after.occupies() { workflow.live.insert(entry) } else { workflow.live.remove(&entry) };
        let Some((position, stored)) = workflow.graph.position(&after.group).and_then(|at| Some((at, workflow.steps.get(&at)?))) else {
            return;
        };
        let (group, mut step) = (&job.groups[position], Step::clone(stored));
        let due = due.entry(key.clone()).or_default();
        due.steps.extend(workflow.graph.dependents(position));
        let has_run = after.client_status == AllocClientStatus::Running || after.task_states.values().any(|task| task.started_at.is_some());
        if has_run && step.gate == Gate::Open && (after.create_index >= step.since || after.job.modify_index >= step.since) {
            step.started_at.get_or_insert(now);
        }
        if job.runs_to_end(group) {
            step.record(group, after, was_live);
            let is_over = step.outcome(&job, group).is_some();
            step.finished_at = step.finished_at.or(Some(now)).filter(|_| is_over);
            // Another instance may have waited for this one's end, and so may a deployment.
            let frees_place = !is_over && (group.max_running.is_some() || !step.ended.contains(after.index));
            due.needs_evaluation |= was_live && !after.occupies() && (frees_place || group.run_once);
        }
        if step != **stored {
            workflow.put(&job, position, Arc::new(step));
            self.touch_job(key);
        }
    }

    /// Keeps the outputs of an allocation that has just succeeded, or failed in its last attempt.
    pub(super) fn keep_outputs(&mut self, row: &Allocation, variables: &Variables) {
        let Some((job, workflow)) = self.state.jobs.get(&row.job.key).zip(self.state.workflows.by_job.get_mut(&row.job.key)) else {
            return;
        };
        let Some(position) = workflow.graph.position(&row.group) else { return };
        let group = &job.groups[position];
        let Some(step) = workflow.steps.get_mut(&position).filter(|step| step.awaits(group, row)) else { return };
        if row.ran_successfully() {
            outputs::merge(&mut Arc::make_mut(step).outputs, variables);
        } else if job.informs_handlers
            && row.history.next.is_none()
            && !row.has_attempts_left(&group.reschedule)
            && !outputs::is_too_large(&step.outputs)
        {
            // The values of instances that have succeeded win.
            let mut merged = variables.clone();
            outputs::merge(&mut merged, &step.outputs);
            Arc::make_mut(step).outputs = merged;
        }
    }

    /// Checks the conditions of the due steps, and of those that depend on them in turn.
    fn advance(&mut self, key: &JobKey, mut work: Due, due: &mut DueJobs, now: Timestamp) {
        let Some(job) = self.state.jobs.get(key).filter(|job| !job.stop && !self.state.is_queued(job)).cloned() else { return };
        while let Some(position) = work.steps.pop_first() {
            let Some(workflow) = self.state.workflows.by_job.get(key).filter(|workflow| workflow.waiting.contains(&position)) else {
                continue;
            };
            let (group, mut step) = (&job.groups[position], Step::clone(&workflow.steps[&position]));
            step.check_conditions(group, &self.state.awaited_progress(&job, group), now);
            if step.gate == Gate::Open {
                step.inputs = inputs(workflow, &job, position);
            }
            if outputs::is_too_large(&step.inputs) {
                (step.gate, step.inputs) = (Gate::TooManyInputs, Variables::default());
            }
            if step.gate != Gate::Waiting {
                step.finished_at = step.outcome(&job, group).map(|_| step.finished_at.unwrap_or(now));
                work.steps.extend(workflow.graph.dependents(position));
                work.needs_evaluation = true;
                self.check_dependents(key, due);
                self.touch_job(key);
            }
            if let Some(workflow) = self.state.workflows.by_job.get_mut(key) {
                workflow.put(&job, position, Arc::new(step));
            }
        }
        let deadline = self.state.workflows.by_job.get(key).and_then(|workflow| workflow.deadlines.get_min()).map(|(at, _)| *at);
        self.set_timer(&job, deadline, now);
        if work.needs_evaluation {
            self.evaluate_steps(&job, now);
        }
    }

    /// One evaluation serves all steps of a job, again and again: their number must not grow with the job's work.
    fn evaluate_steps(&mut self, job: &Job, now: Timestamp) {
        let is_new =
            |row: &Arc<Evaluation>| row.modify_index == self.index && row.status == EvalStatus::Pending && row.wait_until.is_none();
        if !self.state.evaluations_of_job(&job.key).any(is_new) {
            self.put_evaluations([&evaluation(job, 0, now)]);
        }
    }

    /// Keeps one evaluation pending for the next timeout. Its completion tells `apply` that the time has come.
    pub(super) fn set_timer(&mut self, job: &Job, deadline: Option<Timestamp>, now: Timestamp) {
        let timer = evaluation(job, 1, now);
        if self.state.evaluation(timer.id).filter(|row| !row.is_terminal()).and_then(|row| row.wait_until) != deadline {
            let status = if deadline.is_some() { EvalStatus::Pending } else { EvalStatus::Canceled };
            let status_description = "waits for the timeout of a `depends_on` block".into();
            self.put_evaluations([&Evaluation { status, status_description, wait_until: deadline, ..timer }]);
        }
    }

    /// The stored row, if a plan ends an evaluation of steps that was asked for again after the plan was decided.
    pub(super) fn asked_again(&self, ended: &Evaluation) -> Option<Arc<Evaluation>> {
        let stored = (ended.trigger == EvalTrigger::Step).then(|| self.state.evaluation(ended.id))??;
        (stored.modify_index > ended.snapshot_index).then(|| Arc::clone(stored))
    }
}

fn evaluation(job: &Job, ordinal: u64, now: Timestamp) -> Evaluation {
    // The runs of a batch share their `create_index`.
    let position = job.batch_item().map_or(0, |item| u64::from(item.position));
    let id = EvalId::derive(EVALUATION_STREAM ^ u128::from(job.create_index), (position << 32) | ordinal);
    Evaluation::pending(id, job.key.clone(), job.job_type, job.priority, EvalTrigger::Step, now)
}

/// The outputs of all steps of the same job before this one. Those of a later block, and of a later step, win.
fn inputs(workflow: &Workflow, job: &Job, position: usize) -> Variables {
    let mut inputs = Variables::default();
    let steps = steps_before(workflow, job, position);
    let started = steps.iter().filter(|step| step.gate == Gate::Open || !job.informs_handlers);
    for variables in started.map(|step| &step.inputs).chain(steps.iter().map(|step| &step.outputs)) {
        outputs::merge(&mut inputs, variables);
    }
    inputs
}

/// The steps that this one depends on. A step that has not started has no inputs to pass on, so the steps before it come first.
fn steps_before<'a>(workflow: &'a Workflow, job: &Job, position: usize) -> Vec<&'a Step> {
    let awaited = |position: usize| -> Vec<(usize, bool)> {
        let inner = job.groups[position].depends_on.iter().filter(|dependency| dependency.job.is_none());
        inner.filter_map(|dependency| Some((workflow.graph.position(&dependency.group)?, false))).rev().collect()
    };
    let (mut waiting, mut entered, mut steps) = (awaited(position), BTreeSet::new(), Vec::new());
    while let Some((next, is_entered)) = waiting.pop() {
        let Some(step) = workflow.steps.get(&next) else { continue };
        if step.gate == Gate::Open || is_entered || !job.informs_handlers {
            steps.push(&**step);
        } else if entered.insert(next) {
            waiting.push((next, true));
            waiting.extend(awaited(next));
        }
    }
    steps
}

/// `apply` has no clock, so the time of a command is that of the rows that it has written.
pub(super) fn time_of(change: &Change) -> Option<Timestamp> {
    match change {
        Change::Job { after, .. } => after.as_ref().map(|job| job.submit_time),
        Change::Allocation { after, .. } => after.as_ref().map(|row| row.modify_time),
        Change::Evaluation { after, .. } => after.as_ref().map(|row| row.modify_time),
        Change::Deployment { after, .. } => after.as_ref().map(|row| row.modify_time),
        _ => None,
    }
}
