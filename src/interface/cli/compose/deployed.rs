//! A project as the cluster has it: its jobs and their allocations.

use std::collections::BTreeSet;
use std::ops::Deref;

use anyhow::{Context as _, bail};
use serde_json::Value;

use super::target::unless_denied;
use crate::jobs::jobspec_input::report;
use pannier_client::{Client, ClientError};
use pannier_compose::Project;
use pannier_model::container::ONE_OFF_KEY;
use pannier_model::group::VolumeRequest;
use pannier_model::workflow::Dependency;
use pannier_model::{Job, TaskGroup};
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::job::JobSubmission;
use pannier_wire::types::job_fields::JobDocument;
use pannier_wire::types::status::{ClientStatus, DesiredStatus, JobType};

/// A job as the servers have sent it, with its model.
pub struct StoredJob {
    document: JobDocument,
    pub model: Job,
}

impl StoredJob {
    pub fn read(document: JobDocument) -> anyhow::Result<Self> {
        Ok(Self { model: stored_model(document.json())?, document })
    }

    pub fn meta(&self, key: &str) -> Option<&str> {
        self.model.meta.get(key).map(|value| &**value)
    }

    pub fn has_stages(&self) -> bool {
        self.model.staging.as_ref().is_some_and(|staging| !staging.stages.is_empty())
    }
}

impl Deref for StoredJob {
    type Target = JobDocument;

    fn deref(&self) -> &JobDocument {
        &self.document
    }
}

pub struct DeployedProject {
    pub name: String,
    /// Stopped ones included.
    pub jobs: Vec<StoredJob>,
}

impl DeployedProject {
    /// Without a job of the project, `jobs` is empty.
    ///
    /// # Errors
    /// When another job has the project's name.
    pub async fn find(client: &Client, name: &str) -> anyhow::Result<Self> {
        let mut jobs = Vec::new();
        for id in Project::job_ids(name) {
            let found = match job(client, &id).await {
                // Few projects have the job for global services, so a token may be for the main one alone.
                Err(error) if id != name && error.is_denied() => None,
                other => other?.map(StoredJob::read).transpose()?,
            };
            match found {
                Some(job) if job.meta(Project::META_KEY) == Some(name) => jobs.push(job),
                Some(_) if id == name => return Err(foreign(&id)),
                _ => {}
            }
        }
        for listed in unless_denied(client.list_jobs(Job::one_off_prefix(name).as_str()).await)?.iter().filter(|listed| listed.periodic) {
            jobs.extend(stored_job(client, &listed.id).await?.filter(|job| job.meta(ONE_OFF_KEY) == Some(name)));
        }
        Ok(Self { name: name.to_owned(), jobs })
    }

    /// Like [`Self::find`], for a project that must exist and have these services.
    pub async fn require(client: &Client, name: &str, services: &[String]) -> anyhow::Result<Self> {
        let project = Self::find(client, name).await?;
        if project.jobs.is_empty() {
            bail!("the cluster has no project {name:?}; `pannier compose up` starts it");
        }
        let known: Vec<&str> = project.jobs.iter().flat_map(|job| &job.task_groups).map(|group| group.name.as_str()).collect();
        if let Some(unknown) = services.iter().find(|service| !known.contains(&service.as_str())) {
            bail!("project {name:?} has no service {unknown:?}, only {}", known.join(", "));
        }
        Ok(project)
    }

    pub fn job(&self, id: &str) -> Option<&StoredJob> {
        self.jobs.iter().find(|job| job.id == id)
    }

    pub fn models(&self) -> Vec<Job> {
        self.jobs.iter().map(|job| job.model.clone()).collect()
    }

    /// Whether its file has `sites`. Only that gives a project stages.
    pub fn is_at_sites(&self) -> bool {
        self.jobs.iter().any(|job| !job.stop && job.has_stages())
    }

    /// The groups of the jobs that are not stopped.
    pub fn groups(&self) -> impl Iterator<Item = &TaskGroup> {
        self.jobs.iter().filter(|job| !job.stop).flat_map(|job| &job.model.groups)
    }

    /// The group of a service, unless its job is stopped.
    pub fn group(&self, service: &str) -> Option<&TaskGroup> {
        self.groups().find(|group| *group.name == *service)
    }

    pub fn services(&self) -> Vec<String> {
        self.groups().map(|group| group.name.to_string()).collect()
    }

    /// The `depends_on` blocks of a service.
    pub fn dependencies(&self, service: &str) -> &[Dependency] {
        self.group(service).map_or(&[], |group| &group.depends_on)
    }

    /// The services in rounds. Each comes after those that it depends on.
    pub fn start_order(&self) -> Vec<Vec<String>> {
        let (mut rounds, mut waiting) = (Vec::new(), self.services());
        while !waiting.is_empty() {
            let waits =
                |service: &String| self.dependencies(service).iter().any(|block| waiting.iter().any(|other| **other == *block.group));
            let (later, now): (Vec<_>, Vec<_>) = waiting.iter().cloned().partition(waits);
            // The servers refuse a cycle, so `now` has a service.
            waiting = if now.is_empty() { Vec::new() } else { later };
            rounds.push(now);
        }
        rounds
    }

    /// `services`, with those that they depend on.
    pub fn with_dependencies(&self, services: &[String]) -> BTreeSet<String> {
        let mut all: BTreeSet<String> = services.iter().cloned().collect();
        for service in self.start_order().concat().iter().rev() {
            if all.contains(service) {
                all.extend(self.dependencies(service).iter().map(|block| block.group.to_string()));
            }
        }
        all
    }

    /// Whether the service runs once for each version.
    pub fn is_step(&self, service: &str) -> bool {
        self.group(service).is_some_and(|group| group.run_once)
    }

    /// The `volume` blocks of all services.
    pub fn volume_requests(&self) -> impl Iterator<Item = &VolumeRequest> {
        self.jobs.iter().flat_map(|job| &job.model.groups).flat_map(|group| group.volumes.values())
    }

    /// The containers of `services`, or of all services if none is named: see [`containers`].
    pub async fn containers(&self, client: &Client, services: &[String]) -> Result<Vec<AllocationListStub>, ClientError> {
        let mut all = Vec::new();
        for job in &self.jobs {
            let mut rows = client.job_allocations_with_resources(&job.id).await?;
            // The containers of a renamed service run until their successors are ready.
            rows.retain(|row| !row.client_status.is_terminal() || job.task_groups.iter().any(|group| group.name == row.task_group));
            rows.retain(|row| services.is_empty() || services.contains(&row.task_group));
            all.extend(containers(&rows));
        }
        Ok(all)
    }

    /// Like [`Self::containers`], with the last run of each named service that has a schedule.
    pub async fn containers_and_runs(&self, client: &Client, services: &[String]) -> Result<Vec<AllocationListStub>, ClientError> {
        let mut all = self.containers(client, services).await?;
        for job in services.iter().filter_map(|service| self.scheduled_job(service)) {
            let runs = client.list_jobs(format!("{}/", job.id).as_str()).await?;
            if let Some(last) = runs.iter().max_by_key(|run| run.create_index) {
                all.extend(containers(&client.job_allocations(&last.id, false).await?));
            }
        }
        Ok(all)
    }

    pub fn scheduled_job(&self, service: &str) -> Option<&StoredJob> {
        self.job(&Project::scheduled_job_id(&self.name, service))
    }

    /// Like [`Self::containers`], without those that were removed.
    pub async fn existing(&self, client: &Client, services: &[String]) -> Result<Vec<AllocationListStub>, ClientError> {
        let mut rows = self.containers(client, services).await?;
        let is_wanted =
            |row: &AllocationListStub| row.desired_status == DesiredStatus::Run && self.job(&row.job_id).is_some_and(|job| !job.stop);
        rows.retain(|row| !row.client_status.is_terminal() || is_wanted(row));
        Ok(rows)
    }
}

/// The jobs of all projects that the token may see.
pub async fn all_jobs(client: &Client) -> Result<Vec<JobDocument>, ClientError> {
    let mut jobs = Vec::new();
    for listed in client.jobs_with_meta().await?.iter().filter(|listed| listed.meta.contains_key(Project::META_KEY)) {
        match job(client, &listed.id).await {
            Err(error) if error.is_denied() => {}
            other => jobs.extend(other?),
        }
    }
    Ok(jobs)
}

/// The jobs of other projects that are not stopped, as far as the token may see them.
pub async fn jobs_of_others(client: &Client, project: &str) -> anyhow::Result<Vec<StoredJob>> {
    let documents = unless_denied(all_jobs(client).await)?.into_iter().filter(|job| !job.stop);
    let mut jobs: Vec<StoredJob> = documents.map(StoredJob::read).collect::<anyhow::Result<_>>()?;
    jobs.retain(|job| job.meta(Project::META_KEY) != Some(project));
    Ok(jobs)
}

/// The model of a job that the servers have sent.
pub fn stored_model(job: &Value) -> anyhow::Result<Job> {
    pannier_jobspec::json::stored_job(job).context("the agent has sent a job that this program cannot read; use the agent's version")
}

/// The model of a job that is about to be sent.
pub fn model(job: &Value) -> anyhow::Result<Job> {
    let parsed = pannier_jobspec::json::job_from_value(job.clone());
    Ok(parsed.map_err(|problems| report("the project's job", &problems))?.job)
}

pub fn foreign(id: &str) -> anyhow::Error {
    anyhow::anyhow!("job {id:?} was not made from this Compose project, so it is left alone; choose another name with `-p NAME`")
}

pub async fn job(client: &Client, id: &str) -> Result<Option<JobDocument>, ClientError> {
    match client.job(id).await {
        Err(error) if error.is_not_found() => Ok(None),
        other => other.map(Some),
    }
}

pub async fn stored_job(client: &Client, id: &str) -> anyhow::Result<Option<StoredJob>> {
    job(client, id).await?.map(StoredJob::read).transpose()
}

/// The text from which this version of the job was made, if the servers have it and the token may read it.
pub async fn source(client: &Client, job: &JobDocument) -> Result<Option<JobSubmission>, ClientError> {
    match client.job_submission(&job.id, job.version).await {
        Err(error) if error.is_not_found() => Ok(None),
        other => unless_denied(other.map(Some)),
    }
}

/// The allocations that have not ended, and the newest one of each service without such. Ordered by name.
fn containers(rows: &[AllocationListStub]) -> Vec<AllocationListStub> {
    let is_shown = |row: &&AllocationListStub| {
        let is_preferred = |other: &AllocationListStub| !other.client_status.is_terminal() || other.create_index > row.create_index;
        // A running container of one node must not hide the failed one of another.
        let is_per_node = row.job_type == JobType::System && row.desired_status == DesiredStatus::Run;
        let is_same = |other: &AllocationListStub| other.task_group == row.task_group && (!is_per_node || other.node_id == row.node_id);
        !row.client_status.is_terminal() || !rows.iter().any(|other| is_same(other) && is_preferred(other))
    };
    let mut shown: Vec<_> = rows.iter().filter(is_shown).cloned().collect();
    shown.sort_by(|a, b| (&a.task_group, number(a), &a.node_name).cmp(&(&b.task_group, number(b), &b.node_name)));
    shown
}

pub fn is_running(row: &AllocationListStub) -> bool {
    row.client_status == ClientStatus::Running && row.desired_status == DesiredStatus::Run && !super::service_state::is_stopped(row)
}

/// Compose numbers the containers of a service from 1.
pub fn number(row: &AllocationListStub) -> u32 {
    let index = row.name.rsplit_once('[').and_then(|(_, index)| index.trim_end_matches(']').parse::<u32>().ok());
    index.unwrap_or(0).saturating_add(1)
}

/// Such as `web-1`.
pub fn container_name(row: &AllocationListStub) -> String {
    format!("{}-{}", row.task_group, number(row))
}
