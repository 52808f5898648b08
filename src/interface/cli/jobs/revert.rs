//! `job revert`: register an earlier version of a job again.

use anyhow::Context as _;
use clap::Args;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::print;
use crate::{follow, resolve};
use pannier_client::Client;

/// Go back to an earlier version of a job
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job history web
  pannier job revert web 3
  pannier job revert web golden")]
pub struct RevertArgs {
    /// Id of the job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// Number or name of the version to go back to
    #[arg(value_name = "VERSION|TAG")]
    version: String,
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
        let version = match self.version.parse() {
            Ok(version) => version,
            Err(_) => tagged(&client, &id, &self.version).await?,
        };
        let response = client.revert_job(&id, version).await?;
        if self.detach || response.eval_id.is_empty() {
            print(&format!(
                "{}Evaluation ID: {}",
                nomad::choose(&format!("Job {id:?} reverted to version {version}\n"), ""),
                response.eval_id
            ))?;
            return Ok(Exit::Ok);
        }
        follow::evaluation(&Session { client, style: session.style }, &response.eval_id, self.verbose).await
    }
}

async fn tagged(client: &Client, job: &str, tag: &str) -> anyhow::Result<u64> {
    let versions = client.job_versions(job, false).await?.versions;
    let found = versions.iter().find(|version| version.version_tag.as_ref().is_some_and(|known| known.name == tag));
    found.map(|version| version.version).with_context(|| format!("no version of job {job:?} has the name {tag:?}"))
}
