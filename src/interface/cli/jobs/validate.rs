//! `job validate`: checks whether the cluster would accept a job file.

use anyhow::{anyhow, bail};
use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::jobs::jobspec_input::{self, JobspecArgs};
use crate::output::{note, print};
use pannier_client::ClientError;
use pannier_model::Job;

/// Returns the problems that the task drivers find in a job. The drivers are not a part of this crate.
pub type CheckDrivers = fn(&Job) -> Vec<String>;

/// Check a job file without submitting it
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job validate web.nomad.hcl
  pannier job validate -var-file prod.vars web.nomad.hcl")]
pub struct ValidateArgs {
    #[command(flatten)]
    jobspec: JobspecArgs,
    #[command(flatten)]
    connection: Connection,
}

impl ValidateArgs {
    pub async fn run(self, check_drivers: CheckDrivers) -> Outcome {
        let session = self.connection.open()?;
        let input = jobspec_input::read(&self.jobspec, session.client.namespace())?;
        let client = input.client(&session.client);
        let response = match client.validate_job(input.job.clone()).await {
            Ok(response) => response,
            Err(error @ ClientError::Connect { .. }) => {
                let problems = check_drivers(&input.model);
                if !problems.is_empty() {
                    return Err(invalid(&problems));
                }
                note(&format!("Validated only locally, not by the cluster: {error}"));
                note("The rules of its namespace and the cluster's limits were not checked.");
                print("Job validation successful")?;
                return Ok(Exit::Ok);
            }
            Err(error) => return Err(error.into()),
        };
        let warnings = input.unreported(&response.warnings);
        if !warnings.is_empty() {
            note(&format!("Warnings:\n{warnings}"));
        }
        if !response.validation_errors.is_empty() {
            return Err(invalid(&response.validation_errors));
        }
        if !response.error.is_empty() {
            bail!("the job is not valid: {}", response.error.trim_end());
        }
        print("Job validation successful")?;
        Ok(Exit::Ok)
    }
}

fn invalid(problems: &[String]) -> anyhow::Error {
    let listed: Vec<String> = problems.iter().map(|problem| format!("  * {problem}")).collect();
    anyhow!("the job is not valid:\n{}", listed.join("\n"))
}
