//! `job stop`: stop jobs and follow the resulting evaluations.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{is_closed_pipe, note, print};
use crate::progress::short;
use crate::resolve::JobTarget;
use crate::{follow, resolve};
use pannier_api::client::{Client, ClientError, StopOptions};
use pannier_util::go_duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Stop one job or several
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job stop web
  pannier job stop -wait -timeout 2m web
  pannier job stop -purge -detach web api")]
pub struct StopArgs {
    /// Ids of the jobs, or the beginnings of them
    #[arg(value_name = "JOB", required = true)]
    jobs: Vec<String>,
    /// Delete the job at once instead of keeping it as dead
    #[arg(long)]
    purge: bool,
    /// Stop a multi-region job in all of its regions
    #[arg(long)]
    global: bool,
    /// Stop tasks at once, without their shutdown delay
    #[arg(long)]
    no_shutdown_delay: bool,
    /// Return as soon as the request is accepted, printing the evaluation's id
    #[arg(long)]
    detach: bool,
    /// Return only when all tasks have ended
    #[arg(long, conflicts_with = "detach")]
    wait: bool,
    /// Stop waiting after this time, with an error
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = go_duration::parse)]
    timeout: Option<Duration>,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    /// Do not ask for confirmation when only the beginning of the id is given
    #[arg(long)]
    yes: bool,
    /// Priority of the evaluation; the job's own by default
    #[arg(long, value_name = "PRIORITY")]
    eval_priority: Option<i64>,
    #[command(flatten)]
    connection: Connection,
}

impl StopArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let options = StopOptions {
            purge: self.purge,
            global: self.global,
            no_shutdown_delay: self.no_shutdown_delay,
            eval_priority: self.eval_priority,
        };
        // All jobs are resolved before the first is stopped, so that a misspelt name stops nothing.
        let mut targets = Vec::new();
        for prefix in &self.jobs {
            let Some(target) = resolve::confirmed_job(&session, prefix, "stop", self.yes).await? else {
                return Ok(Exit::Ok);
            };
            targets.push(target);
        }
        let mut stopping = Vec::new();
        for target in &targets {
            // After the stop, an allocation on a node that does not answer counts as lost.
            stopping.push(if self.wait { live_allocations(target).await? } else { BTreeSet::new() });
            let answer = target.client.stop_job(&target.id, &options).await?;
            match self.report(&session, target, &answer.eval_id).await {
                Err(error) if !is_closed_pipe(&error) => return Err(error),
                _ => {}
            }
        }
        if !self.wait {
            return Ok(Exit::Ok);
        }
        let waiting = async {
            for (target, before) in targets.iter().zip(stopping) {
                until_ended(target, before).await?;
            }
            anyhow::Ok(())
        };
        let late = |_| anyhow!("the tasks have not ended in time; they are still being stopped");
        tokio::time::timeout(self.timeout.unwrap_or(Duration::MAX), waiting).await.map_err(late)??;
        print("All tasks have ended")?;
        Ok(Exit::Ok)
    }

    async fn report(&self, session: &Session, target: &JobTarget, evaluation: &str) -> anyhow::Result<()> {
        if evaluation.is_empty() {
            print(&format!("Job {:?} stopped", target.id))?;
        } else if self.detach {
            print(evaluation)?;
        } else {
            follow::evaluation(&Session { client: target.client.clone(), style: session.style }, evaluation, self.verbose).await?;
            if !self.wait && !live_allocations(target).await?.is_empty() {
                note(&format!("Tasks of job {:?} are still stopping; -wait waits until they have ended", target.id));
            }
        }
        Ok(())
    }
}

/// The allocations whose tasks may run.
async fn live_allocations(target: &JobTarget) -> Result<BTreeSet<String>, ClientError> {
    let rows = target.client.job_allocations(&target.id, true).await?.into_iter();
    Ok(rows.filter(|row| !matches!(row.client_status.as_str(), "complete" | "failed" | "lost")).map(|row| row.id).collect())
}

/// `seen` are the allocations that were live before the stop.
async fn until_ended(target: &JobTarget, mut seen: BTreeSet<String>) -> anyhow::Result<()> {
    loop {
        let live = live_allocations(target).await?;
        if live.is_empty() {
            return refuse_lost(&target.client, &target.id, &seen).await;
        }
        seen.extend(live);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn refuse_lost(client: &Client, job: &str, seen: &BTreeSet<String>) -> anyhow::Result<()> {
    let rows = client.job_allocations(job, true).await?;
    if let Some(row) = rows.iter().find(|row| row.client_status == "lost" && seen.contains(&row.id)) {
        bail!("allocation {:?} may still run: its node {:?} does not answer, and stops it when it is back", short(&row.id), row.node_name);
    }
    Ok(())
}
