//! What steps mean for the status and the condition of their job.

use crate::State;
use crate::condition::{JobCondition, JobProblem, ProblemKind};
use pannier_model::workflow::{Gate, StepState, StepStatus};
use pannier_model::{Allocation, Job, JobStatus, Text};

impl State {
    /// The status of each step, in the order of the job's groups. Empty for a job without steps, and for a template. The steps of a
    /// stopped job are as they were at its stop.
    pub fn steps(&self, job: &Job) -> Vec<StepStatus> {
        let Some(workflow) = self.workflows.by_job.get(&job.key) else { return Vec::new() };
        let statuses = job.groups.iter().zip(workflow.steps.values()).map(|(group, step)| {
            let live = workflow.live_of(self, &group.name).filter(|row| !row.is_server_terminal() && !row.is_stopped_in_place());
            let running =
                live.filter(|row| job.runs_to_end(group) || row.client_status == pannier_model::AllocClientStatus::Running).count();
            let (own, awaited) = (self.progress(job, group), self.awaited_progress(job, group));
            StepStatus::of(group, step, &own, &awaited, u32::try_from(running).unwrap_or(u32::MAX))
        });
        statuses.collect()
    }

    /// Whether the allocation has ended, and its step has started over or was retried since.
    pub fn is_superseded(&self, job: &Job, row: &Allocation) -> bool {
        let Some(workflow) = self.workflows.by_job.get(&job.key) else { return false };
        let group = workflow.graph.position(&row.group).and_then(|position| job.groups.get(position));
        group.is_some_and(|group| job.runs_to_end(group)) && workflow.step_of(&row.group).is_some_and(|step| step.has_superseded(row))
    }

    /// `None` if the job's steps do not decide its status.
    pub(crate) fn status_by_steps(&self, job: &Job) -> Option<JobStatus> {
        if self.is_queued(job) {
            return Some(JobStatus::Pending);
        }
        let workflow = self.workflows.by_job.get(&job.key).filter(|_| !job.stop)?;
        if workflow.live.iter().filter_map(|(_, id)| self.allocation(*id)).any(|row| !row.is_terminal()) {
            return Some(JobStatus::Running);
        }
        if !workflow.is_unfinished() {
            return job.job_type.is_batch().then_some(JobStatus::Dead);
        }
        // A job stays running between two steps.
        Some(if job.status == JobStatus::Running { JobStatus::Running } else { JobStatus::Pending })
    }

    /// Corrects the numbers of a condition that were counted from allocations, and adds the problems of steps. Returns whether a step is
    /// still to start or to end.
    pub(crate) fn add_steps(&self, job: &Job, condition: &mut JobCondition) -> bool {
        let problem =
            |kind, group: &Text, count, cause| JobProblem { kind, group: group.clone(), count, cause, example: None, next_try: None };
        if self.is_queued(job) {
            condition.problems.extend(job.groups.first().map(|group| {
                problem(ProblemKind::Starting, &group.name, group.count, "it waits for earlier runs to end (max_running)".to_owned())
            }));
            return true;
        }
        let Some(workflow) = self.workflows.by_job.get(&job.key) else { return false };
        let steps = self.steps(job);
        let is_batch = job.job_type.is_batch();
        let is_service = steps.iter().any(|step| !step.runs_to_end);
        let counted =
            || steps.iter().filter(|step| step.runs_to_end != is_service && (step.state != StepState::Skipped || step.is_failure));
        (condition.wanted, condition.complete) = (counted().map(|step| step.count).sum(), counted().map(|step| step.succeeded).sum());
        let has_own_problem =
            |condition: &JobCondition, step: &StepStatus| condition.problems.iter().any(|known| known.group == step.group);
        // Of a chain, only the first step that is skipped or waits is a problem.
        let follows = |step: &StepStatus, state| {
            let inner = step.depends_on.iter().filter(|status| !status.is_met && status.dependency.job.is_none());
            inner.filter_map(|status| workflow.graph.position(&status.dependency.group)).any(|position| steps[position].state == state)
        };
        for (step, stored) in steps.iter().zip(workflow.steps.values()) {
            let kind = match step.state {
                // The deployment and the instances say more.
                StepState::Failed if stored.gate == Gate::Open && (!step.runs_to_end || has_own_problem(condition, step)) => continue,
                StepState::Skipped | StepState::Waiting if follows(step, step.state) => continue,
                _ if step.is_failure => ProblemKind::Failed,
                StepState::Waiting if !is_batch || workflow.active.is_empty() => ProblemKind::Starting,
                _ => continue,
            };
            condition.problems.push(problem(kind, &step.group, step.count - step.succeeded, format!("it {}", step.reason)));
        }
        // Clients take a job as ended if it has only final failures, and nothing runs.
        let is_final = |known: &JobProblem| known.kind == ProblemKind::Failed && known.next_try.is_none();
        let has_only_failures = !condition.problems.is_empty() && condition.problems.iter().all(is_final);
        if let Some(step) =
            workflow.active.get_min().map(|position| &steps[*position]).filter(|_| has_only_failures && condition.running == 0)
        {
            let left = step.count - step.succeeded - step.failed;
            condition.problems.push(problem(ProblemKind::Starting, &step.group, left, "its next instance does not run yet".to_owned()));
        }
        let last_end = steps.iter().filter_map(|step| step.finished_at).max().filter(|_| is_batch);
        condition.finished_at = condition.finished_at.or(last_end).filter(|_| !workflow.is_unfinished());
        workflow.is_unfinished()
    }
}
