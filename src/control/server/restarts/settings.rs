//! The settings of a job are the variables whose change restarts its tasks. When they change, its failed instances get another try.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::controller::{Controller, OnError, RoundError, changed};
use crate::evaluate::failed_allocations;
use crate::{Server, evaluation_of};
use pannier_model::allocation::DesiredTransition;
use pannier_model::site;
use pannier_model::task::Template;
use pannier_model::{AllocId, Allocation, DeploymentStatus, EvalTrigger, Job};
use pannier_state::{Command, JobFeature, State, Table};
use pannier_util::clock::Timestamp;

/// An instance that has started before a correction may fail for this long after it.
const AFTERMATH: Duration = Duration::from_secs(30);

const INTERVAL: Duration = Duration::from_secs(2);

/// The templates whose change restarts their task.
pub fn templates(job: &Job) -> impl Iterator<Item = &Template> {
    let all = job.groups.iter().flat_map(|group| &group.tasks).flat_map(|task| &task.templates);
    all.filter(|template| !template.once && !matches!(&*template.change_mode, "noop" | "signal" | "script"))
}

/// The latest change of the job's settings. Only nodes render templates, so a variable counts if it belongs to the job, or if a template
/// may name it. A lock changes with each renewal, and does not count.
pub fn changed_at(state: &State, job: &Job) -> Option<Timestamp> {
    latest_change(state, job, |_| true)
}

/// Like [`changed_at`], without the variables of single sites.
pub fn shared_changed_at(state: &State, job: &Job) -> Option<Timestamp> {
    latest_change(state, job, |path| site::split_path(path).is_none())
}

fn latest_change(state: &State, job: &Job, counts: impl Fn(&str) -> bool) -> Option<Timestamp> {
    let own = format!("nomad/jobs/{}", job.key.id);
    let is_own = |path: &str| path == "nomad/jobs" || path.strip_prefix(&own).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let owner = job.owner();
    let is_read = |path: &str| match site::split_path(path) {
        Some((_, id)) => *id == *owner.id && templates(job).next().is_some(),
        None => templates(job).any(|template| is_own(path) || may_name(template, path)),
    };
    let variables = state.variables("").filter(|variable| variable.key.namespace == job.key.namespace && variable.lock.is_none());
    variables.filter(|variable| counts(&variable.key.path) && is_read(&variable.key.path)).map(|variable| variable.modify_time).max()
}

/// `key` and `secret` spell the first part of a path differently, and the last parts may be computed. The servers do not have the text of a
/// template that comes from a file.
fn may_name(template: &Template, path: &str) -> bool {
    if path.starts_with("nomad/jobs/") {
        return template.data.contains(path);
    }
    let mut parts = path.split('/').take(2);
    !template.source.is_empty() || parts.any(|part| template.data.contains(part)) || (path == "kv" && template.data.contains("key"))
}

/// The failed instances that have not tried the job's present settings.
pub fn retriable(state: &State, job: &Job, now: Timestamp) -> Vec<AllocId> {
    if job.stop || job.job_type.is_batch() || templates(job).next().is_none() {
        return Vec::new();
    }
    let is_lasting = |failed: &&Arc<Allocation>| job.group(&failed.group).is_some_and(|group| !group.run_once);
    let failed: Vec<_> =
        failed_allocations(state, job).filter(is_lasting).filter(|failed| !failed.desired_transition.force_reschedule).collect();
    if failed.is_empty() {
        return Vec::new();
    }
    let Some(changed_at) = changed_at(state, job).filter(|at| *at <= now) else { return Vec::new() };
    failed.into_iter().filter(|failed| failed.last_start() < changed_at).map(|failed| failed.id).collect()
}

/// The status of the job's deployment, if that is an automatic revert which no user has ended. Nobody would submit it again.
fn revert_status(state: &State, job: &Job) -> Option<DeploymentStatus> {
    if !pannier_scheduler::is_automatic_revert(job) {
        return None;
    }
    let deployment = state.latest_deployment(&job.key)?;
    (deployment.job == job.reference() && !deployment.is_failed_by_user()).then_some(deployment.status)
}

/// Whether the settings have changed since the job's latest deployment began. Its instances may have recovered by themselves since.
fn has_newer_settings(state: &State, job: &Job, now: Timestamp) -> bool {
    let Some(deployment) = state.latest_deployment(&job.key) else { return false };
    !job.stop && changed_at(state, job).is_some_and(|at| deployment.create_time < at && at <= now)
}

pub struct CorrectedSettings {
    variables: watch::Receiver<u64>,
    deployments: watch::Receiver<u64>,
    /// The controller stops polling at this time, until a variable changes.
    idle_from: Instant,
    /// An active revert has begun with older settings. It may still fail because of them, as late as at its deadline.
    awaits_revert: bool,
}

impl Controller for CorrectedSettings {
    const NAME: &'static str = "corrected-settings";
    const ON_ERROR: OnError = OnError::RetryAfter(INTERVAL);

    fn new(server: &Server) -> Self {
        Self {
            variables: server.store().watch_table(Table::Variables),
            deployments: server.store().watch_table(Table::Deployments),
            idle_from: Instant::now(),
            awaits_revert: false,
        }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        let state = server.store().load();
        let now = Timestamp::now();
        let retry = DesiredTransition { force_reschedule: true, ..DesiredTransition::default() };
        let mut transitions = Vec::new();
        let mut evaluations = Vec::new();
        self.awaits_revert = false;
        for job in state.jobs_with(JobFeature::NonBatchType) {
            let failed = retriable(&state, job, now);
            let revert = revert_status(&state, job);
            self.awaits_revert |= revert.is_some_and(DeploymentStatus::is_active) && has_newer_settings(&state, job, now);
            if revert == Some(DeploymentStatus::Failed) && (!failed.is_empty() || has_newer_settings(&state, job, now)) {
                let retried = server.redeploy(job, job.submitter.clone(), None).await;
                retried.map_err(|error| RoundError::new("a failed rollback cannot try its new settings yet", error))?;
            } else if !failed.is_empty() {
                transitions.extend(failed.into_iter().map(|allocation| (allocation, retry)));
                evaluations.push(evaluation_of(job, EvalTrigger::AllocReschedule, now));
            }
        }
        if transitions.is_empty() {
            return Ok(());
        }
        let proposed = server.propose(Command::SetDesiredTransitions { transitions, evaluations, at: now }).await;
        proposed.map(drop).map_err(|error| RoundError::new("failed instances cannot try their new settings yet", error))
    }

    async fn wait(&mut self, _: &Server) {
        if Instant::now() < self.idle_from {
            return tokio::time::sleep(INTERVAL).await;
        }
        tokio::select! {
            () = changed(&mut self.variables) => self.idle_from = Instant::now() + AFTERMATH,
            // A round reads all services, so the pause collects the changes of a busy cluster.
            () = changed(&mut self.deployments), if self.awaits_revert => tokio::time::sleep(INTERVAL).await,
        }
    }
}
