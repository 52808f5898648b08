//! `job stop`: stop jobs and follow the resulting evaluations.

use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use tokio::time::{Instant, timeout};

use super::children;
use super::failures::plural;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{is_closed_pipe, note, print};
use crate::resolve::JobTarget;
use crate::wait::stop::{StoppingJob, describe_runs, open_runs};
use crate::{follow, resolve};
use pannier_client::StopOptions;
use pannier_util::go_duration;
use pannier_wire::types::job::JobDeregisterResponse;
use pannier_wire::types::status::JobStatus;

/// Most tasks end within this time, so that the command can report their end even without `-wait`.
const USUAL_STOP: Duration = Duration::from_secs(2);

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
    /// Delete the job at once instead of keeping it as dead, and cancel its runs that have not started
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
    /// Return only when all tasks have ended, including those of the runs that the job has launched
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
        let started = Instant::now();
        let time_left = || self.timeout.unwrap_or(Duration::MAX).saturating_sub(started.elapsed());
        let mut stopping = Vec::new();
        for target in &targets {
            let mut job = if self.detach { None } else { Some(StoppingJob::observe(target).await?) };
            let response = target.client.stop_job(&target.id, &options).await?;
            // The timeout ends only the report, because the remaining jobs must still be stopped.
            match timeout(time_left(), Box::pin(self.report(&session, target, &response, job.as_mut()))).await {
                Ok(Err(error)) if !(is_closed_pipe(&error) || (self.wait && follow::is_collected(&error))) => return Err(error),
                _ => stopping.extend(job),
            }
        }
        if !self.wait {
            return Ok(Exit::Ok);
        }
        let waiting = async {
            for job in stopping {
                job.until_ended().await?;
            }
            anyhow::Ok(())
        };
        let late = |_| anyhow!("the tasks have not ended in time; they are still being stopped");
        timeout(time_left(), waiting).await.map_err(late)??;
        print("All tasks have ended")?;
        Ok(Exit::Ok)
    }

    /// `job` is `None` with `-detach`.
    async fn report(
        &self,
        session: &Session,
        target: &JobTarget,
        response: &JobDeregisterResponse,
        job: Option<&mut StoppingJob<'_>>,
    ) -> anyhow::Result<()> {
        let evaluation = response.eval_id.as_str();
        if evaluation.is_empty() {
            print(&format!("Job {:?} stopped", target.id))?;
            // The purge has succeeded, also for a token that may not list jobs.
            if self.purge
                && let Err(error) = note_cancelled_runs(target, response.job_modify_index).await
            {
                note(&format!("Warning: cannot count the cancelled runs: {error}"));
            }
            let runs = if self.wait || self.detach { Vec::new() } else { open_runs(target).await? };
            if !runs.is_empty() {
                note(&describe_runs(target, &runs));
            }
            if !self.purge && runs.iter().any(|run| run.status == JobStatus::Pending) {
                note("Waiting runs will still start; -purge cancels them, and `pannier batch cancel` cancels one batch");
            }
            return Ok(());
        }
        let Some(job) = job else { return Ok(print(evaluation)?) };
        let still_stopping = async {
            timeout(USUAL_STOP, job.until_none_is_live()).await.unwrap_or(Ok(()))?;
            anyhow::Ok(job.live())
        };
        let session = Session { client: target.client.clone(), style: session.style };
        if follow::stop(&session, evaluation, self.verbose, still_stopping).await? > 0 && !self.wait {
            note(&format!("Tasks of job {:?} are still stopping; -wait waits until they have ended", target.id));
        }
        Ok(())
    }
}

/// Says how many runs were stopped together with their parent, at `index`.
async fn note_cancelled_runs(target: &JobTarget, index: u64) -> anyhow::Result<()> {
    let runs = children::list(&target.client, &target.id).await?;
    let count = runs.iter().filter(|run| run.stop && run.job_modify_index == index).count();
    if count > 0 {
        note(&format!("{count} waiting run{} cancelled", plural(count as u64)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use pannier_client::loopback::agent;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        stop: StopArgs,
    }

    #[tokio::test]
    async fn the_timeout_ends_the_wait_for_an_absent_leader_and_all_jobs_are_stopped() {
        let (address, seen) = agent(|path| match path {
            "/v1/jobs" => (200, vec![r#"[{"ID":"api"},{"ID":"web"}]"#]),
            "/v1/job/api" | "/v1/job/web" => (200, vec![r#"{"EvalID":"e1"}"#]),
            "/v1/job/api/allocations" | "/v1/job/web/allocations" => (200, vec![r#"[{"ID":"a1","ClientStatus":"running"}]"#]),
            _ => (502, vec!["the leader is away"]),
        })
        .await;
        let command = Command::parse_from(["stop", "--wait", "--timeout", "100ms", "--address", &address.to_string(), "api", "web"]);
        let outcome = timeout(Duration::from_secs(60), Box::pin(command.stop.run())).await.unwrap();
        assert_eq!(outcome.unwrap_err().to_string(), "the tasks have not ended in time; they are still being stopped");
        assert!(seen.lock().unwrap().iter().any(|(target, _)| target.split('?').next() == Some("/v1/job/web")));
    }
}
