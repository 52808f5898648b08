//! Waits until a service or system job is healthy.

use super::{Watch, has_ended, keep_exit};
use crate::condition;
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::follow;
use crate::output::{is_closed_pipe, print, print_json};
use crate::progress::deployment_ended_or_waits;
use crate::wait::WaitFlags;
use pannier_api::types::deployment::Deployment;
use pannier_api::types::job::JobCondition;

impl WaitFlags {
    /// Waits until the job's current version is deployed and all of its instances are healthy, or until that has failed.
    ///
    /// # Errors
    /// When the agent cannot be asked, or the timeout expires.
    pub async fn until_healthy(&self, session: &Session, job: &str, evaluation: &str, full_ids: bool) -> Outcome {
        let client = &session.client;
        // A revert makes a newer version healthy, which is no success of this one.
        let version = client.job(job).await?["Version"].as_u64();
        let mut watch = Watch::new(session, job);
        let waiting = async {
            if !self.result_json {
                // The result is determined below, because it does not depend on who reads the progress.
                follow::evaluation(session, evaluation, full_ids)
                    .await
                    .or_else(|error| is_closed_pipe(&error).then_some(Exit::Ok).ok_or(error))?;
            }
            loop {
                let Some(condition) = watch.next().await? else { continue };
                let deployments = client.job_deployments(job, false).await?.into_iter();
                let deployment = deployments.filter(|row| Some(row.job_version) == version).max_by_key(|row| row.create_index);
                if let Some(exit) = verdict(&condition, deployment.as_ref()) {
                    return Ok((exit, condition, deployment));
                }
            }
        };
        let (exit, condition, deployment) = self.in_time(session, job, "is not healthy", waiting).await?;
        let failed = deployment.filter(has_failed);
        let printed = if self.result_json {
            let status = if failed.is_some() { "failed" } else { &condition.status };
            print_json(&serde_json::json!({ "JobID": job, "Status": status, "Running": condition.running, "Wanted": condition.wanted }))
        } else {
            let update = failed.map(|failed| format!(", but version {} was not deployed", failed.job_version)).unwrap_or_default();
            print(&format!("Job {job:?} is {}{update}", condition::sentence(&condition))).map_err(Into::into)
        };
        keep_exit(exit, printed)
    }
}

fn has_failed(deployment: &Deployment) -> bool {
    matches!(deployment.status.as_str(), "failed" | "cancelled")
}

/// `None` while the result is open. Healthy canaries that wait for their promotion are a success, as without `-wait`.
fn verdict(condition: &JobCondition, deployment: Option<&Deployment>) -> Option<Exit> {
    match deployment {
        Some(deployment) if has_failed(deployment) => Some(Exit::DeploymentFailed),
        Some(deployment) if deployment.status == "paused" || !deployment_ended_or_waits(deployment) => None,
        _ if has_ended(condition) => Some(Exit::DeploymentFailed),
        _ => (condition.status == "running" && condition.running >= condition.wanted).then_some(Exit::Ok),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_deployed_and_healthy_job_is_a_success() {
        for (status, running, deployment, expected) in [
            ("running", 2, None, Some(Exit::Ok)),
            ("running", 2, Some("successful"), Some(Exit::Ok)),
            ("running", 1, None, None),
            ("running", 2, Some("running"), None),
            ("running", 2, Some("paused"), None),
            ("unhealthy", 1, Some("successful"), None),
            ("running", 2, Some("failed"), Some(Exit::DeploymentFailed)),
            ("failed", 0, None, Some(Exit::DeploymentFailed)),
            ("stopped", 0, Some("successful"), Some(Exit::DeploymentFailed)),
        ] {
            let condition = JobCondition { status: status.into(), running, wanted: 2, ..Default::default() };
            let row = deployment.map(|status| Deployment { status: status.into(), ..Default::default() });
            assert_eq!(verdict(&condition, row.as_ref()), expected, "{status} {running} {deployment:?}");
        }
    }
}
