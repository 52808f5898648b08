//! Submits the jobs of a project and waits for its services. After a failure, the cluster goes back to what it ran before.

use anyhow::anyhow;
use serde_json::Value;

use super::deployed::{self, DeployedProject};
use super::interrupts::Interrupts;
use super::progress::{self, Goal, SubmittedJob};
use super::variables::StoredVariables;
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::jobs::jobspec_input::report;
use crate::output::note;
use crate::resolve::JobTarget;
use crate::wait::stop::StoppingJob;
use pannier_client::{Client, StopOptions};
use pannier_compose::{Jobspec, Project};
use pannier_jobspec::VariableSources;
use pannier_jobspec::json::shape::names_node_pool;
use pannier_wire::types::job::{JobRegisterRequest, JobRevertRequest, JobSubmission};

const LEFT: &str = "The project is left as it is; `pannier compose down` stops it.";
const UNFINISHED: &str = "The change is neither finished nor undone: services may differ in their versions and passwords. \
    `pannier compose ps` shows them, `pannier compose up` applies the file, and `pannier compose down` stops the project.";

/// Makes the cluster run the project. `rolls_back`: whether a service that fails undoes the change.
///
/// # Errors
/// When the cluster refuses the project, or a service does not reach the goal.
pub async fn deploy(session: &Session, project: &Project, goal: Goal, rolls_back: bool) -> anyhow::Result<()> {
    Box::pin(deploy_until(session, project, goal, rolls_back, &mut Interrupts::default())).await.map(drop)
}

/// Like [`deploy`]. Ctrl-C is treated like a failure, but gives [`Exit::Interrupted`].
pub async fn deploy_until(session: &Session, project: &Project, goal: Goal, rolls_back: bool, interrupts: &mut Interrupts) -> Outcome {
    let Some(prepared) = interrupts.until_first(Box::pin(prepare(&session.client, project))).await else { return Ok(Exit::Interrupted) };
    let (before, requests) = prepared?;
    let interrupted = |text: &str| -> Outcome {
        note(&format!("\n{text}"));
        Ok(Exit::Interrupted)
    };
    let mut change = Change { session, before, variables: StoredVariables::default(), jobs: Vec::new(), retried: Vec::new() };
    // A write whose response is not read could not be undone.
    let Some(submitted) = interrupts.until_second(Box::pin(change.submit(project, requests))).await else { return interrupted(UNFINISHED) };
    let followed = match submitted {
        Ok(()) => interrupts.until_first(Box::pin(progress::follow(session, &change.jobs, goal))).await.transpose()?,
        Err(_) => None,
    };
    let failure = match (submitted, followed) {
        (Err(error), _) => error,
        (_, Some(None)) => {
            let stopped = interrupts.until_second(Box::pin(change.stop_unused_jobs())).await;
            return stopped.map_or_else(|| interrupted(UNFINISHED), |result| result.map(|()| Exit::Ok));
        }
        (_, Some(Some(failure))) if rolls_back => anyhow!(failure),
        (_, Some(Some(failure))) => return Err(anyhow!("{failure}\n\n{LEFT}")),
        (_, None) if rolls_back => {
            note("\nUndoing the change. Another Ctrl-C leaves at once.");
            anyhow!("`up` was interrupted")
        }
        (_, None) => return interrupted(&format!("The cluster goes on with the change. {LEFT}")),
    };
    let error = match interrupts.until_second(Box::pin(change.undo())).await {
        Some(Ok(None)) => failure,
        Some(Ok(Some(result))) => anyhow!("{failure:#}\n\n{result}"),
        Some(Err(error)) => anyhow!("{failure:#}\n\nThe change could not be undone: {error:#}"),
        None => anyhow!("{failure:#}\n\n{UNFINISHED}"),
    };
    if interrupts.has_any() { interrupted(&format!("Error: {error:#}")) } else { Err(error) }
}

/// The project as the cluster has it, and the requests that change it.
async fn prepare(client: &Client, project: &Project) -> anyhow::Result<(DeployedProject, Vec<JobRegisterRequest>)> {
    let before = DeployedProject::find(client, &project.name).await?;
    super::binds::check(client, &before, &project.displaced_volumes).await?;
    let mut requests = Vec::new();
    for jobspec in project.jobspecs() {
        if before.job(&jobspec.id).is_none() && deployed::job(client, &jobspec.id).await?.is_some() {
            return Err(deployed::foreign(&jobspec.id));
        }
        let job_modify_index = before.job(&jobspec.id).map_or(0, |job| job.job_modify_index);
        requests.push(JobRegisterRequest { enforce_index: true, job_modify_index, ..request(jobspec, client)? });
    }
    Ok((before, requests))
}

fn request(Jobspec { id, text }: Jobspec, client: &Client) -> anyhow::Result<JobRegisterRequest> {
    let parsed = pannier_jobspec::parse_hcl(&text, &format!("{id}.nomad.hcl"), &VariableSources::default());
    let parsed = parsed.map_err(|problems| report("the converted project", &problems))?;
    let mut job = pannier_jobspec::json::job_to_value(&parsed.job);
    if let Some(namespace) = client.namespace() {
        job["Namespace"] = namespace.into();
    }
    if !names_node_pool(&parsed.as_written) {
        // The servers fill in the default pool of the namespace.
        job["NodePool"] = "".into();
    }
    let submission = JobSubmission { source: text, format: "hcl2".to_owned(), ..JobSubmission::default() };
    let submission = (submission.source.len() <= crate::jobs::jobspec_input::MAX_SOURCE_BYTES).then_some(submission);
    Ok(JobRegisterRequest { job, submission, ..JobRegisterRequest::default() })
}

/// What one `up` has changed so far.
struct Change<'a> {
    session: &'a Session,
    before: DeployedProject,
    variables: StoredVariables,
    jobs: Vec<SubmittedJob>,
    /// Unchanged jobs whose failed steps run again. They have no other version to go back to.
    retried: Vec<String>,
}

impl Change<'_> {
    async fn submit(&mut self, project: &Project, requests: Vec<JobRegisterRequest>) -> anyhow::Result<()> {
        self.variables.store(&self.session.client, &project.variables).await?;
        // The job of the global services goes first: the other one is refused if it depends on a group that does not exist.
        for mut request in requests.into_iter().rev() {
            self.variables.mark(&mut request.job);
            let mut submitted = self.register(request).await?;
            if let Some(again) = self.retry_failed_steps(&submitted).await? {
                self.retried.push(again.job.id.clone());
                submitted = again;
            }
            self.jobs.insert(0, submitted);
        }
        Ok(())
    }

    /// A changed job repeats its failed steps by itself.
    async fn retry_failed_steps(&self, SubmittedJob { job, .. }: &SubmittedJob) -> anyhow::Result<Option<SubmittedJob>> {
        let client = &self.session.client;
        let is_unchanged = self.before.job(&job.id).is_some_and(|former| former.version == job.version);
        if !is_unchanged || !client.job_summary(&job.id).await?.steps.iter().any(|step| step.is_failure || step.failed > 0) {
            return Ok(None);
        }
        note("Starting again what has failed.");
        let evaluation = client.retry_job(&job.id).await?.eval_id;
        Ok(Some(SubmittedJob { job: client.job(&job.id).await?, evaluation }))
    }

    async fn register(&self, request: JobRegisterRequest) -> anyhow::Result<SubmittedJob> {
        let client = &self.session.client;
        let response = client.register_job(&request).await?;
        if !response.warnings.is_empty() {
            note(&format!("Warnings:\n{}", response.warnings));
        }
        let job = client.job(request.job["ID"].as_str().unwrap_or_default()).await?;
        Ok(SubmittedJob { job, evaluation: response.eval_id })
    }

    /// A project needs its second job only while it has global services.
    async fn stop_unused_jobs(&self) -> anyhow::Result<()> {
        for job in self.before.jobs.iter().filter(|job| !job.stop && self.jobs.iter().all(|used| used.job.id != job.id)) {
            stop(&self.session.client, &job.id).await?;
        }
        Ok(())
    }

    /// Lets the servers restore job, digests and variables in one step. [`Self::undo`] then finds nothing left to write for these jobs.
    async fn revert_releases(&self) -> anyhow::Result<()> {
        let client = &self.session.client;
        for SubmittedJob { job, .. } in self.jobs.iter().rev().filter(|submitted| !self.retried.contains(&submitted.job.id)) {
            let Some(former) = self.before.job(&job.id).filter(|former| !former.stop && former.version != job.version) else { continue };
            let releases = client.job_versions(&job.id, false).await?.releases;
            if releases.iter().any(|release| release.version == former.version && release.recorded) {
                // The servers go back to the last stable version, which may be older.
                let has_gone_further = releases.first().and_then(|newest| newest.reverts_to).is_some_and(|target| target != former.version);
                let request = JobRevertRequest {
                    job_id: job.id.clone(),
                    job_version: former.version,
                    enforce_prior_version: Some(job.version + u64::from(has_gone_further)),
                    rerun: false,
                };
                // It is refused if the job has gone back by itself, or if the token may only register jobs.
                let _ = client.revert_job(&request).await;
            }
        }
        Ok(())
    }

    /// Returns what was done, for the user.
    async fn undo(&mut self) -> anyhow::Result<Option<String>> {
        let client = &self.session.client;
        self.revert_releases().await?;
        let has_written = self.variables.undo(client).await?;
        let (mut restored, mut has_stopped) = (Vec::new(), false);
        for SubmittedJob { job, .. } in self.jobs.iter().rev() {
            match self.before.job(&job.id).filter(|former| !former.stop) {
                Some(former) if former.version == job.version || self.retried.contains(&job.id) => {}
                Some(former) => {
                    note("Going back to the previous version:");
                    let submission = client.job_submission(&job.id, former.version).await.ok();
                    let versions = client.job_versions(&job.id, false).await?;
                    let is_back = !has_written && versions.releases.first().is_some_and(|newest| newest.reverts_to == Some(former.version));
                    let mut job: Value = former.json().clone();
                    match versions.versions.first().filter(|_| is_back) {
                        Some(newest) => job.clone_from(newest.json()),
                        None => self.variables.mark(&mut job),
                    }
                    restored.push(self.register(JobRegisterRequest { job, submission, ..JobRegisterRequest::default() }).await?);
                }
                None => {
                    stop(client, &job.id).await?;
                    has_stopped = true;
                }
            }
        }
        const DEBUG: &str = "`--no-rollback` leaves a failed project as it is";
        if restored.is_empty() {
            return Ok(has_stopped.then(|| format!("The project was stopped, and its volumes are kept. {DEBUG}.")));
        }
        match progress::follow(self.session, &restored, Goal::STARTED).await? {
            None => Ok(Some(format!("The previous version runs again. {DEBUG}."))),
            Some(failure) => Ok(Some(format!("The previous version is registered again, but does not run: {failure}"))),
        }
    }
}

/// Stops a job, and waits for the end of its containers.
pub async fn stop(client: &Client, id: &str) -> anyhow::Result<()> {
    let target = JobTarget { client: client.clone(), id: id.to_owned() };
    let stopping = StoppingJob::observe(&target).await?;
    client.stop_job(id, &StopOptions::default()).await?;
    stopping.until_ended().await
}
