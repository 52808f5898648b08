//! `job restart`: asks the leader to restart a job's allocations, and prints the progress.

pub mod monitor;
pub mod only_instances;

use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;

use self::monitor::{Ending, InterruptNote, Monitor};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::follow;
use crate::output::print;
use crate::output::{note, print_json, show};
use crate::progress::short;
use crate::sites::choice::Place;
use crate::terminal::Stream;
use crate::{nomad, resolve, stdin};
use pannier_client::Client;
use pannier_model::restart::BatchSize;
use pannier_util::go_duration;
use pannier_wire::types::restart::{JobRestart, JobRestartRequest, RestartedInstance};
use pannier_wire::types::status::{ClientStatus, DesiredStatus, JobType, RestartCause, RestartPhase};

/// The flags that describe a new restart.
const START_FLAGS: [&str; 8] = ["group", "task", "all_tasks", "reschedule", "no_shutdown_delay", "batch_size", "batch_wait", "force"];

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum OnError {
    #[value(alias = "resource-request")]
    Ask,
    Fail,
}

/// Restart a job's running allocations, one after another
///
/// The servers restart the next allocation when the last one is healthy again, as in an update: its checks pass, and it has run for
/// `min_healthy_time`. The restart halts at the first failure, and the command then fails. It goes on when that allocation is healthy, also
/// without this command. Holds, stages and windows apply.
///
/// With -site or -node, no hold, stage or window applies. The restart still waits for replicas that are starting or have failed.
///
/// A job has one restart at a time. A new one replaces a restart that has halted or that it covers, and is merged with one that differs
/// only in its groups. Any other is refused.
#[derive(Args)]
#[command(after_help = "\
Exit codes:
  0  the restart is complete, or was accepted with -detach
  1  it has halted at a failed instance
  2  it waits for a stage, a window, a hold or a missing node, or has gone on after a failure

Examples:
  pannier job restart web
  pannier job restart -group api -batch-size 5 -batch-wait 10s web
  pannier job restart -reschedule web
  pannier job restart -site shop-17 till
  pannier job restart -cancel web")]
pub struct RestartArgs {
    /// Id of the job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// Restart only allocations of this group; may be given several times
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// Restart only this task; may be given several times [default: all running tasks]
    #[arg(long, value_name = "TASK", conflicts_with = "reschedule")]
    task: Vec<String>,
    /// Restart all tasks, including those that have ended
    #[arg(long, conflicts_with_all = ["task", "reschedule"])]
    all_tasks: bool,
    /// What to do if a restart fails: stop, or ask whether to continue
    #[arg(long, value_name = "WHAT", default_value = "fail", value_enum)]
    on_error: OnError,
    /// Replace the allocations, possibly on other nodes, instead of restarting them in place
    #[arg(long)]
    reschedule: bool,
    /// With -reschedule, stop the allocations without waiting for `shutdown_delay`
    #[arg(long)]
    no_shutdown_delay: bool,
    /// Number of allocations to restart at a time, or a share such as 25%
    #[arg(long, value_name = "COUNT", default_value = "1")]
    batch_size: String,
    /// Time to wait before the next restart, or `ask` to confirm it
    #[arg(long, value_name = "DURATION", default_value = "0s")]
    batch_wait: String,
    /// Restart all allocations at once, despite failures, holds, stages and windows
    #[arg(long, conflicts_with_all = ["batch_size", "batch_wait"])]
    force: bool,
    #[command(flatten)]
    place: Place,
    /// Cancel the restart that is in progress
    #[arg(long, conflicts_with_all = START_FLAGS, conflicts_with_all = ["proceed", "monitor"])]
    cancel: bool,
    /// Let a waiting restart go on: accept its failure, start its next batch or stage, or pass over its windows
    #[arg(long = "continue", conflicts_with_all = START_FLAGS)]
    proceed: bool,
    /// Follow the latest restart, also through long waits, instead of starting one
    #[arg(long, conflicts_with_all = START_FLAGS, conflicts_with = "detach")]
    monitor: bool,
    /// Return at once instead of following the restart
    #[arg(long)]
    detach: bool,
    /// Print the last state of the restart as JSON
    #[arg(long)]
    json: bool,
    /// Do not ask for confirmation when only the beginning of the id is given
    #[arg(long)]
    yes: bool,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    connection: Connection,
}

impl RestartArgs {
    pub async fn run(self) -> Outcome {
        let mut request = self.request()?;
        if self.place.is_given() && (self.cancel || self.proceed || self.monitor || self.detach || self.json) {
            bail!("-cancel, -continue, -monitor, -detach and -json cannot be limited to a site or a node: leave out -site and -node");
        }
        if self.no_shutdown_delay && !self.reschedule {
            note("Warning: -no-shutdown-delay has no effect without -reschedule");
        }
        let session = self.connection.open()?;
        let is_confirmed = self.yes || (self.monitor && !self.proceed);
        let verb = if self.cancel { "cancel the restart of" } else { "restart" };
        let Some(resolve::JobTarget { client, id }) = resolve::confirmed_job(&session, &self.job, verb, is_confirmed).await? else {
            return Ok(Exit::Ok);
        };
        let session = Session { client, style: session.style };
        if self.place.is_given() {
            let Some(nodes) = Box::pin(self.nodes_for_leader(&session.client, &id)).await? else {
                return Box::pin(self.restart_each(&session, &id)).await;
            };
            request.nodes = nodes;
        }
        let restart = self.submit(&session.client, &id, &request).await?;
        let mut monitor = Monitor::new(&session.client, restart);
        if self.cancel || self.detach {
            return self.report(&monitor, Exit::Ok).await;
        }
        // Scripts for Nomad expect the command to wait until all allocations have restarted.
        monitor.is_patient = self.monitor || nomad::is_active();
        let interrupt_note = InterruptNote::of(&monitor.restart);
        let outcome = Box::pin(self.follow(&session.client, &mut monitor)).await;
        interrupt_note.discard();
        outcome
    }

    fn request(&self) -> anyhow::Result<JobRestartRequest> {
        let mut request = JobRestartRequest {
            groups: self.group.clone(),
            tasks: self.task.clone(),
            all_tasks: self.all_tasks,
            reschedule: self.reschedule,
            no_shutdown_delay: self.no_shutdown_delay,
            force: self.force,
            ..JobRestartRequest::default()
        };
        match self.pause()? {
            Some(time) => request.batch_wait = i64::try_from(time.as_nanos()).context("-batch-wait is too long")?,
            None => request.confirm_batches = true,
        }
        match batch_size(&self.batch_size)? {
            BatchSize::Count(count) => request.batch_size = count,
            BatchSize::Percent(percent) => request.batch_percent = percent,
        }
        Ok(request)
    }

    /// The ids of the chosen nodes. `None` if no budget applies there, because nothing runs or only a site's only instances do.
    async fn nodes_for_leader(&self, client: &Client, id: &str) -> anyhow::Result<Option<Vec<String>>> {
        let mut rows = client.job_allocations(id, false).await?;
        let chosen = self.place.resolve(client, &rows).await?;
        rows.retain(|row| row.desired_status == DesiredStatus::Run);
        rows.retain(|row| self.group.is_empty() || self.group.contains(&row.task_group));
        let due: Vec<_> = rows.iter().filter(|row| chosen.contains(row) && row.client_status == ClientStatus::Running).collect();
        let has_budget = due.iter().any(|row| row.job_type != JobType::System || rows.iter().any(|other| chosen.is_replica(row, other)));
        Ok(has_budget.then(|| due.iter().map(|row| row.node_id.clone()).collect()))
    }

    /// The time between two batches. `None` if the user is asked.
    fn pause(&self) -> anyhow::Result<Option<Duration>> {
        match self.batch_wait.as_str() {
            "ask" if self.yes => Ok(Some(Duration::ZERO)),
            "ask" if Stream::Input.is_terminal() => Ok(None),
            "ask" => bail!("-batch-wait=ask needs a terminal: give a duration, or -yes"),
            text => go_duration::parse(text).map(Some).context("-batch-wait"),
        }
    }

    /// Returns the restart that the command is about.
    async fn submit(&self, client: &Client, id: &str, request: &JobRestartRequest) -> anyhow::Result<JobRestart> {
        if !(self.cancel || self.proceed || self.monitor) {
            return Ok(client.restart_job(id, request).await?);
        }
        let restarts = client.job_restarts(id).await?;
        let Some(latest) = restarts.into_iter().min_by_key(|restart| !restart.is_running()) else {
            bail!("the servers know no recent restart of job {id:?}; without this flag, the command starts one");
        };
        Ok(if self.cancel {
            client.cancel_restart(id).await?
        } else if self.proceed {
            client.continue_restart(id).await?
        } else {
            latest
        })
    }

    async fn follow(&self, client: &Client, monitor: &mut Monitor<'_>) -> Outcome {
        let clock = follow::Clock::start();
        let line = |instance: &RestartedInstance, is_replaced: bool| {
            let result = if is_replaced { "was replaced" } else { "runs again" };
            if follow::shows_timeline(self.verbose) && !self.json {
                return Some(clock.line(&format!("{}[{}]", instance.task_group, instance.index), result, None));
            }
            let shown = if self.verbose { instance.alloc_id.as_str() } else { short(&instance.alloc_id) };
            (!self.json).then(|| format!("Allocation {shown:?} {result}"))
        };
        loop {
            let ending = monitor.follow(line).await?;
            let answer = match ending {
                Ending::NeedsConfirmation => stdin::ask("Continue with the next batch?").await?,
                Ending::Halted if self.on_error == OnError::Ask => {
                    let problem = monitor.explain().await;
                    stdin::ask(&format!("{problem}\nContinue with the next batch?")).await?
                }
                _ => None,
            };
            if answer == Some(true) {
                monitor.confirm().await?;
                continue;
            }
            if answer == Some(false) && monitor.restart.cause == RestartCause::Request {
                monitor.restart = client.cancel_restart(&monitor.restart.job_id).await?;
            }
            return self.conclude(monitor, ending).await;
        }
    }

    async fn conclude(&self, monitor: &Monitor<'_>, ending: Ending) -> Outcome {
        let has_failures = monitor.restart.count(&RestartPhase::Failed) > 0;
        match ending {
            Ending::Halted | Ending::Cancelled => {
                if self.json {
                    print_json(&monitor.restart)?;
                }
                let problem = monitor.explain().await;
                bail!("job {:?} was not restarted completely. {problem}", monitor.restart.job_id)
            }
            _ if has_failures || ending != Ending::Complete => self.report(monitor, Exit::NotAchieved).await,
            Ending::Complete if !self.json && monitor.restart.count(&RestartPhase::Done) > 0 => {
                if !nomad::is_active() {
                    print(&format!("Job {:?} has restarted.", monitor.restart.job_id))?;
                }
                Ok(Exit::Ok)
            }
            _ => self.report(monitor, Exit::Ok).await,
        }
    }

    async fn report(&self, monitor: &Monitor<'_>, exit: Exit) -> Outcome {
        let text = monitor.explain().await;
        show(self.json, &monitor.restart, || text)?;
        Ok(exit)
    }
}

fn batch_size(text: &str) -> anyhow::Result<BatchSize> {
    if let Ok(count @ 1..) = text.parse::<u32>() {
        return Ok(BatchSize::Count(count));
    }
    match text.strip_suffix('%').map(str::parse::<u8>) {
        Some(Ok(percent @ 1..=100)) => Ok(BatchSize::Percent(percent)),
        _ => bail!("-batch-size {text:?}: expected a number from 1, or a share from 1% to 100%"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_a_number_or_a_share() {
        assert_eq!(["3", "25%", "1%", "100%"].map(|text| batch_size(text).unwrap().of(10)), [3, 3, 1, 10]);
        assert!(["0", "0%", "101%", "-1", "%", "a"].iter().all(|text| batch_size(text).is_err()));
    }
}
