//! A batch job with one container, which exists for one command of the user.

use anyhow::bail;

use super::deployed;
use super::prepare::registration;
use super::release::{self, Goal, Need};
use super::variables::StoredVariables;
use crate::allocations::channel::RemoteTask;
use crate::connection::Session;
use pannier_client::{Client, StopOptions};
use pannier_compose::{Jobspec, Variable};
use pannier_wire::types::job::{JobPlanRequest, JobRegisterRequest};
use pannier_wire::types::status::JobStatus;

/// How often [`reserve`] asks for its job.
const MAX_POLLS: u32 = 50;

/// An id that no other job has.
pub fn new_id(prefix: &str) -> String {
    format!("{prefix}{:08x}", pannier_util::random::random_u128() as u32)
}

/// Like [`new_id`], with a name that the user has given. Fails while another command has the name.
pub async fn named_id(client: &Client, prefix: &str, name: &str) -> anyhow::Result<String> {
    // The id is a part of the paths of variables, which have no dots.
    let prefix = format!("{prefix}{}-", name.replace('.', "-"));
    let id = new_id(&prefix);
    let has_name = |other: &str| other.len() == id.len() && other.bytes().skip(prefix.len()).all(|byte| byte.is_ascii_hexdigit());
    let jobs = super::target::unless_denied(client.list_jobs(prefix.as_str()).await)?;
    if let Some(other) = jobs.iter().find(|job| job.status != JobStatus::Dead && has_name(&job.id)) {
        bail!("the name {name:?} is in use; wait for that command, or end it with `pannier job stop {}`", other.id);
    }
    Ok(id)
}

/// Whether a plan of the job fails for another reason than the caller's permissions.
pub async fn is_refused(client: &Client, jobspec: &Jobspec) -> anyhow::Result<bool> {
    let plan = JobPlanRequest { job: registration(jobspec.clone(), client)?.job, ..JobPlanRequest::default() };
    Ok(client.plan_job(&jobspec.id, &plan).await.is_err_and(|error| !error.is_forbidden()))
}

/// Like [`start`], for a job without variables.
pub async fn start_text(session: &Session, jobspec: Jobspec) -> anyhow::Result<RemoteTask> {
    start(session, registration(jobspec, &session.client)?, &[]).await
}

/// Returns the container when it has started. [`remove`] has to follow, also after an error.
pub async fn start(session: &Session, mut request: JobRegisterRequest, variables: &[Variable]) -> anyhow::Result<RemoteTask> {
    let (client, mut stored) = (&session.client, StoredVariables::default());
    let job = deployed::model(&request.job)?;
    let id = job.key.id.to_string();
    Box::pin(reserve(client, &id, &request)).await?;
    stored.store(client, variables).await?;
    stored.mark(&mut request.job);
    let evaluation = client.register_job(&request).await?.eval_id;
    let goal = Goal::of(job.groups.iter().map(|group| group.name.to_string()), Need::Started);
    Box::pin(release::until_job_has_started(session, &id, evaluation, &goal)).await?;
    let Some(row) = client.job_allocations(&id, false).await?.pop() else { bail!("the job {id} was stopped") };
    Ok(RemoteTask { client: client.clone(), allocation: row.id, name: row.task_group, user: None })
}

/// The token of a project reaches the job and its variables only while the job exists. So it first registers it without a container.
async fn reserve(client: &Client, id: &str, request: &JobRegisterRequest) -> anyhow::Result<()> {
    if !is_hidden(client, id).await {
        return Ok(());
    }
    let mut job = request.job.clone();
    for group in job["TaskGroups"].as_array_mut().into_iter().flatten() {
        group["Count"] = 0.into();
    }
    client.register_job(&JobRegisterRequest { job, ..JobRegisterRequest::default() }).await?;
    // The server that answers may be behind the leader.
    for _ in 0..MAX_POLLS {
        if !is_hidden(client, id).await {
            break;
        }
        tokio::time::sleep(super::containers::POLL_INTERVAL).await;
    }
    Ok(())
}

async fn is_hidden(client: &Client, id: &str) -> bool {
    client.job(id).await.is_err_and(|error| error.is_denied())
}

/// Deletes the job's variables, and then purges it: the rights for them may end with the job.
pub async fn remove(client: &Client, id: &str) -> anyhow::Result<()> {
    let exists = super::target::unless_denied(deployed::job(client, id).await)?.is_some();
    if exists {
        super::containers::stop_job(client, id).await?;
    }
    let own = format!("nomad/jobs/{id}");
    for variable in super::target::unless_denied(client.list_variables(own.as_str().into()).await.map(|list| list.value))? {
        if variable.path.strip_prefix(&own).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
            client.delete_variable(&variable.path, None).await?;
        }
    }
    if exists {
        client.stop_job(id, &StopOptions { purge: true, ..StopOptions::default() }).await?;
    }
    Ok(())
}
