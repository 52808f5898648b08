//! Turns the files of a project into the request for a release. It only pushes files and pulls images.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use super::build::BuiltImages;
use super::deployed::{self, DeployedProject};
use super::{contents, earlier_copies, flags, pull, release, summary, target};
use crate::jobs::jobspec_input::{MAX_SOURCE_BYTES, report};
use pannier_client::{Client, ClientError};
use pannier_compose::{Jobspec, Nodes, Options, Project};
use pannier_jobspec::json::shape::names_node_pool;
use pannier_jobspec::{Parsed, VariableSources};
use pannier_model::Job;
use pannier_releases::writable_binds;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::job::{JobPlanRequest, JobRegisterRequest, JobSubmission};
use pannier_wire::types::project::{ChangedService, ConvertedJob, ConvertedProject, ReleaseRequest};
use pannier_wire::types::status::{NewProject, Recreation, RefusalCode, ServiceAction};

/// Follows the commit of a directory with uncommitted changes.
pub const DIRTY: &str = "-dirty";

/// What the command line asks for.
#[derive(Clone, Default)]
pub struct Request {
    /// Empty: all that are active.
    pub services: Vec<String>,
    pub skips_dependencies: bool,
    pub recreation: Recreation,
    pub pull: pull::Pull,
    pub removes_orphans: bool,
    /// New services get no containers yet.
    pub only_creates: bool,
    /// Any change of a deployed service is refused.
    pub only_adds: bool,
    /// Another volume may take the place of one with data.
    pub switches_volumes: bool,
    /// A failure leaves the project as it is.
    pub skips_rollback: bool,
    /// A new project that does not become healthy is stopped.
    pub needs_health: bool,
    /// Nothing is pushed or pulled.
    pub is_dry_run: bool,
    pub built: BuiltImages,
}

/// What a conversion does with the files of binds.
#[derive(Clone, Copy)]
pub enum BindFiles {
    Push,
    Compare,
    Skip,
}

/// A release that is ready to be submitted.
pub struct Prepared {
    pub project: Project,
    pub release: ReleaseRequest,
    pub before: DeployedProject,
    pub containers: Vec<AllocationListStub>,
}

impl Request {
    pub fn selected(&self, project: &Project) -> BTreeSet<String> {
        match self.services.as_slice() {
            [] => project.services.iter().map(|service| service.name.clone()).collect(),
            named if self.skips_dependencies => named.iter().cloned().collect(),
            named => project.with_dependencies(named),
        }
    }

    fn release(&self, project: &Project, jobs: Vec<JobRegisterRequest>, outdated: &BTreeSet<String>) -> ReleaseRequest {
        let converted = ConvertedProject {
            services: self.services.clone(),
            no_dependencies: self.skips_dependencies,
            recreate: self.recreation.clone(),
            outdated: outdated.iter().cloned().collect(),
            remove_orphans: self.removes_orphans,
            only_create: self.only_creates,
            only_add: self.only_adds,
            sender: sender(&project.directory),
            ..converted(project, jobs)
        };
        ReleaseRequest {
            converted: Some(converted),
            no_rollback: self.skips_rollback,
            new_project: if self.needs_health { NewProject::StopsUnlessHealthy } else { NewProject::StopsUnlessStarted },
            switch_volumes: self.switches_volumes,
            commit: commit(&project.directory),
            ..ReleaseRequest::default()
        }
    }
}

/// All active services of a project.
pub fn converted(project: &Project, jobs: Vec<JobRegisterRequest>) -> ConvertedProject {
    let job = |request: JobRegisterRequest| ConvertedJob {
        check_index: request.enforce_index.then_some(request.job_modify_index),
        job: without_unset_fields(request.job),
        submission: request.submission,
    };
    ConvertedProject {
        jobs: jobs.into_iter().map(job).collect(),
        variables: project.variables.iter().map(|variable| (variable.path.clone(), variable.items.clone())).collect(),
        inactive: project.inactive_services.clone(),
        ..ConvertedProject::of_definition(&project.definition)
    }
}

/// Removes the null fields of groups and tasks, which are a quarter of a job's JSON. A missing field has the same meaning. Deeper values
/// stay, because some are the user's own.
fn without_unset_fields(mut job: Value) -> Value {
    for group in objects_in(job.get_mut("TaskGroups")) {
        group.retain(|_, value| !value.is_null());
        for task in objects_in(group.get_mut("Tasks")) {
            task.retain(|_, value| !value.is_null());
        }
    }
    job
}

fn pin_built_images(job: &mut Value, built: &BuiltImages) {
    for task in objects_in(job.get_mut("TaskGroups")).flat_map(|group| objects_in(group.get_mut("Tasks"))) {
        if let Some(image) = task.get_mut("Config").and_then(|config| config.get_mut("image"))
            && let Some(pinned_name) = image.as_str().and_then(|name| built.pinned_name(name))
        {
            *image = pinned_name.into();
        }
    }
}

fn objects_in(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

/// Identifies the clone in this directory.
pub fn sender(directory: &Path) -> String {
    let hash = Sha256::digest([rustix::system::uname().nodename().to_bytes(), directory.as_os_str().as_encoded_bytes()].concat());
    hex::encode(&hash[..6])
}

/// Empty outside of a Git repository.
pub fn commit(directory: &Path) -> String {
    let Some(repository) = directory.ancestors().map(|parent| parent.join(".git")).find(|path| path.exists()) else {
        return String::new();
    };
    let output = Command::new("git").args(["rev-parse", "--verify", "--quiet", "HEAD"]).current_dir(directory).output();
    match output {
        Ok(output) if output.status.success() => {
            let arguments = ["--no-optional-locks", "status", "--porcelain", "--untracked-files=no", "."];
            let is_dirty =
                Command::new("git").args(arguments).current_dir(directory).output().is_ok_and(|status| !status.stdout.is_empty());
            format!("{}{}", String::from_utf8_lossy(&output.stdout).trim(), if is_dirty { DIRTY } else { "" })
        }
        // The container of a pipeline often has no Git, or a checkout of another user, which Git refuses.
        _ => stored_head(&repository).unwrap_or_default(),
    }
}

/// The commit of a fresh checkout: its `HEAD` is detached, or names a branch that has a file of its own.
fn stored_head(repository: &Path) -> Option<String> {
    let read = |name: &str| std::fs::read_to_string(repository.join(name)).ok().map(|text| text.trim().to_owned());
    let head = read("HEAD")?;
    let branch = head.strip_prefix("ref: ").filter(|name| name.starts_with("refs/") && !name.contains(".."));
    let id = branch.and_then(read).unwrap_or(head);
    (matches!(id.len(), 40 | 64) && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(id)
}

/// Converts the project for this cluster, and pushes the files that its jobs name. `options` learn what the token may not do.
/// `old` are the deployed jobs.
pub async fn convert(
    client: &Client,
    old: &[Job],
    options: &mut Options,
    files: BindFiles,
) -> anyhow::Result<(Project, Vec<JobRegisterRequest>)> {
    let known: Vec<String> = old.iter().flat_map(Job::images).map(str::to_owned).collect();
    'conversion: loop {
        let project = flags::read(options)?;
        let mut jobspecs = project.jobspecs();
        for content in &project.contents {
            let provided = match files {
                BindFiles::Push => Box::pin(contents::provide(client, content, &known)).await,
                BindFiles::Compare => contents::preview(content, &known),
                BindFiles::Skip => continue,
            };
            let name = match provided {
                Err(error) if error.downcast_ref::<ClientError>().is_some_and(ClientError::is_denied) => {
                    options.target.can_push = false;
                    if flags::read(options).is_err() {
                        let root = content.root.display();
                        return Err(error.context(format!("the files of {root} do not fit into the job, and their push was refused")));
                    }
                    continue 'conversion;
                }
                other => other?,
            };
            jobspecs.iter_mut().for_each(|jobspec| jobspec.text = jobspec.text.replace(&content.placeholder(), &name));
        }
        let mut jobs = Vec::new();
        for jobspec in jobspecs {
            let parsed = match project.parsed(&jobspec) {
                Some(parsed) => Cow::Borrowed(parsed),
                None => Cow::Owned(parse(&jobspec)?),
            };
            jobs.push((parsed.job.clone(), registration_of(&parsed, jobspec.text, client)));
        }
        let acts_as_root = options.target.operator_node.is_some() || options.target.grants_privileges;
        if acts_as_root && Box::pin(target::lacks_operator_rights(client, &jobs)).await {
            options.target.grants_privileges = false;
            options.target.operator_node = None;
            continue;
        }
        if options.target.may_add_routes && Box::pin(target::lacks_route_rights(client, &jobs)).await {
            options.target.may_add_routes = false;
            continue;
        }
        let requests: Vec<JobRegisterRequest> = jobs.into_iter().map(|(_, request)| request).collect();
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

/// Call it before the files are read. At the submission, the planner cannot see a writer that has stopped meanwhile.
/// `old` are the deployed jobs.
pub async fn refuse_live_copy(client: &Client, old: &[Job], options: &Options, request: &Request) -> anyhow::Result<()> {
    if writable_binds(old).is_empty() {
        return Ok(());
    }
    let mut whole = options.clone();
    // A command for one container does not need the values of the other services.
    whole.keeps_variables |= whole.one_off.is_some();
    whole.one_off = None;
    let (project, jobs) = Box::pin(convert(client, old, &mut whole, BindFiles::Skip)).await?;
    let new = jobs.iter().map(|converted| deployed::model(&converted.job)).collect::<Result<Vec<_>, _>>()?;
    let fills_volume = new.iter().flat_map(|job| &job.groups).any(|group| group.volumes.values().any(pannier_releases::stands_for_bind));
    if !fills_volume || writable_binds(old).is_subset(&writable_binds(&new)) {
        return Ok(());
    }
    let trial = request.release(&project, jobs, &BTreeSet::new());
    let mut plan = release::dry_run(client, &project.name, trial).await?;
    plan.refusals.retain(|refusal| refusal.code == RefusalCode::DirectoryInUse);
    release::plan::require_accepted(&plan)
}

/// Fails if the cluster would refuse this change of a deployed project. Nothing is pushed.
pub async fn require_accepted(client: &Client, name: &str, options: &Options, request: &Request) -> anyhow::Result<()> {
    let before = DeployedProject::find(client, name).await?;
    if before.jobs.is_empty() {
        return Ok(());
    }
    let models = before.models();
    let target = Box::pin(target::discover(client, &before)).await?;
    let mut options = Options { target, ..options.clone() };
    let (project, jobs) = Box::pin(convert(client, &models, &mut options, BindFiles::Compare)).await?;
    let trial = request.release(&project, jobs, &BTreeSet::new());
    let mut plan = release::dry_run(client, name, trial).await?;
    // Room may become free during the build.
    plan.refusals.retain(|refusal| refusal.code != RefusalCode::Unplaced);
    release::plan::require_accepted(&plan)
}

pub fn registration(jobspec: Jobspec, client: &Client) -> anyhow::Result<JobRegisterRequest> {
    let parsed = parse(&jobspec)?;
    Ok(registration_of(&parsed, jobspec.text, client))
}

fn parse(Jobspec { id, text }: &Jobspec) -> anyhow::Result<Parsed> {
    let parsed = pannier_jobspec::parse_hcl(text, &format!("{id}.nomad.hcl"), &VariableSources::default());
    parsed.map_err(|problems| report("the converted project", &problems))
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
pub async fn from_files(client: &Client, outline: &Project, options: &mut Options, request: &Request) -> anyhow::Result<Prepared> {
    let before = DeployedProject::find(client, &outline.name).await?;
    let selected = request.selected(outline);
    let images = async {
        let containers = before.existing(client, &[]).await?;
        if !request.is_dry_run {
            Box::pin(pull::refresh(client, outline, &before, &selected, &containers, request.pull)).await?;
        }
        let outdated = pull::outdated(client, outline, &selected, &containers).await;
        anyhow::Ok((containers, outdated))
    };
    let ((containers, outdated), discovered) = tokio::try_join!(Box::pin(images), Box::pin(target::discover(client, &before)))?;
    let models = before.models();
    options.target = discovered;
    if !request.is_dry_run {
        Box::pin(refuse_live_copy(client, &models, options, request)).await?;
    }
    let files = if request.is_dry_run { BindFiles::Compare } else { BindFiles::Push };
    let had_copies = options.target.earlier_services.clone();
    let (project, release) = loop {
        let (project, mut jobs) = Box::pin(convert(client, &models, options, files)).await?;
        Box::pin(prefer_neighbours(client, &project, &mut jobs)).await?;
        for converted in &mut jobs {
            pin_built_images(&mut converted.job, &request.built);
        }
        let release = request.release(&project, jobs, &outdated);
        // A service that is replaced anyway takes today's form.
        let earlier = options.target.earlier_services.len();
        if earlier > 0 {
            for change in release::dry_run(client, &project.name, release.clone()).await?.changes.into_iter().filter(ends_containers) {
                options.target.earlier_services.remove(&change.service);
            }
        }
        if options.target.earlier_services.len() == earlier {
            break (project, release);
        }
    };
    let renewed = &had_copies - &options.target.earlier_services;
    for row in containers.iter().filter(|row| renewed.contains(&row.task_group)) {
        if !project.storage.iter().any(|storage| storage.service == row.task_group && storage.is_earlier) {
            Box::pin(earlier_copies::require_saved(client, &project, row)).await?;
        }
    }
    flags::print_warnings(&project);
    if !request.switches_volumes {
        super::docker_volumes::require_imported(&project, &options.target)?;
    }
    Box::pin(super::network_users::warn_of_unused(client, &project)).await?;
    Ok(Prepared { project, release, before, containers })
}

fn ends_containers(change: &ChangedService) -> bool {
    match change.action {
        ServiceAction::Replaced | ServiceAction::Removed => true,
        ServiceAction::Repeated => !change.details.is_empty(),
        _ => false,
    }
}

/// Makes the scheduler prefer the node of the other projects in an external network.
async fn prefer_neighbours(client: &Client, project: &Project, jobs: &mut [JobRegisterRequest]) -> anyhow::Result<()> {
    if let Some(main) = jobs.iter_mut().find(|request| request.job["ID"] == project.name.as_str())
        && main.job["Affinities"].as_array().is_none_or(Vec::is_empty)
        && !project.services.iter().any(|service| service.is_spread)
        && let Some(row) = summary::neighbours(client, project).await?.first()
    {
        main.job["Affinities"] = json!([{"LTarget": "${node.unique.id}", "RTarget": row.node_id, "Operand": "=", "Weight": 100}]);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_omits_null_fields_and_has_the_same_job() {
        let text = "name: shop\nservices:\n  web:\n    image: nginx\n    ports: ['8080:80']\n";
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("compose.yaml"), text).unwrap();
        let project = flags::read(&Options { working_directory: directory.path().to_owned(), ..Options::default() }).unwrap();
        let whole = pannier_jobspec::json::job_to_value(&parse(&project.jobspecs()[0]).unwrap().job);
        let request = JobRegisterRequest { job: whole.clone(), ..JobRegisterRequest::default() };
        let sent = converted(&project, vec![request]).jobs.remove(0).job;
        for pointer in ["/TaskGroups/0/Scaling", "/TaskGroups/0/Tasks/0/Vault"] {
            assert_eq!(whole.pointer(pointer), Some(&Value::Null), "{pointer}");
            assert_eq!(sent.pointer(pointer), None, "{pointer}");
        }
        assert_eq!(deployed::model(&sent).unwrap(), deployed::model(&whole).unwrap());
    }
}
