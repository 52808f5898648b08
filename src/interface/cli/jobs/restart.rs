//! `job restart`: restarts a job's allocations in batches.

use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use tokio::time::Instant;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::jobs::task_errors;
use crate::output::{note, print};
use crate::progress::short;
use crate::{follow, resolve, stdin};
use pannier_client::Client;
use pannier_util::go_duration;
use pannier_wire::types::allocation::{Allocation, AllocationListStub, AllocationRestartRequest};
use pannier_wire::types::check::CheckResult;
use pannier_wire::types::status::{CheckMode, CheckStatus, ClientStatus, DesiredStatus, TaskRunState};
use pannier_wire::types::task::TaskState;

/// How long the checks of a restarted allocation may fail before the restart counts as failed.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(300);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Duration of a blocking query.
const WAIT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum OnError {
    #[value(alias = "resource-request")]
    Ask,
    Fail,
}

/// Restart a job's running allocations, one after another
///
/// The command waits until an allocation is healthy again before it restarts the next one, as in an update: its checks pass, and it has run
/// for `min_healthy_time`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job restart web
  pannier job restart -group api -batch-size 5 -batch-wait 10s web
  pannier job restart -reschedule web")]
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
        let pause = self.pause()?;
        if self.no_shutdown_delay && !self.reschedule {
            note("Warning: -no-shutdown-delay has no effect without -reschedule");
        }
        let session = self.connection.open()?;
        let Some(resolve::JobTarget { client, id }) = resolve::confirmed_job(&session, &self.job, "restart", self.yes).await? else {
            return Ok(Exit::Ok);
        };
        let session = Session { client, style: session.style };
        let mut rows = session.client.job_allocations(&id, false).await?;
        rows.retain(|row| row.client_status == ClientStatus::Running && row.desired_status == DesiredStatus::Run);
        rows.retain(|row| self.group.is_empty() || self.group.contains(&row.task_group));
        rows.retain(|row| self.task.is_empty() || self.task.iter().any(|task| runs(row, task)));
        if rows.is_empty() {
            bail!("no such allocation of job {id:?} is running");
        }
        let mut exit = Exit::Ok;
        let batches = rows.chunks(batch_size(&self.batch_size, rows.len())?);
        let last = batches.len() - 1;
        for (number, batch) in batches.enumerate() {
            match pause {
                _ if number == 0 => {}
                Some(time) => tokio::time::sleep(time).await,
                None if stdin::ask("Continue with the next batch?").await? == Some(true) => {}
                None => break,
            }
            let is_last = number == last;
            let outcome = self.run_batch(&session, batch, &rows, is_last).await;
            if !matches!(outcome, Ok(Exit::Ok)) {
                if is_last || !self.should_continue(&outcome).await? {
                    return outcome;
                }
                exit = Exit::NotAchieved;
            }
        }
        Ok(exit)
    }

    /// The time between two batches. `None` if the user is asked.
    fn pause(&self) -> anyhow::Result<Option<Duration>> {
        match self.batch_wait.as_str() {
            "ask" if self.yes => Ok(Some(Duration::ZERO)),
            "ask" if std::io::stdin().is_terminal() => Ok(None),
            "ask" => bail!("-batch-wait=ask needs a terminal: give a duration, or -yes"),
            text => go_duration::parse(text).map(Some).context("-batch-wait"),
        }
    }

    async fn should_continue(&self, outcome: &Outcome) -> anyhow::Result<bool> {
        if self.on_error == OnError::Fail {
            return Ok(false);
        }
        let problem = outcome.as_ref().err().map_or_else(|| "Not all of them run again.".to_owned(), |error| format!("{error:#}"));
        Ok(stdin::ask(&format!("{problem}\nContinue with the next batch?")).await? == Some(true))
    }

    /// Returns when the next instance may stop. After the last batch, another command may stop it.
    async fn run_batch(&self, session: &Session, batch: &[AllocationListStub], all: &[AllocationListStub], is_last: bool) -> Outcome {
        let client = &session.client;
        let mut awaited = Vec::new();
        for row in batch {
            if !is_last || is_serving_replica(client, row, all).await {
                awaited.push(&row.id);
            }
        }
        let exit = if self.reschedule { self.replace(session, batch).await? } else { self.restart(client, batch).await? };
        if exit != Exit::Ok {
            return Ok(exit);
        }
        for id in awaited {
            let mut allocation = client.allocation(id).await?;
            if self.reschedule && !allocation.next_allocation.is_empty() {
                allocation = client.allocation(&allocation.next_allocation).await?;
            }
            let time = if is_last || self.reschedule { Duration::ZERO } else { min_healthy_time(&allocation) };
            until_healthy(client, &allocation.id, time).await?;
        }
        Ok(Exit::Ok)
    }

    async fn replace(&self, session: &Session, batch: &[AllocationListStub]) -> Outcome {
        let mut evaluations = Vec::new();
        for row in batch {
            evaluations.push(session.client.stop_allocation(&row.id, self.no_shutdown_delay).await?.eval_id);
        }
        for evaluation in evaluations {
            let exit = follow::evaluation_until(session, &evaluation, self.verbose, follow::Until::EndedOrWaiting).await?;
            if exit != Exit::Ok {
                return Ok(exit);
            }
            if let Some(failed) = follow::until_running(&session.client, &evaluation).await? {
                bail!("allocation {failed:?} does not run");
            }
        }
        Ok(Exit::Ok)
    }

    async fn restart(&self, client: &Client, batch: &[AllocationListStub]) -> Outcome {
        let mut before = Vec::new();
        for row in batch {
            before.push(client.allocation(&row.id).await?);
            let named: Vec<String> = self.task.iter().filter(|task| runs(row, task)).cloned().collect();
            for task_name in if named.is_empty() { vec![String::new()] } else { named } {
                client.restart_allocation(&row.id, &AllocationRestartRequest { task_name, all_tasks: self.all_tasks }).await?;
            }
        }
        for allocation in before {
            let shown = if self.verbose { &allocation.id } else { short(&allocation.id) };
            self.until_restarted(client, &allocation).await?;
            print(&format!("Allocation {shown:?} runs again"))?;
        }
        Ok(Exit::Ok)
    }

    async fn until_restarted(&self, client: &Client, before: &Allocation) -> anyhow::Result<()> {
        let mut index = 0;
        loop {
            let response = client.await_allocation(&before.id, index, WAIT).await?;
            let now = response.value;
            if now.client_status.is_terminal() {
                let why = task_errors::newest(&now.task_states).unwrap_or(now.client_description);
                bail!("allocation {:?} did not come back: {why}", now.id);
            }
            if has_restarted(before, &now, &self.task) {
                return Ok(());
            }
            index = response.index;
        }
    }
}

/// The value of `-batch-size` for this number of running allocations. A share is rounded up.
fn batch_size(text: &str, running: usize) -> anyhow::Result<usize> {
    match (text.strip_suffix('%').unwrap_or(text).parse::<usize>(), text.ends_with('%')) {
        (Ok(count @ 1..), false) => Ok(count),
        (Ok(percent @ 1..=100), true) => Ok((running * percent).div_ceil(100)),
        _ => bail!("-batch-size {text:?}: expected a number from 1, or a share from 1% to 100%"),
    }
}

/// Whether the checks of the allocation pass, and its group has others among `all`.
pub async fn is_serving_replica(client: &Client, row: &AllocationListStub, all: &[AllocationListStub]) -> bool {
    all.iter().any(|other| other.task_group == row.task_group && other.id != row.id)
        && client.allocation_checks(&row.id).await.is_ok_and(|checks| !checks.values().any(is_failing))
}

fn is_failing(check: &CheckResult) -> bool {
    check.mode != CheckMode::Readiness && check.status != CheckStatus::Success
}

/// Returns when the checks of the allocation have passed for this time.
pub async fn until_healthy(client: &Client, id: &str, min_healthy_time: Duration) -> anyhow::Result<()> {
    let began = Instant::now();
    let mut healthy_since = None;
    loop {
        let checks = client.allocation_checks(id).await?;
        let failing = checks.values().find(|check| is_failing(check));
        match failing {
            None if healthy_since.get_or_insert_with(Instant::now).elapsed() >= min_healthy_time => return Ok(()),
            None => {}
            Some(_) => healthy_since = None,
        }
        if let Some(check) = failing.filter(|_| began.elapsed() > HEALTH_TIMEOUT) {
            bail!("allocation {id:?} runs again, but the check {:?} of its service {:?} does not pass", check.check, check.service);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The value from the group's `update` block. Zero if there is no such block.
fn min_healthy_time(allocation: &Allocation) -> Duration {
    let group = allocation.job_fields().task_groups.into_iter().find(|group| group.name == allocation.task_group);
    Duration::from_nanos(group.map_or(0, |group| group.update.min_healthy_time))
}

/// True when all tasks that were running have started again. If `named` is not empty, only those tasks count.
fn has_restarted(before: &Allocation, now: &Allocation, named: &[String]) -> bool {
    let is_selected = |name: &String, state: &TaskState| state.state == TaskRunState::Running && (named.is_empty() || named.contains(name));
    before
        .task_states
        .iter()
        .filter(|(name, state)| is_selected(name, state))
        // A short-lived task may already have ended again.
        .all(|(name, old)| {
            now.task_states.get(name).is_some_and(|state| state.state != TaskRunState::Pending && state.started_at != old.started_at)
        })
}

fn runs(row: &AllocationListStub, task: &str) -> bool {
    row.task_states.get(task).is_some_and(|state| state.state == TaskRunState::Running)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_batch_is_a_number_or_a_share() {
        assert_eq!(["3", "25%", "1%", "100%"].map(|text| batch_size(text, 10).unwrap()), [3, 3, 1, 10]);
        assert!(["0", "0%", "101%", "-1", "%", "a"].iter().all(|text| batch_size(text, 10).is_err()));
    }

    #[test]
    fn an_allocation_has_restarted_when_its_running_tasks_started_again() {
        let allocation = |web: (&str, &str)| -> Allocation {
            serde_json::from_value(json!({"TaskStates": {
                "init": {"State": "dead", "StartedAt": "1"}, "web": {"State": web.0, "StartedAt": web.1}}}))
            .unwrap()
        };
        let before = allocation(("running", "1"));
        assert!(!has_restarted(&before, &before, &[]));
        assert!(!has_restarted(&before, &allocation(("pending", "1")), &[]));
        assert!(has_restarted(&before, &allocation(("running", "2")), &[]));
        assert!(has_restarted(&before, &allocation(("dead", "2")), &[]));
        assert!(!has_restarted(&before, &allocation(("dead", "1")), &[]));
        assert!(has_restarted(&before, &allocation(("running", "2")), &["web".to_owned()]));
        assert!(!has_restarted(&before, &before, &["web".to_owned()]));
    }
}
