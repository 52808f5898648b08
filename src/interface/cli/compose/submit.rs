//! Submits the jobs of a project and waits for its services. After a failure, the cluster goes back to what it ran before.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::anyhow;
use serde_json::Value;

use super::deployed::{self, DeployedProject, name_of};
use super::interrupts::Interrupts;
use super::prepare::Prepared;
use super::progress::{self, Goal, Need, Restored, SubmittedJob};
use super::service_state::{is_paused, is_stopped, task};
use super::variables::{self, StoredVariables};
use super::{containers, merge};
use crate::connection::Session;
use crate::output::note;
use crate::resolve::JobTarget;
use crate::wait::stop::StoppingJob;
use pannier_client::{Client, ClientError, StopOptions};
use pannier_compose::Variable;
use pannier_model::event_cause::EventCause;
use pannier_model::event_kind;
use pannier_wire::types::allocation::{AllocationListStub, ControlAction};
use pannier_wire::types::job::{JobRegisterRequest, JobRevertRequest};
use pannier_wire::types::status::{ClientStatus, DeploymentStatus, DesiredStatus};

const LEFT: &str = "The project is left as it is; `pannier compose down` stops it.";
const UNFINISHED: &str = "The change is neither finished nor undone: services may differ in their versions and passwords. \
    `pannier compose ps` shows them, `pannier compose up` applies the file, and `pannier compose down` stops the project.";

/// Makes the cluster run the project. `rolls_back`: whether a service that fails undoes the change.
///
/// # Errors
/// When the cluster refuses the project, or a service does not reach the goal.
pub async fn deploy(session: &Session, prepared: Prepared, goal: Goal, rolls_back: bool) -> anyhow::Result<()> {
    Box::pin(deploy_until(session, prepared, goal, rolls_back, &mut Interrupts::default())).await.map(drop)
}

/// Like [`deploy`], and returns the changed project. Ctrl-C is treated like a failure, but gives `None`.
pub async fn deploy_until(
    session: &Session,
    prepared: Prepared,
    goal: Goal,
    rolls_back: bool,
    interrupts: &mut Interrupts,
) -> anyhow::Result<Option<DeployedProject>> {
    let Prepared { before, containers, requests, variables, awaited } = prepared;
    let interrupted = |text: &str| -> anyhow::Result<Option<DeployedProject>> {
        note(&format!("\n{text}"));
        Ok(None)
    };
    let mut change = Change { session, before, awaited, variables: StoredVariables::default(), jobs: Vec::new(), retried: Vec::new() };
    // A write whose response is not read could not be undone.
    let Some(submitted) = interrupts.until_second(Box::pin(change.submit(&variables, requests))).await else {
        return interrupted(UNFINISHED);
    };
    let followed = match submitted {
        Ok(()) => interrupts.until_first(Box::pin(change.follow(&containers, goal))).await.transpose()?,
        Err(_) => None,
    };
    let failure = match (submitted, followed) {
        (Err(error), _) => error,
        (_, Some(None)) => {
            let stopped = interrupts.until_second(Box::pin(change.stop_unused(&containers))).await;
            return stopped.map_or_else(|| interrupted(UNFINISHED), |result| result.map(Some));
        }
        (_, Some(Some(failure))) if rolls_back => anyhow!(failure),
        (_, Some(Some(failure))) => return Err(anyhow!("{failure}\n\n{LEFT}")),
        (_, None) if rolls_back => {
            note("\nUndoing the change. Another Ctrl-C leaves at once.");
            anyhow!("`up` was interrupted")
        }
        (_, None) => return interrupted(&format!("The cluster goes on with the change. {LEFT}")),
    };
    let error = match interrupts.until_second(Box::pin(change.undo(&containers))).await {
        Some(Ok(None)) => failure,
        Some(Ok(Some(result))) => anyhow!("{failure:#}\n\n{result}"),
        Some(Err(error)) => anyhow!("{failure:#}\n\nThe change could not be undone: {error:#}"),
        None => anyhow!("{failure:#}\n\n{UNFINISHED}"),
    };
    if interrupts.has_any() { interrupted(&format!("Error: {error:#}")) } else { Err(error) }
}

/// What one `up` has changed so far.
struct Change<'a> {
    session: &'a Session,
    before: DeployedProject,
    awaited: BTreeMap<String, Need>,
    variables: StoredVariables,
    jobs: Vec<SubmittedJob>,
    /// Unchanged jobs whose failed steps or deployments run again. They have no other version to go back to.
    retried: Vec<String>,
}

impl Change<'_> {
    async fn submit(&mut self, variables: &[Variable], requests: Vec<JobRegisterRequest>) -> anyhow::Result<()> {
        self.variables.store(&self.session.client, variables).await?;
        // The job of the global services goes first: the other one is refused if it depends on a group that does not exist.
        for mut request in requests.into_iter().rev() {
            self.variables.mark(&mut request.job);
            let mut submitted = self.register(request).await?;
            if let Some(again) = self.retry_failures(&submitted).await? {
                self.retried.push(again.job.id.clone());
                submitted = again;
            }
            self.jobs.insert(0, SubmittedJob { awaited: Some(self.awaited.clone()), ..submitted });
        }
        Ok(())
    }

    fn submitted(&self) -> DeployedProject {
        DeployedProject { name: self.before.name.clone(), jobs: self.jobs.iter().map(|submitted| submitted.job.clone()).collect() }
    }

    /// Waits for all awaited services.
    async fn follow(&self, containers: &[AllocationListStub], goal: Goal) -> anyhow::Result<Option<String>> {
        match self.start_stopped(containers, goal).await? {
            None => progress::follow(self.session, &self.jobs, goal).await,
            failure => Ok(failure),
        }
    }

    /// Starts the awaited `containers` that are stopped and stay, each after its dependencies. Returns why that has failed.
    async fn start_stopped(&self, containers: &[AllocationListStub], goal: Goal) -> anyhow::Result<Option<String>> {
        let mut replaced = BTreeSet::new();
        for SubmittedJob { job, .. } in &self.jobs {
            if let Some(former) = self.before.job(&job.id).filter(|former| former.version != job.version) {
                replaced.extend(merge::replaced(&deployed::model(former.json())?, &deployed::model(job.json())?));
            }
        }
        let now = self.submitted();
        for service in now.start_order().concat().into_iter().filter(|name| self.awaited.contains_key(name) && !replaced.contains(name)) {
            let count = now.groups().find(|group| name_of(group) == service).and_then(|group| group["Count"].as_u64()).unwrap_or(1);
            let rows = self.settled(&service, containers, goal).await?;
            let own = || rows.iter().filter(|row| u64::from(deployed::number(row)) <= count);
            for row in own().filter(|row| is_paused(row)) {
                containers::control(&self.session.client, row, ControlAction::Resume, None).await?;
            }
            if !own().any(is_stopped) {
                continue;
            }
            let need = |block: &Value| match block["Condition"].as_str() {
                Some("healthy") => Need::Healthy,
                Some("succeeded") => Need::Succeeded,
                _ => Need::Started,
            };
            let awaited = Some(now.dependencies(&service).iter().map(|block| (name_of(block).to_owned(), need(block))).collect());
            let jobs: Vec<_> = self.jobs.iter().map(|job| SubmittedJob { awaited: awaited.clone(), ..job.clone() }).collect();
            if let Some(failure) = progress::follow(self.session, &jobs, Goal { needs_health: false, ..goal }).await? {
                return Ok(Some(failure));
            }
            for row in own().filter(|row| is_stopped(row)) {
                containers::restart(&self.session.client, row).await?;
            }
        }
        Ok(None)
    }

    /// The `containers` of a service. One that is moving may turn out to be stopped, so this waits until it has arrived.
    async fn settled(&self, service: &str, containers: &[AllocationListStub], goal: Goal) -> anyhow::Result<Vec<AllocationListStub>> {
        let mut own: Vec<_> = containers.iter().filter(|row| row.task_group == service).cloned().collect();
        let had_containers = self.before.groups().any(|group| name_of(group) == service && group["Count"].as_u64() > Some(0));
        let is_moving = |row: &AllocationListStub| {
            row.desired_status != DesiredStatus::Run || (row.client_status == ClientStatus::Pending && !is_stopped(row))
        };
        if had_containers && !self.before.is_step(service) && (own.is_empty() || own.iter().any(is_moving)) {
            let awaited = Some(BTreeMap::from([(service.to_owned(), Need::Started)]));
            let jobs: Vec<_> = self.jobs.iter().map(|job| SubmittedJob { awaited: awaited.clone(), ..job.clone() }).collect();
            // The last wait reports a failure.
            progress::follow(self.session, &jobs, Goal { needs_health: false, ..goal }).await?;
            own = self.before.existing(&self.session.client, &[service.to_owned()]).await?;
            let has_moved = |row: &AllocationListStub| {
                task(row).is_some_and(|task| task.events.iter().all(|event| event.r#type != event_kind::STARTED))
            };
            own.retain(|row| has_moved(row) || containers.iter().any(|earlier| earlier.id == row.id && is_stopped(earlier)));
        }
        Ok(own)
    }

    /// Tries an unchanged job again if an awaited service has failed. A changed job does that by itself.
    async fn retry_failures(&self, SubmittedJob { job, .. }: &SubmittedJob) -> anyhow::Result<Option<SubmittedJob>> {
        let client = &self.session.client;
        if self.before.job(&job.id).is_none_or(|former| former.version != job.version) {
            return Ok(None);
        }
        let steps = client.job_summary(&job.id).await?.steps;
        let has_failed_step = steps.iter().any(|step| self.awaited.contains_key(&step.group) && (step.is_failure || step.failed > 0));
        if !has_failed_step && !self.has_failed_in_deployment(&job.id, job.version).await? {
            return Ok(None);
        }
        let evaluation = match client.retry_job(&job.id, false).await {
            // Servers before 0.17 do not retry a deployment.
            Err(ClientError::Status { code: 400, .. }) if !has_failed_step => return Ok(None),
            response => response?.eval_id,
        };
        note("Starting again what has failed.");
        Ok(Some(SubmittedJob { job: client.job(&job.id).await?, evaluation, awaited: None }))
    }

    /// Whether the deployment of this version has failed, and has left an awaited service unhealthy or incomplete.
    async fn has_failed_in_deployment(&self, id: &str, version: u64) -> anyhow::Result<bool> {
        let Some(deployment) = self.session.client.latest_deployment(id).await? else { return Ok(false) };
        let mut awaited = self.awaited.keys().filter_map(|service| deployment.task_groups.get(service));
        Ok(deployment.job_version == version
            && deployment.status == DeploymentStatus::Failed
            && awaited.any(|group| group.unhealthy_allocs > 0 || group.placed_allocs < group.desired_total))
    }

    async fn register(&self, request: JobRegisterRequest) -> anyhow::Result<SubmittedJob> {
        let client = &self.session.client;
        let response = client.register_job(&request).await?;
        if !response.warnings.is_empty() {
            note(&format!("Warnings:\n{}", response.warnings));
        }
        let id = request.job["ID"].as_str().unwrap_or_default();
        // The count of a group that scales on requests changes without a new index.
        let former = self.before.job(id).filter(|former| former.scaling_blocks().next().is_none());
        let job = match former.filter(|former| former.job_modify_index == response.job_modify_index) {
            Some(unchanged) => unchanged.clone(),
            None => client.job(id).await?,
        };
        Ok(SubmittedJob { job, evaluation: response.eval_id, awaited: None })
    }

    /// Waits for the end of the surplus `containers`, and stops the jobs that have no services left. Returns the project after that.
    async fn stop_unused(&self, containers: &[AllocationListStub]) -> anyhow::Result<DeployedProject> {
        progress::until_surplus_has_ended(&self.session.client, &self.jobs, containers).await?;
        for job in self.before.jobs.iter().filter(|job| !job.stop && self.jobs.iter().all(|used| used.job.id != job.id)) {
            stop(&self.session.client, &job.id).await?;
            // No revert of the project brings a scheduled service back.
            if job.periodic.is_some() {
                variables::delete(&self.session.client, &variables::paths(job.json())).await;
            }
        }
        let now = self.submitted();
        let has_all = self.before.jobs.iter().all(|job| now.job(&job.id).is_some());
        if has_all { Ok(now) } else { DeployedProject::find(&self.session.client, &now.name).await }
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

    /// Lets the restored jobs run, also the `containers` that were stopped before the change.
    async fn confirm_rollback(&mut self, containers: &[AllocationListStub]) -> anyhow::Result<Restored> {
        let end = |row: &AllocationListStub| task(row).map(|task| (row.id.clone(), task.finished_at.clone()));
        let mut rows = self.before.existing(&self.session.client, &[]).await?;
        // One that has finished again meanwhile must not run a second time.
        rows.retain(|row| !is_stopped(row) || containers.iter().any(|earlier| end(earlier) == end(row)));
        if rows.iter().any(is_stopped)
            && let Some(failure) = self.start_stopped(&rows, Goal::STARTED).await?
        {
            return Ok(Restored::Failed(failure));
        }
        let restored = progress::confirm(self.session, &self.jobs).await?;
        if !matches!(restored, Restored::Failed(_)) || !self.is_image_volume_in_use().await? {
            return Ok(restored);
        }
        for SubmittedJob { job, .. } in std::mem::take(&mut self.jobs) {
            let mut job = job.json().clone();
            merge::groups_mut(&mut job).iter_mut().for_each(merge::stop_first);
            let submitted = self.register(JobRegisterRequest { job, ..JobRegisterRequest::default() }).await?;
            self.jobs.push(submitted);
        }
        progress::confirm(self.session, &self.jobs).await
    }

    /// Whether a new container was refused because it would hide what the old one has written to a `VOLUME` of its image.
    async fn is_image_volume_in_use(&self) -> anyhow::Result<bool> {
        for SubmittedJob { job, .. } in &self.jobs {
            let containers = self.session.client.job_allocations(&job.id, false).await?;
            let submitted = containers.iter().filter(|container| container.job_version >= job.version);
            let mut events = submitted.filter_map(task).flat_map(|task| &task.events);
            if events.any(|event| event.cause() == Some(EventCause::ImageVolumeInUse)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns what was done, for the user.
    async fn undo(&mut self, containers: &[AllocationListStub]) -> anyhow::Result<Option<String>> {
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
        self.jobs = restored;
        match self.confirm_rollback(containers).await? {
            Restored::Runs => Ok(Some(format!("The previous version runs again. {DEBUG}."))),
            Restored::NotHealthy(text) => Ok(Some(format!(
                "The previous version runs again, but has not passed its health check: {text}. `pannier compose ps` shows its state."
            ))),
            Restored::Failed(failure) => Ok(Some(format!("The previous version is registered again, but does not run: {failure}"))),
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
