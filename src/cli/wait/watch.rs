//! Polls the condition of a job.

use std::time::Duration;

use anyhow::anyhow;

use crate::condition::Problems;
use crate::connection::Session;
use crate::output::note;
use crate::progress::Progress;
use pannier_api::client::ClientError;
use pannier_api::types::job::JobCondition;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Watch<'a> {
    session: &'a Session,
    job: &'a str,
    progress: Progress,
    is_first: bool,
}

impl<'a> Watch<'a> {
    pub fn new(session: &'a Session, job: &'a str) -> Self {
        Self { session, job, progress: Progress::default(), is_first: true }
    }

    /// The condition after a pause. `None` while the scheduler has work for the job: the condition may still be that of an earlier run.
    ///
    /// # Errors
    /// When the agent cannot be asked, or the job is gone.
    pub async fn next(&mut self) -> anyhow::Result<Option<JobCondition>> {
        if !std::mem::take(&mut self.is_first) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let condition = self.settled_condition().await.map_err(|error| match error.is_not_found() {
            true => anyhow!("job {:?} was purged or collected, so its result is unknown", self.job),
            false => error.into(),
        })?;
        if let Some(condition) = &condition {
            self.report(condition).await;
        }
        Ok(condition)
    }

    async fn settled_condition(&self) -> Result<Option<JobCondition>, ClientError> {
        if self.is_being_scheduled().await? {
            return Ok(None);
        }
        let condition = self.session.client.job_summary(self.job).await?.condition.unwrap_or_default();
        Ok((!self.is_being_scheduled().await?).then_some(condition))
    }

    /// A delayed retry does not count, because the condition tells of it.
    async fn is_being_scheduled(&self) -> Result<bool, ClientError> {
        let evaluations = self.session.client.job_evaluations(self.job).await?;
        Ok(evaluations.iter().any(|row| row.status == "pending" && (row.wait_until.is_none() || row.triggered_by == "rolling-update")))
    }

    /// Reports once why the wait may never end.
    async fn report(&mut self, condition: &JobCondition) {
        let mut problems = self.progress.new_problems(&condition.problems);
        problems.retain(|problem| !matches!(problem.kind.as_str(), "failed" | "deployment") || !problem.next_try.is_empty());
        let problems = Problems::of(&self.session.client, &JobCondition { problems, ..JobCondition::default() }).await;
        if !problems.is_empty() {
            note(&problems.render(None, self.session.style));
        }
    }
}
