//! The last words of a command that has followed a job: how it has ended, why, and what to do next.
//!
//! The exit code never depends on the requests of this module. What cannot be read is left out.

use crate::exit::{Exit, Outcome};
use crate::jobs::condition;
use crate::jobs::failures::plural;
use crate::jobs::instance_state::{TaskFailure, failing_check, missing_data};
use crate::output::print;
use crate::progress::{is_unplaced, short};
use crate::style::printable;
use pannier_client::Client;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::deployment::Deployment;
use pannier_wire::types::job::JobCondition;
use pannier_wire::types::status::{ConditionStatus, DeploymentStatus, ProblemKind};

/// Why following has ended.
pub enum Ending {
    /// All instances are placed, and their deployment, if any, has succeeded.
    Done,
    Unplaced,
    /// A node has found that the task of this instance can never start.
    CannotStart(Box<AllocationListStub>),
    /// The deployment is paused, or waits for a promotion, a window or a stage.
    Waits(Box<Deployment>),
    Failed {
        deployment: Box<Deployment>,
        rollback: Option<DeploymentStatus>,
    },
    Cancelled(Box<Deployment>),
}

impl Ending {
    pub fn exit(&self) -> Exit {
        match self {
            Self::Done | Self::Waits(_) => Exit::Ok,
            Self::Unplaced => Exit::NotAchieved,
            Self::CannotStart(_) | Self::Failed { .. } | Self::Cancelled(_) => Exit::DeploymentFailed,
        }
    }
}

#[must_use]
pub struct Verdict {
    pub exit: Exit,
    /// Whether the deployment goes on, although it cannot succeed.
    pub is_hopeless: bool,
    /// Empty under the name `nomad`.
    text: String,
}

impl Verdict {
    pub fn silent(exit: Exit) -> Self {
        Self { exit, is_hopeless: false, text: String::new() }
    }

    /// A log has had the details already, and gets a single line.
    pub(super) async fn of(client: &Client, job: &str, ending: &Ending, has_details: bool) -> Self {
        let condition = client.job_summary(job).await.ok().and_then(|summary| summary.condition);
        let Words { result, details, next } = Box::pin(Judge { client, job, condition }.words(ending)).await;
        let exit = ending.exit();
        let result = printable(&if exit == Exit::Ok { result } else { format!("Error: {result}") });
        let text = if has_details && exit != Exit::Ok {
            [vec![String::new(), result], details, vec![next]].concat().join("\n")
        } else {
            format!("{result} {next}")
        };
        Self { exit, is_hopeless: matches!(ending, Ending::CannotStart(_)), text: text.trim_end().to_owned() }
    }

    /// For a caller that would otherwise go on waiting.
    pub fn into_error(self) -> anyhow::Error {
        anyhow::anyhow!("{}", self.text.trim_start().trim_start_matches("Error: "))
    }

    /// # Errors
    /// When standard output is closed.
    pub fn print(self) -> Outcome {
        if !self.text.is_empty() {
            print(&self.text)?;
        }
        Ok(self.exit)
    }
}

#[derive(Default)]
struct Words {
    result: String,
    details: Vec<String>,
    /// What happens now, and a command.
    next: String,
}

struct Judge<'a> {
    client: &'a Client,
    job: &'a str,
    condition: Option<JobCondition>,
}

impl Judge<'_> {
    async fn words(&self, ending: &Ending) -> Words {
        let job = self.job;
        match ending {
            Ending::Done => self.done(),
            Ending::Unplaced => self.unplaced().await,
            Ending::CannotStart(row) => {
                let cause = TaskFailure::newest(&row.task_states).map(|failure| failure.sentence()).unwrap_or_default();
                Words { result: format!("on node {}, {cause}.", row.node_name), next: self.way_back(row).await, ..Words::default() }
            }
            Ending::Waits(deployment) if needs_promotion(deployment) => Words {
                result: format!("The canaries of version {} of job {job:?} wait for their promotion.", deployment.job_version),
                next: format!("`{}` updates the other instances.", self.command("promote")),
                ..Words::default()
            },
            Ending::Waits(deployment) => Words {
                result: format!("Version {} of job {job:?} waits: {}.", deployment.job_version, deployment.status_description),
                next: self.status_hint(),
                ..Words::default()
            },
            Ending::Failed { deployment, rollback } => self.failed(deployment, rollback.as_ref()).await,
            Ending::Cancelled(deployment) => Words {
                result: format!("version {} of {job:?} was not deployed: {}.", deployment.job_version, deployment.status_description),
                next: self.status_hint(),
                ..Words::default()
            },
        }
    }

    fn done(&self) -> Words {
        let job = self.job;
        let Some(condition) = &self.condition else { return Words { result: format!("Job {job:?} is placed."), ..Words::default() } };
        match condition.problems.first() {
            Some(problem) => {
                let subject =
                    if problem.group.is_empty() { String::new() } else { format!("{} of {:?} ", instances(problem.count), problem.group) };
                Words {
                    result: format!("Job {job:?} has a problem: {subject}{}.", problem.message),
                    next: self.status_hint(),
                    ..Words::default()
                }
            }
            None if condition.status == ConditionStatus::Starting => {
                Words { result: format!("Job {job:?} is starting."), next: self.status_hint(), ..Words::default() }
            }
            None => Words { result: format!("Job {job:?} is {}.", condition::sentence(condition)), ..Words::default() },
        }
    }

    async fn unplaced(&self) -> Words {
        let condition = self.condition.clone().unwrap_or_default();
        let evaluations = self.client.job_evaluations(self.job).await.unwrap_or_default();
        let newest = evaluations.iter().filter(|row| !row.failed_tg_allocs.is_empty()).max_by_key(|row| row.modify_index);
        let changes = newest.into_iter().flat_map(|row| row.failed_tg_allocs.values()).flat_map(|metric| &metric.changes);
        let mut details: Vec<String> = changes.map(|change| format!("  - {}", printable(change))).collect();
        details.dedup();
        if !details.is_empty() {
            details.insert(0, "What would help:".to_owned());
        }
        let result = match condition.problems.iter().find(|problem| is_unplaced(problem)) {
            Some(problem) => format!("{} of {:?} in job {:?} {}.", instances(problem.count), problem.group, self.job, problem.message),
            None => format!("not all instances of {:?} could be placed.", self.job),
        };
        let next = match condition.running + condition.complete {
            0 => format!("The job waits. `{}` withdraws it.", self.command("stop")),
            _ => format!("The job waits for them. `{}` says more.", self.command("explain")),
        };
        Words { result, details, next }
    }

    async fn failed(&self, deployment: &Deployment, rollback: Option<&DeploymentStatus>) -> Words {
        let rows = self.client.deployment_allocations(&deployment.id).await.unwrap_or_default();
        let failure = rows.iter().find_map(|row| Some((row, TaskFailure::newest(&row.task_states).filter(|failure| !failure.is_past())?)));
        let mut words = Words::default();
        let mut cause = deployment.status_description.clone();
        if let Some((row, failure)) = &failure {
            cause = failure.sentence();
            words.details = condition::last_output(self.client, &row.id, failure.task).await;
        } else if let Some(check) = rows.iter().find_map(failing_check) {
            cause = format!("{cause}. {check}");
        } else if let Some(missing) = rows.iter().find_map(missing_data) {
            cause = missing;
        }
        if !words.details.is_empty() {
            words.details.insert(0, "Its last output:".to_owned());
        }
        words.result = format!("version {} of {:?} failed: {cause}.", deployment.job_version, self.job);
        let problems = self.condition.iter().flat_map(|condition| &condition.problems);
        let revert = problems.filter(|problem| problem.kind == ProblemKind::Deployment).find_map(|problem| problem.commands.first());
        words.next = match (rollback, revert, failure) {
            (Some(DeploymentStatus::Successful), ..) => "The previous version runs again.".to_owned(),
            (Some(_), ..) => format!("The previous version does not run yet either. {}", self.status_hint()),
            (None, Some(command), _) => format!("`{command}` rolls back."),
            (None, None, Some((row, _))) => format!("`pannier alloc status{} {}` shows its events.", self.namespace_flag(), short(&row.id)),
            (None, None, None) => self.status_hint(),
        };
        words
    }

    /// For a version whose instance cannot start.
    async fn way_back(&self, row: &AllocationListStub) -> String {
        let versions = self.client.job_versions(self.job, false).await.map(|found| found.versions).unwrap_or_default();
        let deployment = self.client.latest_deployment(self.job).await.ok().flatten().unwrap_or_default();
        let reverts = deployment.task_groups.get(&row.task_group).is_some_and(|group| group.auto_revert);
        match versions.iter().find(|version| version.stable && !version.stop && version.version < row.job_version) {
            Some(stable) if reverts => {
                format!("The job rolls back at its `progress_deadline`. `{} {}` does so now.", self.command("revert"), stable.version)
            }
            Some(stable) => format!("The job keeps trying. `{} {}` rolls back.", self.command("revert"), stable.version),
            None => format!("The job keeps trying. Correct it and run it again, or withdraw it with `{}`.", self.command("stop")),
        }
    }

    fn status_hint(&self) -> String {
        format!("`{}` says more.", self.command("status"))
    }

    fn command(&self, verb: &str) -> String {
        format!("pannier job {verb}{} {}", self.namespace_flag(), quoted(self.job))
    }

    fn namespace_flag(&self) -> String {
        self.client.namespace().map(namespace_flag).unwrap_or_default()
    }
}

fn needs_promotion(deployment: &Deployment) -> bool {
    deployment.status == DeploymentStatus::Running
        && deployment.task_groups.values().any(|group| group.desired_canaries > 0 && !group.promoted)
}

/// Such as `2 instances`.
pub fn instances(count: u32) -> String {
    format!("{count} instance{}", plural(count.into()))
}
