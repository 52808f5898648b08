//! Jobs that launch other jobs: the children of periodic and parameterized jobs, and the record of their launches.

use super::Transaction;
use crate::command::{Child, Rejection};
use pannier_model::queue::Series;
use pannier_model::{Job, JobKey, Text};
use pannier_util::clock::Timestamp;

impl Transaction<'_> {
    /// Handles a scheduled launch at most once. An earlier leader may have handled it already. The check does not depend on the leaders'
    /// clocks.
    pub(super) fn launch_periodic(
        &mut self,
        parent: &JobKey,
        scheduled: Timestamp,
        child: Option<&Child>,
        at: Timestamp,
        rewinds: Option<Timestamp>,
    ) -> Result<(), Rejection> {
        let settled = self.state.launches.get(parent).copied().ok_or(Rejection::ParentGone)?;
        if scheduled <= settled && rewinds != Some(settled) {
            return Err(Rejection::AlreadyLaunched);
        }
        // If a user forced a launch in the same second, that launch counts.
        if let Some(child) = child.filter(|child| !self.state.jobs.contains_key(&child.job.key)) {
            self.register_child(child, at)?;
        }
        self.state.launches.insert(parent.clone(), scheduled);
        Ok(())
    }

    pub(super) fn start_child(
        &mut self,
        parent: &JobKey,
        idempotency_token: Option<&Text>,
        child: &Child,
        at: Timestamp,
    ) -> Result<(), Rejection> {
        if self.state.jobs.get(parent).is_none_or(|parent| parent.stop) {
            return Err(Rejection::ParentGone);
        }
        if idempotency_token.is_some_and(|token| self.state.dispatched_with(parent, token).is_some()) {
            return Ok(());
        }
        if self.state.jobs.contains_key(&child.job.key) {
            return Err(Rejection::ChildExists(child.job.key.id.clone()));
        }
        self.register_child(child, at)?;
        if let Some(token) = idempotency_token {
            self.state.dispatches.insert((parent.clone(), token.clone()), child.job.key.clone());
            self.state.dispatch_tokens.insert(child.job.key.clone(), (parent.clone(), token.clone()));
        }
        Ok(())
    }

    fn register_child(&mut self, child: &Child, at: Timestamp) -> Result<(), Rejection> {
        self.register_job(&child.job, None, None, at)?;
        self.enqueue(&child.job, self.index);
        self.put_evaluations([&child.evaluation]);
        Ok(())
    }

    /// Updates the record of launches for a newly registered specification.
    pub(super) fn track_family(&mut self, before: Option<&Job>, job: &Job) {
        if let Some(before) = before.filter(|before| before.parent_id != job.parent_id) {
            self.leave_parent(before);
        }
        if let Some(parent) = job.parent() {
            self.state.children.insert((parent, job.key.clone()));
        }
        // Parameterized jobs are included, although they are not launched themselves: the first release records them, and launches them.
        fn table(job: &Job) -> Option<&pannier_model::job::Periodic> {
            job.periodic.as_ref().filter(|_| !job.stop)
        }
        match table(job) {
            None => _ = self.state.launches.remove(&job.key),
            // An unchanged schedule keeps its record, so that a launch that is due just now is not lost.
            Some(periodic) if before.and_then(table) == Some(periodic) && self.state.launches.contains_key(&job.key) => {}
            Some(_) => _ = self.state.launches.insert(job.key.clone(), job.submit_time),
        }
    }

    /// Removes the record of a removed job's launches.
    pub(super) fn forget_family(&mut self, job: &Job) {
        self.leave_parent(job);
        self.state.runs.parents.remove(&job.key);
        if job.is_template() {
            self.state.workflows.turns.set_last_start(&Series::Parent(job.key.clone()), None);
        }
        self.state.launches.remove(&job.key);
        if let Some(dispatch) = self.state.dispatch_tokens.remove(&job.key) {
            self.state.dispatches.remove(&dispatch);
        }
    }

    fn leave_parent(&mut self, job: &Job) {
        if let Some(parent) = job.parent() {
            self.state.children.remove(&(parent, job.key.clone()));
        }
    }
}
