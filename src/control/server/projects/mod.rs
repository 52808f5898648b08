//! Compose projects. [`pannier_releases`] makes all decisions; this module reads their input from the state, and writes their results.

mod containers;
mod controller;
mod image_names;
mod records;
mod routes;
mod starts;
mod turns;
mod view;
mod write;

pub(crate) use self::controller::ReleaseController;
pub use self::routes::NodeRoutes;
pub(crate) use self::routes::{RouteProber, RouteProbes};
pub(crate) use self::turns::ReleaseQueues;
use crate::{Registered, Server, ServerError};
use pannier_model::{Job, JobKey, Text};
use pannier_releases::{Change, Refusal, StoredVariable, Submission, Writes};
use pannier_state::command::IndexFound;
use pannier_state::{Rejection, State};
use pannier_util::clock::Timestamp;

/// How often a change is planned while other changes come first.
const MAX_ATTEMPTS: usize = 8;

impl Server {
    /// Plans and writes a release. It checks no permissions, and takes submitted jobs as valid and complete.
    pub async fn release_project(&self, key: &JobKey, submission: Submission) -> Result<Vec<(Text, Registered)>, ServerError> {
        self.change_project(key, |state| self.plan_release(state, key, &submission)).await
    }

    /// Treats the release as failed. Does nothing unless it is the open one.
    pub async fn cancel_release(&self, key: &JobKey, number: u64) -> Result<(), ServerError> {
        let decide = |state: &State| {
            let is_latest = state.latest_release(key).is_some_and(|latest| latest.number == number);
            Ok(if is_latest { pannier_releases::cancel(&self.project(state, key), Timestamp::now()) } else { Writes::default() })
        };
        self.change_project(key, decide).await.map(drop)
    }

    /// Writes what `decide` returns, and asks it again after a race.
    pub(crate) async fn change_project(
        &self,
        key: &JobKey,
        decide: impl Fn(&State) -> Result<Writes, ServerError>,
    ) -> Result<Vec<(Text, Registered)>, ServerError> {
        let mut attempts = 1;
        loop {
            let writes = decide(&self.store().load())?;
            match Box::pin(self.write_project(key, writes)).await {
                Err(error) if is_race(&error) && attempts < MAX_ATTEMPTS => attempts += 1,
                result => return result,
            }
        }
    }

    pub(crate) fn plan_release(&self, state: &State, key: &JobKey, submission: &Submission) -> Result<Writes, ServerError> {
        if let Change::Image(job) = &submission.change {
            // It is a copy of one version, and would undo a later one.
            require_newest(state, job)?;
        }
        let mut deployed = self.project(state, key);
        for path in submission.variable_paths(&deployed) {
            if let Some(row) = state.variable(&key.namespace, &path) {
                let stored = StoredVariable { items: self.open_items(state, row)?, modify_index: row.modify_index };
                deployed.variables.insert(path, stored);
            }
        }
        let mut draft = pannier_releases::draft(&deployed, submission, Timestamp::now()).map_err(|own| refused(submission, &[own]))?;
        if matches!(submission.change, Change::Files(_)) {
            for job in draft.jobs_mut() {
                if let Some(current) = state.job(&job.key) {
                    job.keep_image_digests(current);
                }
            }
        }
        let plan = draft.finish();
        if plan.refusals.is_empty() { Ok(plan.writes) } else { Err(refused(submission, &plan.refusals)) }
    }
}

/// Fails if the job has got another version since this one.
pub(crate) fn require_newest(state: &State, version: &Job) -> Result<(), Rejection> {
    let expected = version.job_modify_index;
    match state.job(&version.key).ok_or(Rejection::JobNotFound)?.job_modify_index {
        found if found == expected => Ok(()),
        found => Err(Rejection::JobIndexConflict { expected, found: IndexFound::Other(found) }),
    }
}

/// Whether the latest release of the job's project decides what follows a failure of this version.
pub(crate) fn is_guarded_by_release(state: &State, version: &Job) -> bool {
    let latest = version.project_key().and_then(|key| state.latest_release(&key));
    let Some(release) = latest.filter(|release| release.policy.goes_back || version.is_project_at_sites()) else { return false };
    let history = state.job_versions(&version.key);
    let until_now = history.iter().filter(|other| other.version <= version.version);
    let mut continued = until_now.take_while(|other| !other.stop && other.differs_only_in_counts(version));
    continued.any(|other| release.has_version(&release.jobs, other) || release.has_version(release.last_jobs(), other))
}

/// See [`pannier_releases::is_cancelled_at_sites`].
pub(crate) fn is_release_cancelled(state: &State, version: &Job) -> bool {
    let Some(project) = version.project_key() else { return false };
    state.releases_of_project(&project).any(|release| pannier_releases::is_cancelled_at_sites(release, version))
}

fn is_race(error: &ServerError) -> bool {
    matches!(
        error,
        ServerError::Rejected(Rejection::JobIndexConflict { .. } | Rejection::VariableConflict | Rejection::ObjectConflict { .. })
    )
}

fn refused(submission: &Submission, refusals: &[Refusal]) -> ServerError {
    let describe = |refusal: &Refusal| match (refusal, &submission.change) {
        (Refusal::OtherVolume { .. }, Change::Rollback { .. }) => {
            format!("{refusal}; `pannier compose rollback --switch-volumes` allows that")
        }
        _ => refusal.to_string(),
    };
    ServerError::Invalid(refusals.iter().map(describe).collect())
}
