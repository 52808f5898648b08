//! Works out the jobs that a command submits, from the files and from what the cluster runs. It only pushes files and pulls images.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use super::deployed::{self, DeployedProject, items, name_of};
use super::progress::Need;
use super::service_state::{is_stopped, task};
use super::variables::StoredVariables;
use super::{contents, empty_volumes, flags, merge, port_moves, pull, schedules, summary, target};
use crate::jobs::jobspec_input::{MAX_SOURCE_BYTES, report};
use crate::output::note;
use pannier_client::{Client, ClientError};
use pannier_compose::{Jobspec, Nodes, Options, Project, Variable};
use pannier_jobspec::json::shape::names_node_pool;
use pannier_jobspec::{Parsed, VariableSources};
use pannier_model::TaskGroup;
use pannier_model::event_cause::EventCause;
use pannier_model::pushed_image::{pinned_id, short_name};
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::job::{JobPlanRequest, JobRegisterRequest, JobSubmission};
use pannier_wire::types::job_fields::JobDocument;
use pannier_wire::types::status::ClientStatus;

/// What the command line asks for.
#[derive(Clone, Default)]
pub struct Request {
    /// Empty: all that are active.
    pub services: Vec<String>,
    pub skips_dependencies: bool,
    pub recreation: Recreation,
    pub pulls_always: bool,
    pub removes_orphans: bool,
    /// New services get no containers yet.
    pub only_creates: bool,
    /// An empty volume may take the place of one with data.
    pub starts_empty: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Recreation {
    #[default]
    IfChanged,
    Never,
    /// Also unchanged containers of the services that the command names.
    Named,
    All,
}

/// A change that is ready to be submitted.
pub struct Prepared {
    pub before: DeployedProject,
    pub containers: Vec<AllocationListStub>,
    /// The jobs of `before` that are missing here are stopped.
    pub requests: Vec<JobRegisterRequest>,
    pub variables: Vec<Variable>,
    /// The services that must run afterwards.
    pub awaited: BTreeMap<String, Need>,
}

impl Request {
    pub fn selected(&self, project: &Project) -> BTreeSet<String> {
        match self.services.as_slice() {
            [] => project.services.iter().map(|service| service.name.clone()).collect(),
            named if self.skips_dependencies => named.iter().cloned().collect(),
            named => project.with_dependencies(named),
        }
    }
}

impl Prepared {
    /// A change of the jobs that the cluster runs, without any file. A job that `edit` leaves without groups is stopped.
    pub async fn of_deployed(client: &Client, before: DeployedProject, edit: impl Fn(&mut Value)) -> anyhow::Result<Self> {
        let (containers, mut requests) = (before.existing(client, &[]).await?, Vec::new());
        for former in before.jobs.iter().filter(|job| !job.stop) {
            let mut job = former.json().clone();
            edit(&mut job);
            if !items(&job, "TaskGroups").is_empty() {
                requests.push(JobRegisterRequest {
                    job,
                    enforce_index: true,
                    job_modify_index: former.job_modify_index,
                    ..Default::default()
                });
            }
        }
        Ok(Self { before, containers, requests, variables: Vec::new(), awaited: BTreeMap::new() })
    }

    /// Starts services as they are deployed.
    pub async fn starting(client: &Client, project: DeployedProject, services: &BTreeSet<String>) -> anyhow::Result<Self> {
        let crashed = crashed(&project, &project.existing(client, &[]).await?);
        let edit = |job: &mut Value| {
            for group in merge::groups_mut(job).iter_mut().filter(|group| services.contains(name_of(group))) {
                merge::start_created(group);
                if crashed.contains(name_of(group)) {
                    merge::force_replacement(group);
                    merge::stop_first(group);
                }
            }
        };
        let awaited = services.iter().map(|name| (name.clone(), Need::Started)).collect();
        Ok(Self { awaited, ..Self::of_deployed(client, project, edit).await? })
    }
}

/// Converts the project for this cluster, and pushes the files that its jobs name. `options` learn what the token may not do.
pub async fn convert(
    client: &Client,
    before: &DeployedProject,
    options: &mut Options,
) -> anyhow::Result<(Project, Vec<JobRegisterRequest>)> {
    'conversion: loop {
        let project = flags::read(options)?;
        let (mut jobspecs, mut known) = (project.jobspecs(), Vec::new());
        for job in before.jobs.iter().filter(|_| !project.contents.is_empty()) {
            known.extend(deployed::model(job.json())?.images().map(str::to_owned));
        }
        for content in &project.contents {
            let name = match Box::pin(contents::provide(client, content, &known)).await {
                Err(error) if error.downcast_ref::<ClientError>().is_some_and(ClientError::is_denied) => {
                    options.target.can_push = false;
                    continue 'conversion;
                }
                other => other?,
            };
            jobspecs.iter_mut().for_each(|jobspec| jobspec.text = jobspec.text.replace(&content.placeholder(), &name));
        }
        let request = |jobspec: Jobspec| match project.parsed(&jobspec) {
            Some(parsed) => Ok(registration_of(parsed, jobspec.text, client)),
            None => registration(jobspec, client),
        };
        let requests = jobspecs.into_iter().map(request).collect::<anyhow::Result<Vec<_>>>()?;
        let has_nodes = options.target.nodes.as_ref().is_some_and(|nodes| nodes.only.is_some() || nodes.own.is_some());
        if let Some(first) = requests.first().filter(|_| project.home.is_some() && options.target.node.is_none() && has_nodes) {
            let plan = JobPlanRequest { job: first.job.clone(), ..JobPlanRequest::default() };
            if client.plan_job(first.job["ID"].as_str().unwrap_or_default(), &plan).await.is_err_and(|error| error.is_denied()) {
                options.target.nodes = Some(Nodes::default());
                continue;
            }
        }
        return Ok((project, requests));
    }
}

pub fn registration(Jobspec { id, text }: Jobspec, client: &Client) -> anyhow::Result<JobRegisterRequest> {
    let parsed = pannier_jobspec::parse_hcl(&text, &format!("{id}.nomad.hcl"), &VariableSources::default());
    Ok(registration_of(&parsed.map_err(|problems| report("the converted project", &problems))?, text, client))
}

fn registration_of(parsed: &Parsed, text: String, client: &Client) -> JobRegisterRequest {
    let mut job = pannier_jobspec::json::job_to_value(&parsed.job);
    if let Some(namespace) = client.namespace() {
        job["Namespace"] = namespace.into();
    }
    if !names_node_pool(&parsed.as_written) {
        // The servers fill in the default pool of the namespace.
        job["NodePool"] = "".into();
    }
    let submission = JobSubmission { source: text, format: "hcl2".to_owned(), ..JobSubmission::default() };
    let submission = (submission.source.len() <= MAX_SOURCE_BYTES).then_some(submission);
    JobRegisterRequest { job, submission, ..JobRegisterRequest::default() }
}

/// `outline` is the project without its binds. Prints the warnings.
pub async fn from_files(
    client: &Client,
    outline: &Project,
    options: &mut Options,
    request: &Request,
) -> anyhow::Result<(Project, Prepared)> {
    let before = DeployedProject::find(client, &outline.name).await?;
    let (containers, selected, deployed) = (before.existing(client, &[]).await?, request.selected(outline), before.services());
    let is_created = |name: &str| before.groups().any(|group| name_of(group) == name && merge::created_count(group).is_some());
    let stays =
        |name: &String| deployed.contains(name) && !is_created(name) && (request.only_creates || request.recreation == Recreation::Never);
    let applied: BTreeSet<String> = selected.iter().filter(|name| !stays(name)).cloned().collect();
    let mut forced = Box::pin(pull::outdated(client, outline, &selected, &containers, request.pulls_always)).await?;
    forced.extend(match request.recreation {
        Recreation::Named if !request.services.is_empty() => request.services.clone(),
        Recreation::Named | Recreation::All => selected.iter().cloned().collect(),
        Recreation::IfChanged | Recreation::Never => Vec::new(),
    });
    forced.retain(|name| applied.contains(name));
    forced.extend(crashed(&before, &containers).into_iter().filter(|name| selected.contains(name) && !request.only_creates));
    if outline.services.iter().any(|service| service.runs_once) && Box::pin(has_lost_volumes(client, &before)).await? {
        forced.extend(
            outline
                .services
                .iter()
                .filter(|service| service.runs_once && applied.contains(&service.name))
                .map(|service| service.name.clone()),
        );
    }
    options.target = Box::pin(target::discover(client, &before)).await?;
    let had_copies = options.target.earlier_services.clone();
    let draft = Draft { before: &before, containers: &containers, request, applied: &applied, selected: &selected, forced: &forced };
    let (project, mut requests, variables, notes) = loop {
        let (project, written) = Box::pin(convert(client, &before, options)).await?;
        let is_applied = |variable: &&Variable| variable.path.rsplit('/').next().is_some_and(|service| applied.contains(service));
        let variables: Vec<Variable> = project.variables.iter().filter(is_applied).cloned().collect();
        let (requests, notes) = draft.merged(&project, &written)?;
        // A service that is replaced anyway takes today's form.
        let earlier = options.target.earlier_services.len();
        if earlier > 0 {
            let replaced = Box::pin(replaced_by(client, &before, &requests, &variables)).await?;
            options.target.earlier_services.retain(|name| !replaced.contains(name));
        }
        if options.target.earlier_services.len() == earlier {
            break (project, requests, variables, notes);
        }
    };
    let is_removed = |row: &AllocationListStub| requests.iter().all(|request| merge::group(&request.job, &row.task_group).is_none());
    let renewed =
        containers.iter().filter(|row| had_copies.contains(&row.task_group) && (applied.contains(&row.task_group) || is_removed(row)));
    for row in renewed.filter(|row| !project.storage.iter().any(|storage| storage.service == row.task_group && storage.is_earlier)) {
        Box::pin(super::earlier_copies::require_saved(client, &project, row)).await?;
    }
    flags::print_warnings(&project);
    if !request.starts_empty {
        Box::pin(empty_volumes::refuse(client, &project, &before, &requests)).await?;
    }
    notes.iter().for_each(|text| note(text));
    summary::hint_at_docker_volumes(&project, &options.target);
    let is_spread = project.services.iter().any(|service| service.is_spread);
    let neighbour = Box::pin(summary::neighbours(client, &project)).await?.into_iter().next().filter(|_| !is_spread);
    for request in &mut requests {
        let id = request.job["ID"].as_str().unwrap_or_default().to_owned();
        if before.job(&id).is_none() && deployed::job(client, &id).await?.is_some() {
            return Err(deployed::foreign(&id));
        }
        if let Some(former) = before.job(&id) {
            let is_current = |row: &&AllocationListStub| row.job_version == former.version && !row.client_status.is_terminal();
            let runs_old = |service: &str| containers.iter().filter(is_current).any(|row| row.task_group == service);
            port_moves::require_possible(former.json(), &request.job, runs_old)?;
        }
        (request.enforce_index, request.job_modify_index) = (true, before.job(&id).map_or(0, |job| job.job_modify_index));
        if let Some(row) = neighbour.as_ref().filter(|_| id == project.name && items(&request.job, "Affinities").is_empty()) {
            merge::place_on(&mut request.job, &row.node_id, Some(100));
        }
    }
    let awaited = selected.into_iter().filter(|_| !request.only_creates).map(|name| (name, Need::Started)).collect();
    Ok((project, Prepared { before, containers, requests, variables, awaited }))
}

/// Whether the `VOLUME` of an image was dropped by `down`, or lost with its node since the last migration. It may have held a database.
async fn has_lost_volumes(client: &Client, project: &DeployedProject) -> Result<bool, ClientError> {
    let Some(job) = project.job(&project.name) else { return Ok(false) };
    let rows = client.job_allocations(&project.name, false).await?;
    let migrated = rows.iter().filter(|row| project.is_step(&row.task_group)).map(|row| row.create_time).max();
    let mut events = rows.iter().filter_map(task).flat_map(|task| &task.events);
    Ok(events.any(|event| match job.stop {
        true => event.cause() == Some(EventCause::ImageVolumeUnmounted),
        false => event.cause() == Some(EventCause::ImageVolumeLost) && Some(event.time) > migrated,
    }))
}

/// The services whose container has failed for good. The servers repeat a failed step by themselves.
fn crashed(project: &DeployedProject, containers: &[AllocationListStub]) -> BTreeSet<String> {
    let failed = containers.iter().filter(|row| row.client_status == ClientStatus::Failed && !project.is_step(&row.task_group));
    failed.map(|row| row.task_group.clone()).collect()
}

/// What a command does with each service.
struct Draft<'a> {
    before: &'a DeployedProject,
    containers: &'a [AllocationListStub],
    request: &'a Request,
    /// They must run. Those that are `applied` get the settings of the file.
    selected: &'a BTreeSet<String>,
    applied: &'a BTreeSet<String>,
    forced: &'a BTreeSet<String>,
}

impl Draft<'_> {
    /// The registrations, and what the user should know of orphans.
    fn merged(&self, project: &Project, written: &[JobRegisterRequest]) -> anyhow::Result<(Vec<JobRegisterRequest>, Vec<String>)> {
        let (mut kept, notes) = self.kept(project, written)?;
        let is_down = |name: &str| {
            self.containers.iter().any(|row| row.task_group == name && (is_stopped(row) || row.client_status == ClientStatus::Failed))
        };
        // Each version repeats the migrations, and they fail without a service that stays stopped. The next full `up` adds them again.
        let mut needed = kept.iter().filter(|name| self.before.is_step(name)).flat_map(|name| self.before.dependencies(name));
        if needed.any(|block| !self.selected.contains(name_of(block)) && is_down(name_of(block))) {
            kept.retain(|name| !self.before.is_step(name));
        }
        let exists = |name: &str| self.applied.contains(name) || kept.contains(name);
        let mut requests = Vec::new();
        let mut ids = Project::job_ids(&project.name).to_vec();
        for id in project.services.iter().map(|service| &service.job).chain(self.before.jobs.iter().map(|job| &job.id)) {
            if !ids.contains(id) {
                ids.push(id.clone());
            }
        }
        for id in ids {
            let new = written.iter().find(|request| request.job["ID"] == id.as_str());
            let old = self.before.job(&id).filter(|job| !job.stop).map(JobDocument::json);
            let Some(mut job) = merge::jobs(new.map(|new| &new.job), old, self.applied, &kept) else { continue };
            let is_started =
                !self.request.only_creates && items(&job, "TaskGroups").iter().any(|group| self.selected.contains(name_of(group)));
            if !is_started && self.before.job(&id).is_some_and(schedules::is_paused) {
                schedules::set_enabled(&mut job, false);
            }
            // No service waits for one that this command does not start.
            merge::retain_dependencies(&mut job, |name, needed| {
                exists(needed) && (!self.selected.contains(name) || self.selected.contains(needed) || !is_down(needed))
            });
            for group in merge::groups_mut(&mut job) {
                let name = name_of(group).to_owned();
                if let Some(written) = new
                    .and_then(|new| merge::group(&new.job, &name))
                    .filter(|_| self.selected.contains(&name) && !self.request.only_creates)
                {
                    group["Count"] = written["Count"].clone();
                }
                if self.applied.contains(&name) {
                    merge::name_sender(group, old.and_then(|old| merge::group(old, &name)), &project.directory);
                }
                if self.forced.contains(&name) && self.before.job(&id).is_some_and(|old| merge::group(old.json(), &name).is_some()) {
                    merge::force_replacement(group);
                }
                if self.request.only_creates && self.applied.contains(&name) {
                    merge::only_create(group);
                }
            }
            if let Some(old) = old.filter(|_| self.applied.iter().any(|name| is_down(name))) {
                let replaced = merge::replaced(&deployed::model(old)?, &deployed::model(&job)?);
                let groups = merge::groups_mut(&mut job).iter_mut();
                groups.filter(|group| replaced.contains(name_of(group)) && is_down(name_of(group))).for_each(merge::stop_first);
            }
            // The text of the file would not be that of a job with other services.
            let is_whole = |new: &&JobRegisterRequest| {
                let [merged, written] = [&job, &new.job].map(|job| items(job, "TaskGroups"));
                merged.len() == written.len()
                    && merged.iter().all(|group| self.applied.contains(name_of(group)))
                    && !self.request.only_creates
            };
            let submission = new.filter(is_whole).and_then(|new| new.submission.clone());
            requests.push(JobRegisterRequest { job, submission, ..JobRegisterRequest::default() });
        }
        Ok((requests, notes))
    }

    /// The services that stay as the cluster has them.
    fn kept(&self, project: &Project, written: &[JobRegisterRequest]) -> anyhow::Result<(BTreeSet<String>, Vec<String>)> {
        let (mut kept, mut notes, mut orphans) = (BTreeSet::new(), Vec::new(), Vec::new());
        if self.before.groups().all(|group| self.applied.contains(name_of(group))) {
            return Ok((kept, notes));
        }
        let new = written.iter().map(|request| deployed::model(&request.job)).collect::<anyhow::Result<Vec<_>>>()?;
        let is_added =
            |group: &&TaskGroup| self.applied.contains(&*group.name) && self.before.groups().all(|old| name_of(old) != &*group.name);
        for job in self.before.jobs.iter().filter(|job| !job.stop) {
            let old = deployed::model(job.json())?;
            for group in old.groups.iter().filter(|group| !self.applied.contains(&*group.name)) {
                let name = group.name.to_string();
                // A service with a schedule only borrows the volumes of others.
                let successors = new.iter().filter(|job| job.periodic.is_none() && old.periodic.is_none());
                let mut applied = successors.flat_map(|job| &job.groups).filter(|group| self.applied.contains(&*group.name));
                if project.service(&name).is_some() || project.inactive_services.contains(&name) {
                    kept.insert(name);
                } else if let Some(successor) = applied.find(|other| merge::succeeds(other, &old, group)) {
                    notes.push(format!("The service {name:?} is removed, because {:?} takes its data, port or name.", &*successor.name));
                } else if let Some(successor) =
                    new.iter().filter(|job| merge::repeats_schedule(job, &old)).flat_map(|job| &job.groups).find(is_added)
                {
                    notes.push(format!("The service {name:?} is removed, because {:?} has its schedule and command.", &*successor.name));
                } else if !self.request.removes_orphans {
                    orphans.push(if old.periodic.is_some() { format!("{name} (its schedule goes on)") } else { name.clone() });
                    kept.insert(name);
                }
            }
        }
        if !orphans.is_empty() && std::env::var("COMPOSE_IGNORE_ORPHANS").ok().and_then(|text| crate::argv::boolean(&text)) != Some(true) {
            notes.push(format!(
                "warning: the project also has {}, which the file does not name; `--remove-orphans` removes them",
                orphans.join(", ")
            ));
        }
        Ok((kept, notes))
    }
}

/// The services whose containers the registrations would replace.
async fn replaced_by(
    client: &Client,
    before: &DeployedProject,
    requests: &[JobRegisterRequest],
    variables: &[Variable],
) -> anyhow::Result<BTreeSet<String>> {
    let (mut marks, mut replaced) = (StoredVariables::default(), BTreeSet::new());
    marks.preview(client, variables).await?;
    let pushed = target::unless_denied(client.pushed_images(0, Duration::ZERO).await.map(|listed| listed.value))?;
    for request in requests {
        let Some(former) = before.job(request.job["ID"].as_str().unwrap_or_default()) else { continue };
        let mut job = request.job.clone();
        marks.mark(&mut job);
        for group in merge::groups_mut(&mut job) {
            // The servers add a digest to the names of pushed images and of followed tags.
            let stored = merge::group(former.json(), name_of(group)).and_then(|group| group["Tasks"][0]["Config"]["image"].as_str());
            let (image, stored) = (&mut group["Tasks"][0]["Config"]["image"], stored.unwrap_or_default());
            let written = image.as_str().unwrap_or_default();
            let is_pushed =
                |id: &str| pushed.is_empty() || pushed.iter().any(|image| image.id == id && image.names.contains(&short_name(written)));
            if pinned_id(stored).is_some_and(is_pushed) || stored.split('@').next() == Some(written) {
                *image = stored.into();
            }
        }
        let (old, mut new) = (deployed::model(former.json())?, deployed::model(&job)?);
        // Only the servers know which mark stands for the values that a revert has restored.
        let was_reverted = client.job_versions(&former.id, false).await?.releases.iter().any(|release| release.reverts_to.is_some());
        for group in new.groups.iter_mut().filter(|group| was_reverted && group.variable_mark().is_some_and(|mark| mark > 0)) {
            old.group(&group.name).and_then(TaskGroup::variable_mark).into_iter().for_each(|mark| group.set_variable_mark(mark));
        }
        replaced.extend(merge::replaced(&old, &new));
    }
    Ok(replaced)
}
