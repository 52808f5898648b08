//! `job retry`: repeat what has failed or was skipped.

use clap::Args;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::print;
use crate::wait::{AwaitedJob, WaitFlags};
use crate::{follow, resolve};

/// Run the instances and steps of a job again that have failed or were skipped
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job retry nightly
  pannier job retry -wait nightly")]
pub struct RetryArgs {
    /// Id of the job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// Stop the steps that still handle the failure, instead of refusing the retry
    #[arg(long)]
    force: bool,
    /// Return as soon as the request is accepted, printing the evaluation's id
    #[arg(long, conflicts_with = "wait")]
    detach: bool,
    #[command(flatten)]
    wait: WaitFlags,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    connection: Connection,
}

impl RetryArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
        let session = Session { client, style: session.style };
        let response = session.client.retry_job(&id, self.force).await?;
        if self.detach {
            print(&format!("Evaluation ID: {}", response.eval_id))?;
            return Ok(Exit::Ok);
        }
        if self.wait.is_set() && session.client.job(&id).await?.r#type.is_batch() {
            return self.wait.until_ended(&session, AwaitedJob { id: &id, index: response.job_modify_index }).await;
        }
        // This follows the deployment of a service job to its end.
        let followed = follow::evaluation(&session, &response.eval_id, self.verbose);
        let Some(deadline) = self.wait.deadline() else { return followed.await };
        tokio::time::timeout_at(deadline, followed).await.map_err(|_| anyhow::anyhow!("job {id:?} is not healthy in time"))?
    }
}
