//! `job inspect`: prints a job as the cluster stores it.

use anyhow::anyhow;
use clap::Args;
use serde_json::json;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, print_json};
use crate::resolve;

/// Print a job as JSON, or the source it was submitted as
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job inspect web
  pannier job inspect -version 3 web
  pannier job inspect -hcl web > web.nomad.hcl")]
pub struct InspectArgs {
    /// Id of the job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// Show this version instead of the latest
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
    /// Print the source the job was submitted as
    #[arg(long)]
    hcl: bool,
    /// Accepted for compatibility: JSON is what is printed
    #[arg(long, hide = true)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl InspectArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
        let job = match self.version {
            None => client.job(&id).await?,
            Some(wanted) => {
                let versions = client.job_versions(&id, false).await?.versions;
                let found = versions.into_iter().find(|job| job.version == wanted);
                found.ok_or_else(|| anyhow!("job {id:?} has no version {wanted}"))?
            }
        };
        if self.hcl {
            let submission = client.job_submission(&id, job.version).await?;
            print(&submission.source)?;
        } else {
            print_json(&json!({ "Job": job }))?;
        }
        Ok(Exit::Ok)
    }
}
