//! Waits until a service or system job is healthy.
//!
//! With `max_parallel = 0`, the wait succeeds when the servers report the instances healthy for `min_healthy_time`, and fails if they do
//! not all run after `healthy_deadline`. An unchanged job is not observed again. `GET /v1/job/ID/summary?min_healthy_time=10s` gives that
//! verdict in `Condition.Observed`.

use std::time::Duration;

use tokio::time::Instant;

use super::watch::{Observation, Watch};
use super::{AwaitedJob, WaitFlags, has_ended, keep_exit, retry};
use crate::compose::release::Release;
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::follow;
use crate::jobs::condition;
use crate::jobs::jobspec_input::JobspecInput;
use crate::output::{is_closed_pipe, print, print_json};
use crate::progress::deployment_ended_or_waits;
use pannier_client::{Client, ClientError};
use pannier_model::policy::UpdateStrategy;
use pannier_wire::types::deployment::Deployment;
use pannier_wire::types::job::{JobCondition, JobRegisterResponse};
use pannier_wire::types::status::{ConditionStatus, DeploymentStatus};

/// How far the awaited version is deployed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rollout {
    InProgress,
    /// Also if there is no deployment. Healthy canaries that wait for their promotion count, as without `-wait`.
    Done,
    Failed {
        version: u64,
    },
}

/// The longest times of the groups with `max_parallel = 0`. Only the job file has them, because the servers do not keep such a block.
#[derive(Default)]
struct DeclaredTimes {
    /// The servers judge the instances with it.
    min_healthy_time: Duration,
    /// It limits the wait of this command.
    healthy_deadline: Option<Duration>,
}

impl WaitFlags {
    /// Waits until the registered version is deployed and all of its instances are healthy, or until that has failed.
    ///
    /// # Errors
    /// When the agent cannot be asked, or the timeout expires.
    pub async fn until_healthy(
        &self,
        session: &Session,
        input: &JobspecInput,
        registered: &JobRegisterResponse,
        release: Option<&mut Release>,
        full_ids: bool,
    ) -> Outcome {
        let id = input.id();
        let awaited = AwaitedJob { id, index: registered.job_modify_index };
        let mut watch = Watch::new(session, awaited);
        let times = DeclaredTimes::of(input, registered.is_unchanged());
        watch.min_healthy_time = times.min_healthy_time;
        let waiting = async {
            if !self.result_json {
                show_progress(session, &registered.eval_id, full_ids).await?;
            }
            // The release of a Compose file can go back after its deployment has succeeded.
            if let Some(release) = release
                && let Some(undone) = Box::pin(release.report_rollback(session)).await?
            {
                let version = undone.jobs.get(id).copied().unwrap_or_default();
                let condition = retry(|| session.client.job_summary(id)).await?.condition.unwrap_or_default();
                return Ok((Exit::DeploymentFailed, condition, Rollout::Failed { version }));
            }
            let mut deployed_at = None;
            loop {
                let condition = match watch.next().await? {
                    Observation::BeingScheduled => continue,
                    Observation::Settled(condition) => condition,
                    // Only a stopped service is collected.
                    Observation::Collected(result) => return Ok((Exit::DeploymentFailed, result.condition, Rollout::Done)),
                };
                let rollout = match retry(|| rollout(&session.client, awaited)).await {
                    Err(error) if error.is_not_found() => continue,
                    rollout => rollout?,
                };
                if rollout == Rollout::InProgress {
                    continue;
                }
                let waited = deployed_at.get_or_insert_with(Instant::now).elapsed();
                if let Some(exit) = times.exit(&condition, rollout, waited) {
                    return Ok((exit, condition, rollout));
                }
            }
        };
        let (exit, condition, rollout) = self.in_time(session, id, "is not healthy", waiting).await?;
        let printed = if self.result_json {
            let status = if matches!(rollout, Rollout::Failed { .. }) { &ConditionStatus::Failed } else { &condition.status };
            print_json(&serde_json::json!({ "JobID": id, "Status": status, "Running": condition.running, "Wanted": condition.wanted }))
        } else {
            let failure = match rollout {
                Rollout::Failed { version } => format!(", but version {version} was not deployed"),
                _ if exit != Exit::Ok && !has_ended(&condition) => ", and its healthy_deadline has passed".to_owned(),
                _ => String::new(),
            };
            print(&format!("Job {id:?} is {}{failure}", condition::sentence(&condition))).map_err(Into::into)
        };
        keep_exit(exit, printed)
    }
}

/// The result does not depend on the progress, so the wait continues if the reader or the evaluation goes away.
async fn show_progress(session: &Session, evaluation: &str, full_ids: bool) -> anyhow::Result<()> {
    let followed = Box::pin(follow::evaluation_until(session, evaluation, full_ids, follow::Until::EndedOrWaiting)).await;
    let printed = followed.and_then(|verdict| match verdict.exit {
        // The caller has the last word about a success.
        Exit::Ok => Ok(Exit::Ok),
        _ if verdict.is_hopeless => Err(verdict.into_error()),
        _ => verdict.print(),
    });
    match printed {
        Err(error) if !is_closed_pipe(&error) && !follow::is_collected(&error) => Err(error),
        _ => Ok(()),
    }
}

/// A revert makes a newer version healthy, which is no success of the awaited one.
async fn rollout(client: &Client, job: AwaitedJob<'_>) -> Result<Rollout, ClientError> {
    let deployments = client.job_deployments(job.id, false).await?.into_iter();
    if let Some(deployment) = deployments.filter(|row| row.job_spec_modify_index == job.index).max_by_key(|row| row.create_index) {
        return Ok(Rollout::of(&deployment));
    }
    let current = client.job(job.id).await?;
    if current.job_modify_index == job.index {
        return Ok(Rollout::Done);
    }
    // The deployment of a replaced version can be collected. The version is stable if that deployment was successful.
    let versions = client.job_versions(job.id, false).await?.versions;
    Ok(match versions.iter().find(|version| version.job_modify_index <= job.index) {
        Some(awaited) if awaited.stable && awaited.job_modify_index == job.index => Rollout::Done,
        Some(awaited) => Rollout::Failed { version: awaited.version },
        None => Rollout::Failed { version: current.version.saturating_sub(1) },
    })
}

impl Rollout {
    fn of(deployment: &Deployment) -> Self {
        match deployment.status {
            DeploymentStatus::Failed | DeploymentStatus::Cancelled => Self::Failed { version: deployment.job_version },
            DeploymentStatus::Paused => Self::InProgress,
            _ if deployment_ended_or_waits(deployment) => Self::Done,
            _ => Self::InProgress,
        }
    }
}

impl DeclaredTimes {
    /// The instances of an unchanged job need not prove their health again.
    fn of(input: &JobspecInput, is_unchanged: bool) -> Self {
        let job = &input.as_written;
        let defaults = UpdateStrategy::default();
        let mut times = Self::default();
        for group in input.model.groups.iter().filter(|group| !group.run_once && group.update.is_none()) {
            let written = job.task_groups.iter().flatten().find(|written| written.name.as_deref() == Some(&*group.name));
            let blocks = || written.and_then(|group| group.update.as_ref()).into_iter().chain(&job.update);
            let min_healthy_time = blocks().find_map(|update| update.min_healthy_time).map_or(defaults.min_healthy_time, |time| time.0);
            let deadline = blocks().find_map(|update| update.healthy_deadline).map_or(defaults.healthy_deadline, |time| time.0);
            if !is_unchanged {
                times.min_healthy_time = times.min_healthy_time.max(min_healthy_time);
            }
            times.healthy_deadline = times.healthy_deadline.max((!deadline.is_zero()).then_some(deadline));
        }
        times
    }

    /// The exit code for what the servers report. `None` while the result is open. `waited` counts from the end of the rollout.
    fn exit(&self, condition: &JobCondition, rollout: Rollout, waited: Duration) -> Option<Exit> {
        match rollout {
            Rollout::InProgress => return None,
            Rollout::Done if !has_ended(condition) => {}
            Rollout::Done | Rollout::Failed { .. } => return Some(Exit::DeploymentFailed),
        }
        if condition.status == ConditionStatus::Asleep {
            return Some(Exit::Ok);
        }
        if condition.status == ConditionStatus::Running && condition.running >= condition.wanted {
            // Servers up to 0.17 observe nothing. Their condition shows a crash until the task has run for a while again.
            let is_observed = condition.observed.unwrap_or(waited >= self.min_healthy_time);
            return is_observed.then_some(Exit::Ok);
        }
        self.healthy_deadline.is_some_and(|deadline| waited >= deadline).then_some(Exit::DeploymentFailed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition(status: &str, running: u32) -> JobCondition {
        JobCondition { status: status.into(), running, wanted: 2, ..Default::default() }
    }

    #[test]
    fn only_a_deployed_and_healthy_job_is_a_success() {
        for (status, running, deployment, expected) in [
            ("running", 2, "successful", Some(Exit::Ok)),
            ("running", 1, "successful", None),
            ("asleep", 0, "successful", Some(Exit::Ok)),
            ("running", 2, "running", None),
            ("running", 2, "paused", None),
            ("unhealthy", 1, "successful", None),
            ("running", 2, "failed", Some(Exit::DeploymentFailed)),
            ("failed", 0, "successful", Some(Exit::DeploymentFailed)),
            ("stopped", 0, "successful", Some(Exit::DeploymentFailed)),
        ] {
            let rollout = Rollout::of(&Deployment { status: deployment.into(), ..Default::default() });
            let verdict = DeclaredTimes::default().exit(&condition(status, running), rollout, Duration::ZERO);
            assert_eq!(verdict, expected, "{status} {running} {deployment}");
        }
    }

    #[test]
    fn without_a_deployment_the_servers_observe_and_the_deadline_ends_the_wait() {
        let times = DeclaredTimes { min_healthy_time: Duration::from_secs(10), healthy_deadline: Some(Duration::from_secs(60)) };
        for (status, observed, waited, expected) in [
            ("running", Some(true), 0, Some(Exit::Ok)),
            ("running", Some(false), 60, None),
            ("running", None, 9, None),
            ("running", None, 10, Some(Exit::Ok)),
            ("restarting", Some(false), 59, None),
            ("restarting", Some(false), 60, Some(Exit::DeploymentFailed)),
            ("unplaced", Some(true), 60, Some(Exit::DeploymentFailed)),
        ] {
            let reported = JobCondition { observed, ..condition(status, 2) };
            assert_eq!(times.exit(&reported, Rollout::Done, Duration::from_secs(waited)), expected, "{status} {observed:?} {waited}");
        }
    }
}
