//! `job inspect`: prints a job as the cluster stores it.

use anyhow::anyhow;
use clap::Args;
use serde_json::json;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::{note, print_json};
use crate::output::{note_verbatim, print_verbatim};
use crate::resolve;
use pannier_util::shell;
use pannier_wire::types::job::JobSubmission;

/// Print a job as JSON, or the source it was submitted as
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job inspect web
  pannier job inspect -version 3 web
  pannier job inspect -hcl web > web.nomad.hcl")]
pub struct InspectArgs {
    /// Id of the job, or the beginning of it; without it, -json lists all jobs
    #[arg(value_name = "JOB", required_unless_present = "json")]
    job: Option<String>,
    /// Show this version instead of the latest
    #[arg(long, value_name = "NUMBER", requires = "job")]
    version: Option<u64>,
    /// Print the source the job was submitted as
    #[arg(long, requires = "job")]
    hcl: bool,
    /// With -hcl, also print the variables it was submitted with, to standard error
    #[arg(long, requires = "hcl")]
    with_vars: bool,
    /// Accepted for compatibility: JSON is what is printed
    #[arg(long, hide = true)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl InspectArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let Some(prefix) = &self.job else {
            print_json(&session.client.list_jobs("").await?)?;
            return Ok(Exit::Ok);
        };
        let resolve::JobTarget { client, id } = resolve::job(&session, prefix).await?;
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
            print_verbatim(&submission.source)?;
            if self.with_vars {
                note_variables(&submission);
            }
            return Ok(Exit::Ok);
        }
        let mut job = json!(job);
        pannier_jobspec::meta_notation::add(&mut job);
        if self.json && nomad::is_active() {
            print_json(&job)?;
        } else {
            print_json(&json!({ "Job": job }))?;
        }
        Ok(Exit::Ok)
    }
}

fn note_variables(submission: &JobSubmission) {
    if submission.variable_flags.is_empty() && submission.variables.is_empty() {
        note("The job was submitted without variables");
    }
    for (name, value) in &submission.variable_flags {
        note_verbatim(&format!("-var {}", shell::quoted(&format!("{name}={value}"))));
    }
    if !submission.variables.is_empty() {
        note_verbatim(&format!("-var-file with:\n{}", submission.variables.trim_end()));
    }
}
