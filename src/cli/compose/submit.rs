//! Submits the jobs of a project and waits for its services. After a failure, the cluster goes back to what it ran before.

use anyhow::anyhow;
use serde_json::Value;

use super::deployed::{self, DeployedProject};
use super::progress::{self, Goal, SubmittedJob};
use super::variables::StoredVariables;
use crate::connection::Session;
use crate::jobspec_input::report;
use crate::output::note;
use crate::resolve::JobTarget;
use crate::wait::stop::StoppingJob;
use pannier_api::client::{Client, StopOptions};
use pannier_api::names_node_pool;
use pannier_api::types::job::{JobRegisterRequest, JobSubmission};
use pannier_compose::{Jobspec, Project};
use pannier_jobspec::VariableSources;

/// Makes the cluster run the project. `rolls_back`: whether a service that fails undoes the change.
///
/// # Errors
/// When the cluster refuses the project, or a service does not reach the goal.
pub async fn deploy(session: &Session, project: &Project, goal: Goal, rolls_back: bool) -> anyhow::Result<()> {
    let client = &session.client;
    let before = DeployedProject::find(client, &project.name).await?;
    let mut requests = Vec::new();
    for jobspec in project.jobspecs() {
        if before.job(&jobspec.id).is_none() && deployed::job(client, &jobspec.id).await?.is_some() {
            return Err(deployed::foreign(&jobspec.id));
        }
        let job_modify_index = before.job(&jobspec.id).map_or(0, |job| job.job_modify_index);
        requests.push(JobRegisterRequest { enforce_index: true, job_modify_index, ..request(jobspec, client)? });
    }
    let mut change = Change { session, before, variables: StoredVariables::default(), jobs: Vec::new() };
    let failure = match change.submit(project, requests).await {
        Err(error) => error,
        Ok(()) => match progress::follow(session, &change.jobs, goal).await? {
            None => return change.stop_unused_jobs().await,
            Some(failure) if rolls_back => anyhow!(failure),
            Some(failure) => return Err(anyhow!("{failure}\n\nThe project is left as it is; `pannier compose down` stops it.")),
        },
    };
    Err(match change.undo().await {
        Ok(None) => failure,
        Ok(Some(result)) => anyhow!("{failure:#}\n\n{result}"),
        Err(error) => anyhow!("{failure:#}\n\nThe change could not be undone: {error:#}"),
    })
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
    let submission = (submission.source.len() <= crate::jobspec_input::MAX_SOURCE_BYTES).then_some(submission);
    Ok(JobRegisterRequest { job, submission, ..JobRegisterRequest::default() })
}

/// What one `up` has changed so far.
struct Change<'a> {
    session: &'a Session,
    before: DeployedProject,
    variables: StoredVariables,
    jobs: Vec<SubmittedJob>,
}

impl Change<'_> {
    async fn submit(&mut self, project: &Project, requests: Vec<JobRegisterRequest>) -> anyhow::Result<()> {
        self.variables.store(&self.session.client, &project.variables).await?;
        for request in requests {
            let job = self.register(request).await?;
            self.jobs.push(job);
        }
        Ok(())
    }

    async fn register(&self, mut request: JobRegisterRequest) -> anyhow::Result<SubmittedJob> {
        let client = &self.session.client;
        self.variables.mark(&mut request.job);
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

    /// Returns what was done, for the user.
    async fn undo(&mut self) -> anyhow::Result<Option<String>> {
        let client = &self.session.client;
        self.variables.undo(client).await?;
        let (mut restored, mut has_stopped) = (Vec::new(), false);
        for SubmittedJob { job, .. } in &self.jobs {
            match self.before.job(&job.id).filter(|former| !former.stop) {
                Some(former) if former.version == job.version => {}
                Some(former) => {
                    note("The update has failed. Going back to the previous version:");
                    let submission = client.job_submission(&job.id, former.version).await.ok();
                    let job: Value = former.json().clone();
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
            Some(failure) => Err(anyhow!(failure)),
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
