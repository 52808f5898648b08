//! Decides when an evaluation and its deployment have ended, and prints Nomad's log of them, whose lines come from [`Progress`].

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::verdict::Ending;
use super::{PAUSE, Until, WAIT, next_index, shows_timeline};
use crate::connection::Session;
use crate::jobs::condition::{self, Problems};
use crate::jobs::failing_checks::{FailingChecks, giving_up};
use crate::jobs::steps::StepChanges;
use crate::output::print;
use crate::progress::{Line, Progress, deployment_ended_or_waits, evaluation_ended, is_unplaced, lacks_only_capacity, settled};
use crate::style::Style;
use crate::wait::retry;
use crate::{nomad, time};
use pannier_client::Client;
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::AllocationMetric;
use pannier_wire::types::deployment::{Deployment, DeploymentState};
use pannier_wire::types::evaluation::Evaluation;
use pannier_wire::types::job::{JobCondition, JobProblem};
use pannier_wire::types::status::{ConditionStatus, DeploymentStatus, EvalStatus, JobType, ProblemKind};

/// Duration of a blocking query while allocations start or a deployment runs. It is short, so that problems are reported soon.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum number of polls for the deployment of a rollback. That deployment is created within milliseconds.
const MAX_ROLLBACK_POLLS: u32 = 50;

pub(super) struct Follower<'a> {
    client: &'a Client,
    style: Style,
    pub progress: Progress,
    steps: StepChanges,
    /// How long a deployment may wait for capacity. `None` means until the deployment's own deadline.
    capacity_timeout: Option<Duration>,
    until: Until,
    /// A timeline shows the progress instead.
    pub is_silent: bool,
}

impl<'a> Follower<'a> {
    pub fn new(session: &'a Session, is_verbose: bool, capacity_timeout: Option<Duration>, until: Until) -> Self {
        Self {
            client: &session.client,
            style: session.style,
            progress: Progress::new(is_verbose),
            steps: StepChanges::default(),
            capacity_timeout,
            until,
            is_silent: shows_timeline(is_verbose),
        }
    }

    /// Follows what a complete evaluation has begun.
    pub async fn after(&mut self, evaluation: &Evaluation) -> anyhow::Result<Ending> {
        if self.is_silent && evaluation.failed_tg_allocs.values().any(lacks_driver_everywhere) {
            return Ok(Ending::Unplaced);
        }
        let verdict = self.progress.verdict(evaluation);
        if self.until == Until::EndedOrWaiting && matches!(evaluation.r#type, JobType::Service | JobType::System) {
            self.until_settled(evaluation).await?;
        }
        self.print(verdict)?;
        if evaluation.r#type == JobType::Batch {
            self.print_steps(&evaluation.job_id).await?;
        }
        if evaluation.deployment_id.is_empty() || self.deployment_ended_earlier(evaluation).await? {
            return Ok(if evaluation.failed_tg_allocs.is_empty() { Ending::Done } else { Ending::Unplaced });
        }
        self.until_deployed(&evaluation.deployment_id).await
    }

    /// Whether the deployment had ended before the evaluation was created. Its result then does not concern the current request.
    async fn deployment_ended_earlier(&self, evaluation: &Evaluation) -> anyhow::Result<bool> {
        let deployment = retry(|| self.client.deployment(&evaluation.deployment_id)).await?;
        let is_over = deployment.status.is_terminal();
        Ok(is_over && deployment.modify_index < evaluation.create_index)
    }

    /// Follows an evaluation and those that it is merged into. Fails unless the last one is complete.
    pub async fn until_complete(&mut self, evaluation_id: &str) -> anyhow::Result<Evaluation> {
        let shown = self.progress.id(evaluation_id).to_owned();
        self.print(vec![Line::Headline(format!("Monitoring evaluation {shown:?}"))])?;
        let mut evaluation = self.until_evaluated(evaluation_id).await?;
        while evaluation.status == EvalStatus::Canceled && !evaluation.next_eval.is_empty() {
            // The evaluation was merged into another evaluation of the same job.
            let next = evaluation.next_eval;
            evaluation = self.until_evaluated(&next).await?;
        }
        if evaluation.status != EvalStatus::Complete {
            self.print(self.progress.verdict(&evaluation))?;
            if !evaluation.next_eval.is_empty() {
                let next = self.progress.id(&evaluation.next_eval).to_owned();
                self.print(vec![Line::Headline(format!("It will be tried again by evaluation {next:?}"))])?;
            }
            anyhow::bail!("evaluation {shown:?} ended as {}", evaluation.status);
        }
        Ok(evaluation)
    }

    async fn until_evaluated(&mut self, id: &str) -> anyhow::Result<Evaluation> {
        let mut index = 0;
        loop {
            let response = retry(|| self.client.await_evaluation(id, index, WAIT)).await?;
            let lines = self.progress.evaluation(&response.value);
            self.print(lines)?;
            let allocations = retry(|| self.client.evaluation_allocations(id)).await?;
            let lines = self.progress.allocations(&allocations, response.value.create_index);
            self.print(lines)?;
            if evaluation_ended(&response.value) {
                return Ok(response.value);
            }
            index = next_index(index, &response).await;
        }
    }

    async fn until_settled(&mut self, evaluation: &Evaluation) -> anyhow::Result<()> {
        let mut index = 0;
        loop {
            let response = retry(|| self.client.await_evaluation_allocations(&evaluation.id, index, POLL_INTERVAL)).await?;
            let lines = self.progress.allocations(&response.value, evaluation.create_index);
            self.print(lines)?;
            if settled(&response.value) {
                return Ok(());
            }
            // Nothing changed during the query. The allocations may be stuck, for instance on missing template data.
            if response.index == index {
                self.print_problems(&evaluation.job_id).await?;
                // They also stay pending after their deployment has failed.
                if !evaluation.deployment_id.is_empty() {
                    let deployment = retry(|| self.client.deployment(&evaluation.deployment_id)).await?;
                    if deployment.status.is_terminal() && deployment.modify_index >= evaluation.create_index {
                        return Ok(());
                    }
                }
            }
            index = next_index(index, &response).await;
        }
    }

    pub async fn until_deployed(&mut self, id: &str) -> anyhow::Result<Ending> {
        let deployment = self.watch_deployment(id).await?;
        let shown = self.progress.id(id).to_owned();
        match deployment.status {
            DeploymentStatus::Failed => {
                self.print(vec![Line::Headline(format!("Deployment {shown:?} failed: {}", deployment.status_description))])?;
                let mut rollback = None;
                if self.was_reverted(&deployment).await?
                    && let Some(id) = self.next_deployment(&deployment).await?
                {
                    rollback = Some(self.watch_deployment(&id).await?.status);
                }
                Ok(Ending::Failed { deployment: Box::new(deployment), rollback })
            }
            DeploymentStatus::Cancelled => {
                self.print(vec![Line::Headline(format!("Deployment {shown:?} was cancelled: {}", deployment.status_description))])?;
                Ok(Ending::Cancelled(Box::new(deployment)))
            }
            DeploymentStatus::Successful => Ok(Ending::Done),
            _ if !deployment_ended_or_waits(&deployment) => {
                if !self.is_silent {
                    self.print_missing_capacity(&deployment).await?;
                }
                Ok(Ending::Unplaced)
            }
            _ => {
                self.print(vec![Line::Headline(format!("Deployment {shown:?} waits: {}", deployment.status_description))])?;
                Ok(Ending::Waits(Box::new(deployment)))
            }
        }
    }

    async fn watch_deployment(&mut self, id: &str) -> anyhow::Result<Deployment> {
        let shown = self.progress.id(id).to_owned();
        self.print(vec![Line::Headline(format!("Monitoring deployment {shown:?}"))])?;
        let mut index = 0;
        let mut checks = FailingChecks::default();
        let mut has_named_deadline = false;
        let mut unplaced_since: Option<Instant> = None;
        loop {
            let response = retry(|| self.client.await_deployment(id, index, POLL_INTERVAL)).await?;
            let problems = self.print_problems(&response.value.job_id).await?;
            let lines = self.progress.deployment(&response.value);
            let has_changed = !lines.is_empty();
            self.print(lines)?;
            if has_changed && response.value.task_groups.values().any(|group| group.unhealthy_allocs > 0) {
                let allocations = retry(|| self.client.deployment_allocations(id)).await?;
                let lines = self.progress.unhealthy(&allocations);
                self.print(lines)?;
            }
            let may_return_early = self.until == Until::EndedOrWaiting;
            if response.value.status.is_terminal() || may_return_early && deployment_ended_or_waits(&response.value) {
                if nomad::is_active() {
                    let facts = nomad::deployment::facts(&response.value, shown == id);
                    print(&format!("\n{}", nomad::deployment::render(&response.value, &facts, self.style)))?;
                }
                return Ok(response.value);
            }
            if !self.is_silent {
                self.print(checks.news(self.client, &response.value).await)?;
            }
            let failed = problems.iter().find(|problem| problem.kind == ProblemKind::Failed);
            if let Some(group) = failed.and_then(|problem| response.value.task_groups.get(&problem.group))
                && may_return_early
                && !std::mem::replace(&mut has_named_deadline, true)
            {
                self.print(vec![Line::Detail(giving_up(group, Timestamp::now()))])?;
            }
            // Missing capacity can be temporary: a node may be about to join, or another job may end.
            unplaced_since = problems.iter().any(is_unplaced).then(|| unplaced_since.unwrap_or_else(Instant::now));
            let waited = unplaced_since.map(|since| since.elapsed());
            let has_waited = self.capacity_timeout.zip(waited).is_some_and(|(timeout, waited)| waited >= timeout);
            if may_return_early && has_waited && !has_changed && lacks_only_capacity(&response.value, &problems) {
                return Ok(response.value);
            }
            index = next_index(index, &response).await;
        }
    }

    /// Prints which capacity a deployment lacks. Only the user, a new node or the end of another job can provide it.
    async fn print_missing_capacity(&self, deployment: &Deployment) -> io::Result<()> {
        let shown = self.progress.id(&deployment.id);
        let count = |of: fn(&DeploymentState) -> u64| deployment.task_groups.values().map(of).sum::<u64>();
        let (healthy, wanted) = (count(|group| group.healthy_allocs), count(|group| group.desired_total));
        self.print(vec![Line::Headline(format!(
            "Deployment {shown:?} waits for capacity: {healthy} of {wanted} allocations are healthy"
        ))])?;
        let mut condition = self.condition(&deployment.job_id).await.unwrap_or_default();
        condition.problems.retain(is_unplaced);
        let problems = Problems::of(self.client, &condition).await;
        if !problems.is_empty() {
            print(&problems.render(None, self.style))?;
        }
        let namespace = match self.client.namespace() {
            None | Some("default") => String::new(),
            Some(other) => format!(" -namespace {other}"),
        };
        print(&format!(
            "The others start as soon as there is capacity. This waits for them:\n  pannier deployment status{namespace} -monitor {shown}"
        ))
    }

    /// `None` if the request fails, for instance because the job was deleted.
    async fn condition(&self, job: &str) -> Option<JobCondition> {
        self.client.job_summary(job).await.ok()?.condition
    }

    /// Prints what is new about the job's steps, or that the job waits for earlier runs. Returns its [`Self::condition`].
    async fn print_steps(&mut self, job: &str) -> io::Result<Option<JobCondition>> {
        let Ok(summary) = self.client.job_summary(job).await else { return Ok(None) };
        if self.is_silent {
            return Ok(summary.condition);
        }
        if let Some(waiting) = summary.condition.as_ref().filter(|condition| condition.status == ConditionStatus::Waiting) {
            print(&format!("Job {job:?} is {}", condition::sentence(waiting)))?;
        } else if let Some(text) = self.steps.report(&summary, self.style) {
            print(&text)?;
        }
        Ok(summary.condition)
    }

    /// Prints the job's problems that have not been printed yet. Returns all of its problems.
    async fn print_problems(&mut self, job: &str) -> io::Result<Vec<JobProblem>> {
        let Some(condition) = self.print_steps(job).await? else { return Ok(Vec::new()) };
        if self.is_silent {
            return Ok(condition.problems);
        }
        let unreported = JobCondition { problems: self.progress.new_problems(&condition.problems), ..condition };
        let problems = Problems::of(self.client, &unreported).await;
        if !problems.is_empty() {
            print(&problems.render(None, self.style))?;
        }
        Ok(condition.problems)
    }

    /// Whether the job was reverted to its last stable version. A revert creates a new version, so the version number has increased.
    async fn was_reverted(&self, failed: &Deployment) -> anyhow::Result<bool> {
        if !failed.task_groups.values().any(|group| group.auto_revert) {
            return Ok(false);
        }
        Ok(retry(|| self.client.job(&failed.job_id)).await?.version > failed.job_version)
    }

    /// The deployment created after `failed`. `None` if none appears in time.
    async fn next_deployment(&self, failed: &Deployment) -> anyhow::Result<Option<String>> {
        for _ in 0..MAX_ROLLBACK_POLLS {
            let latest = retry(|| self.client.latest_deployment(&failed.job_id)).await?;
            if let Some(latest) = latest.filter(|latest| latest.create_index > failed.create_index) {
                return Ok(Some(latest.id));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(None)
    }

    pub fn print(&self, lines: Vec<Line>) -> io::Result<()> {
        if self.is_silent {
            return Ok(());
        }
        for line in lines {
            let moment = time::at(Timestamp::now().0);
            match line {
                Line::Headline(text) => print(&self.style.bold(&format!("==> {moment}: {text}")))?,
                Line::Detail(text) => print(&format!("    {moment}: {text}"))?,
            }
        }
        Ok(())
    }
}

/// Only an operator can mend this. Other reasons for which nodes are excluded can pass, such as a volume that is being made.
fn lacks_driver_everywhere(metric: &AllocationMetric) -> bool {
    metric.nodes_evaluated > 0 && metric.constraint_filtered.get("missing drivers") == Some(&metric.nodes_evaluated)
}
