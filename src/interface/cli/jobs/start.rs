//! `job start`: runs a stopped or finished job again, unchanged.

use anyhow::bail;
use clap::Args;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::print;
use crate::{follow, resolve};
use pannier_client::StopOptions;
use pannier_wire::types::job::JobRegisterRequest;

/// Start a stopped job, or run a finished batch job again
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job start web
  pannier job start -detach web")]
pub struct StartArgs {
    /// Id of the job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// Return as soon as the job is accepted, printing the evaluation's id
    #[arg(long)]
    detach: bool,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    connection: Connection,
}

impl StartArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
        let job = client.job(&id).await?;
        if !job.stop {
            let condition = client.job_summary(&id).await?.condition.unwrap_or_default();
            if !job.r#type.is_batch() || condition.finished_at == 0 {
                bail!("job {id:?} has not been stopped, and has not ended; `pannier job restart {id}` restarts its tasks");
            }
            // A batch job that has ended runs again only after it was stopped.
            client.stop_job(&id, &StopOptions::default()).await?;
        }
        // The source is submitted again, so that the new version keeps it. A job without a stored source is started anyway.
        let submission = client.job_submission(&id, job.version).await.ok();
        let response = client.register_job(&JobRegisterRequest { job: job.into_started(), submission, ..Default::default() }).await?;
        if response.eval_id.is_empty() {
            print(&format!("Job {id:?} started"))?;
            return Ok(Exit::Ok);
        }
        if self.detach {
            print(&format!(
                "{}\nEvaluation ID: {}",
                nomad::choose(&format!("Job {id:?} started"), "Job start successful"),
                response.eval_id
            ))?;
            return Ok(Exit::Ok);
        }
        follow::evaluation(&Session { client, style: session.style }, &response.eval_id, self.verbose).await
    }
}
