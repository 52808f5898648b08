//! `job run`: register a job and follow its deployment.

use clap::Args;

use super::children;
use crate::compose::as_job;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::jobs::jobspec_input::{self, JobspecArgs, JobspecInput};
use crate::output::{note, print, print_json};
use crate::wait::{AwaitedJob, WaitFlags};
use crate::{follow, ingress};
use pannier_client::ClientError;
use pannier_util::clock::Timestamp;
use pannier_util::shell::namespace_flag;
use pannier_wire::KnownError;
use pannier_wire::types::job::JobRegisterRequest;
use pannier_wire::types::job_fields::JobDocument;
use pannier_wire::types::status::{ConditionStatus, ProblemKind};

/// Submit a job, new or changed, and follow it until it is deployed
#[derive(Args)]
#[command(after_help = "\
Exit codes:
  0  the job was accepted, and its deployment was successful or waits for promotion; without one, all allocations were placed
  1  an error, or the deployment failed
  2  the job was accepted, but allocations could not be placed
  With -wait, the exit code of a batch job's task. For other jobs, 0 means that all instances are healthy.

Examples:
  pannier job run web.nomad.hcl
  pannier job run -var image=web:2 -detach web.nomad.hcl
  cat web.json | pannier job run -json -
  pannier job run compose.yaml
  pannier job run -wait backup.nomad.hcl
  pannier job run -check-index 42 web.nomad.hcl")]
pub struct RunArgs {
    #[command(flatten)]
    jobspec: JobspecArgs,
    /// Return as soon as the job is accepted, printing the evaluation's id
    #[arg(long)]
    detach: bool,
    /// Show evaluations and allocations with their full ids, also on a terminal
    #[arg(long)]
    verbose: bool,
    /// Print the job as JSON instead of submitting it
    #[arg(long)]
    output: bool,
    /// Submit only if the job's modify index is this one; 0 means that it must not exist
    #[arg(long, value_name = "INDEX")]
    check_index: Option<u64>,
    /// Keep the counts of the running job
    #[arg(long)]
    preserve_counts: bool,
    /// Keep the task resources of the running job
    #[arg(long)]
    preserve_resources: bool,
    /// Override soft policies
    #[arg(long)]
    policy_override: bool,
    /// Priority of the evaluation; the job's own by default
    #[arg(long, value_name = "PRIORITY")]
    eval_priority: Option<i64>,
    /// Open the job's page in a browser
    #[arg(long, hide = true)]
    ui: bool,
    #[command(flatten)]
    wait: WaitFlags,
    #[command(flatten)]
    connection: Connection,
}

impl RunArgs {
    pub async fn run(self) -> Outcome {
        let mut session = self.connection.open()?;
        let input = match self.output {
            true => jobspec_input::read_for_export(&self.jobspec, session.client.namespace())?,
            false => jobspec_input::read_for(&self.jobspec, &session.client).await?,
        };
        session.client = input.client(&session.client);
        if self.output {
            let mut job = input.job;
            pannier_jobspec::meta_notation::add(&mut job);
            print_json(&serde_json::json!({ "Job": job }))?;
            return Ok(Exit::Ok);
        }
        let request = JobRegisterRequest {
            job: input.job.clone(),
            submission: input.submission.clone(),
            enforce_index: self.check_index.is_some(),
            job_modify_index: self.check_index.unwrap_or(0),
            policy_override: self.policy_override,
            preserve_counts: self.preserve_counts,
            preserve_resources: self.preserve_resources,
            eval_priority: self.eval_priority.unwrap_or(0),
            ..Default::default()
        };
        let (response, mut release) = match &input.compose_project {
            Some(project) => {
                let released = Box::pin(as_job::release(&session.client, project, request)).await;
                released.map(|(response, release)| (response, Some(Box::new(release)))).map_err(explain_conflict)?
            }
            None => (session.client.register_job(&request).await.map_err(|error| explain_conflict(error.into()))?, None),
        };
        let warnings = input.unreported(&response.warnings);
        if !warnings.is_empty() {
            note(&format!("Warnings:\n{warnings}"));
        }
        if self.ui {
            crate::ui::open_job_page(&session.client, input.id());
        }
        if response.eval_id.is_empty() {
            // Periodic and parameterized jobs only run through their children.
            print("Job registration successful")?;
            let (job, now) = (&input.model, Timestamp::now());
            if let Some(next) = job.periodic.as_ref().filter(|_| job.is_scheduled()).and_then(|periodic| periodic.next_launch(now)) {
                print(&format!("Approximate next launch time: {}", children::launch_time(next, now)))?;
            }
            if self.wait.is_set() {
                note("There is no run to wait for: this job only launches other jobs");
            }
            return Ok(Exit::Ok);
        }
        if self.wait.is_set() {
            if !input.model.job_type.is_batch() {
                let exit = Box::pin(self.wait.until_healthy(&session, &input, &response, release.as_deref_mut(), self.verbose)).await?;
                if exit == Exit::Ok && !self.wait.result_json {
                    print_routes(&session, &input).await?;
                    print_backups(&session, &input).await?;
                }
                return Ok(exit);
            }
            if response.is_unchanged() {
                note(&format!(
                    "Job {0:?} is unchanged, so this is the result of its last run; `pannier job start {0}` runs it again",
                    input.id()
                ));
            }
            return self.wait.until_ended(&session, AwaitedJob { id: input.id(), index: response.job_modify_index }).await;
        }
        if self.detach {
            print(&format!("Job registration successful\nEvaluation ID: {}", response.eval_id))?;
            return Ok(Exit::Ok);
        }
        let verdict = match &mut release {
            Some(release) => Box::pin(release.follow_evaluation(&session, &response.eval_id, self.verbose)).await?,
            None => follow::until_verdict(&session, &response.eval_id, self.verbose).await?,
        };
        if response.is_unchanged() {
            print_unchanged(&session, &input, &response.eval_id).await?;
        }
        if verdict.exit == Exit::Ok {
            print_routes(&session, &input).await?;
            print_backups(&session, &input).await?;
        }
        verdict.print()
    }
}

/// Prints when the job's volumes are saved, and the reminder of a generated password.
async fn print_backups(session: &Session, input: &JobspecInput) -> anyhow::Result<()> {
    if input.model.groups.iter().flat_map(|group| group.volumes.values()).any(|volume| volume.backup.is_some()) {
        print(&crate::backups::overview(&session.client, input.id(), crate::backups::Reminder::Shown, session.style).await)?;
    }
    Ok(())
}

/// Prints where the job is reached, or why it is not. The job runs in any case, so a failed request is only a note.
async fn print_routes(session: &Session, input: &JobspecInput) -> anyhow::Result<()> {
    if !JobDocument::json_has_ingress(&input.job) {
        return Ok(());
    }
    match session.client.ingress_routes(input.id()).await {
        Ok(routes) if routes.is_empty() => {}
        Ok(routes) => print(&format!("\n{}", ingress::render(&routes, session.style)))?,
        // An older agent has no ingress.
        Err(error) if error.is_not_found() => {}
        Err(error) => note(&format!("The routes of the job cannot be shown: {error}")),
    }
    Ok(())
}

/// Prints why nothing happened, and how to run the job again.
async fn print_unchanged(session: &Session, input: &JobspecInput, evaluation: &str) -> anyhow::Result<()> {
    let id = input.id();
    if !session.client.evaluation_allocations(evaluation).await?.is_empty() {
        return Ok(());
    }
    let flag = session.client.namespace().map(namespace_flag).unwrap_or_default();
    let summary = session.client.job_summary(id).await?;
    let condition = summary.condition.unwrap_or_default();
    if let Some(failure) = condition.problems.iter().find(|problem| problem.kind == ProblemKind::Deployment) {
        let back = failure.commands.first().cloned().unwrap_or_else(|| format!("pannier job stop{flag} {id}"));
        let advice = format!("Correct the cause and submit the job again, or run `{back}`");
        return Ok(print(&format!("Job {id:?} is unchanged, and {}\n{advice}", failure.message))?);
    }
    let text = match condition.status {
        ConditionStatus::Failed if condition.problems.iter().any(|problem| !problem.next_try.is_empty()) => {
            format!("Job {id:?} is unchanged")
        }
        ConditionStatus::Asleep => format!("Job {id:?} is unchanged and asleep: the next request starts an instance"),
        ConditionStatus::Failed if condition.finished_at != 0 && !summary.steps.is_empty() => {
            format!("Job {id:?} is unchanged and has failed; `pannier job retry{flag} {id}` repeats what has failed or was skipped")
        }
        ConditionStatus::Complete | ConditionStatus::Failed if condition.finished_at != 0 => {
            let why = condition.problems.first().map(|problem| format!(" ({})", problem.message)).unwrap_or_default();
            format!("Job {id:?} is unchanged and has already ended{why}; `pannier job start{flag} {id}` runs it again")
        }
        _ => format!("Job {id:?} is unchanged: nothing was restarted; `pannier job restart{flag} {id}` restarts it"),
    };
    Ok(print(&text)?)
}

/// Adds advice to the error for a job that has changed since it was planned.
fn explain_conflict(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<ClientError>() {
        Some(cause @ ClientError::Status { message, .. }) if cause.known() == Some(KnownError::JobIndexConflict) => {
            anyhow::anyhow!("{}; the job was changed by someone else, so plan it again", message.trim())
        }
        _ => error,
    }
}
