//! `job revert`: register an earlier version of a job again.

use anyhow::Context as _;
use clap::Args;

use crate::compose::history;
use crate::compose::release::Release;
use crate::compose::target::unless_denied;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::{note, print};
use crate::style::printable;
use crate::{follow, resolve};
use pannier_client::Client;
use pannier_wire::types::job::JobRevertRequest;
use pannier_wire::types::project::{ProjectStatus, ReleaseRequest};
use pannier_wire::types::status::ReleaseCause;

/// Roll back to an earlier version of a job
///
/// The version gets the image digests that it ran, and the variables that `compose up` stored for it. Values that an operator has set
/// stay, and so does data. Migrations do not run again. A Compose project is rolled back as a whole.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job history web
  pannier job revert web
  pannier job revert web 3
  pannier job revert -rerun web golden")]
pub struct RevertArgs {
    /// Id of the job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// Number or name of the version to roll back to [default: the previous stable version]
    #[arg(value_name = "VERSION|TAG")]
    version: Option<String>,
    /// Run the `run_once` groups of that version, such as migrations, again
    #[arg(long)]
    rerun: bool,
    /// Return as soon as the request is accepted, printing the evaluation's id
    #[arg(long)]
    detach: bool,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    connection: Connection,
}

impl RevertArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
        let session = Session { client: client.clone(), style: session.style };
        let project = unless_denied(history::status(&client, &id).await)?;
        if let Some(project) = project.as_ref().filter(|_| self.version.is_none())
            && Box::pin(has_only_changed_other_jobs(&client, project)).await?
        {
            return Box::pin(history::roll_back(&session, &id, history::rollback_request(None, self.rerun), !self.detach, false)).await;
        }
        let (version, enforce_prior_version) = match &self.version {
            Some(text) => match text.parse() {
                Ok(version) => (version, None),
                Err(_) => (tagged(&client, &id, text).await?, None),
            },
            None => previous_stable(&client, &id).await?,
        };
        if Some(version) == enforce_prior_version {
            print(&format!(
                "Job {id:?} has already been rolled back to its last stable version. To go further, name one of `pannier job history`."
            ))?;
            return Ok(Exit::Ok);
        }
        let request = JobRevertRequest { job_id: id.clone(), job_version: version, enforce_prior_version, rerun: self.rerun };
        let response = crate::compose::in_turn(|| client.revert_job(&request)).await?;
        if !response.warnings.is_empty() {
            note(&format!("Warnings:\n{}", response.warnings.trim_end()));
        }
        if !nomad::is_active() {
            // The revert has succeeded even if this token may not read the versions.
            let releases = client.job_versions(&id, false).await.map(|found| found.releases).unwrap_or_default();
            let number = releases.iter().find(|release| release.version == version).and_then(|release| release.project_release);
            let target = number.map_or_else(|| format!("version {version}"), |number| format!("release {number} (job version {version})"));
            note(&format!("Rolling back to {target}. Data, and values that an operator has set, stay as they are."));
            let own = releases.iter().filter(|release| release.job_modify_index == response.index);
            own.flat_map(|release| &release.notes).for_each(|text| note(&printable(text)));
        }
        if let Some(before) = project.filter(|_| !self.detach)
            && let Some(mut release) = Box::pin(new_rollback(&client, &before)).await?
        {
            if !response.eval_id.is_empty() {
                return Box::pin(release.follow_evaluation(&session, &response.eval_id, self.verbose)).await?.print();
            }
            Box::pin(release.verdict(&session)).await?;
        }
        if self.detach || response.eval_id.is_empty() {
            print(&format!(
                "{}Evaluation ID: {}",
                nomad::choose(&format!("Job {id:?} reverted to version {version}\n"), ""),
                response.eval_id
            ))?;
            return Ok(Exit::Ok);
        }
        follow::evaluation(&session, &response.eval_id, self.verbose).await
    }
}

/// Whether the previous release of a project only differs in services that the main job does not have, such as schedules.
async fn has_only_changed_other_jobs(client: &Client, project: &ProjectStatus) -> anyhow::Result<bool> {
    if project.previous_release.is_none() || !project.jobs.contains(&project.name) {
        return Ok(false);
    }
    let request = ReleaseRequest { dry_run: true, ..history::rollback_request(None, false) };
    let changes = unless_denied(client.submit_release(&project.name, &request).await)?.plan.changes;
    let mut own = project.services.iter().filter(|service| service.job_id == project.name);
    Ok(!changes.is_empty() && own.all(|service| changes.iter().all(|change| change.service != service.name)))
}

/// The release that a revert has added to a project.
async fn new_rollback(client: &Client, before: &ProjectStatus) -> anyhow::Result<Option<Release>> {
    let known = before.latest_release.as_ref().map(|release| release.submit_time);
    let latest = crate::wait::retry(|| client.project(&before.name)).await?.latest_release;
    Ok(latest.filter(|release| release.cause == ReleaseCause::Rollback && Some(release.submit_time) != known).map(Release::existing))
}

/// Also returns the current version.
async fn previous_stable(client: &Client, job: &str) -> anyhow::Result<(u64, Option<u64>)> {
    let found = client.job_versions(job, false).await?;
    let missing = || format!("no earlier stable version of job {job:?} is known; name one of those that `pannier job history {job}` lists");
    Ok((found.revert_version.with_context(missing)?, found.versions.first().map(|current| current.version)))
}

async fn tagged(client: &Client, job: &str, tag: &str) -> anyhow::Result<u64> {
    let versions = client.job_versions(job, false).await?.versions;
    let found = versions.iter().find(|version| version.version_tag.as_ref().is_some_and(|known| known.name == tag));
    found.map(|version| version.version).with_context(|| format!("no version of job {job:?} has the name {tag:?}"))
}
