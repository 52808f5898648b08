//! `compose run`: run one command in a new container with the settings of a service.
//!
//! The command is process 1 of its container. When the connection ends, it gets SIGINT and SIGTERM, and is killed 10 seconds later.
//! `--name` names the job, and is no name in the network.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;

use super::build::{BuildFlags, TemporaryImage};
use super::deployed::{self, DeployedProject, is_running};
use super::exec::parse_variable;
use super::interrupts::Interrupts;
use super::needed::{self, NeededServices};
use super::streams::StreamFlags;
use super::{ProjectFlags, deployed_command, flags, prepare, release, target, temporary_job};
use crate::allocations::channel::RemoteTask;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, print};
use pannier_client::{Client, ClientError};
use pannier_compose::{OneOff, Options, Project, Variable};
use pannier_model::{ConfigValue, Constraint, Job, Operand};
use pannier_wire::types::job::JobRegisterRequest;
use pannier_wire::types::project::ReleaseRequest;
use pannier_wire::types::status::RefusalCode;

/// Run a command in a new container with the settings and volumes of a service
#[derive(Args)]
#[command(mut_arg("project_name", |name| name.short(None)), after_help = "\
The services that it depends on are started first; those that are deployed keep their settings.
The container is removed afterwards, and the exit code is that of the command.
With the name of a project and no file, the container gets the deployed settings.

Examples:
  pannier compose run --rm web ./manage.py createsuperuser
  pannier compose -p shop run web ./manage.py shell
  pannier compose run --rm --no-deps -T -e DEBUG=1 web sh -c 'ls /data'")]
pub struct RunArgs {
    /// The service
    #[arg(value_name = "SERVICE")]
    service: String,
    /// The program and its arguments [default: those of the service]
    #[arg(value_name = "COMMAND", num_args = 1.., trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
    /// Print the id of its job, and let it run until it ends or until `down`
    #[arg(short = 'd', long)]
    detach: bool,
    /// Replace the entrypoint
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Set a variable; a name alone takes the value of the shell or of .env; may be given several times
    #[arg(short = 'e', long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    env: Vec<(String, Option<String>)>,
    /// Set the variables of this file; may be given several times
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<PathBuf>,
    /// Put this name into the id of its job, and fail while another command has it
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    /// Set a label, as in `labels`; may be given several times
    #[arg(short = 'l', long, value_name = "NAME=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    /// Add a Linux capability; may be given several times
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Drop a Linux capability; may be given several times
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Run as this user
    #[arg(short = 'u', long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Run in this directory
    #[arg(short = 'w', long, value_name = "DIRECTORY")]
    workdir: Option<String>,
    /// Add a mount, as in `volumes`; may be given several times
    #[arg(short = 'v', long, value_name = "SOURCE:TARGET")]
    volume: Vec<String>,
    /// Publish a port, as in `ports`; may be given several times
    #[arg(short = 'p', long, value_name = "PORT")]
    publish: Vec<String>,
    /// Publish the ports of the service
    #[arg(short = 'P', long)]
    service_ports: bool,
    /// Do not start the services that it depends on
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    streams: StreamFlags,
    /// Accepted for compatibility: the container is always removed, and progress goes to standard error
    #[arg(long, aliases = ["quiet-pull", "quiet-build"], hide = true, action = clap::ArgAction::Count)]
    rm: u8,
    /// Remove the services that the file no longer has, if dependencies are started
    #[arg(long)]
    remove_orphans: bool,
    #[command(flatten)]
    images: BuildFlags,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    if is_valid { Ok(text.to_owned()) } else { Err("expected letters, digits, `_`, `.` and `-`") }
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

async fn delete_image(client: &Client, name: &str) -> Result<(), ClientError> {
    match client.delete_pushed_image(name).await {
        // The leader has just recorded a copy.
        Err(ClientError::Status { code: 409, .. }) => client.delete_pushed_image(name).await,
        deleted => deleted,
    }
}

impl RunArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let (name, outline) = match self.project.name_without_files()? {
            Some(name) => (name, None),
            None => {
                let outline = self.project.outline(&session.client, std::slice::from_ref(&self.service)).await?;
                (outline.name.clone(), Some(outline))
            }
        };
        let prefix = Job::one_off_prefix(&name);
        let id = match &self.name {
            Some(given) => temporary_job::named_id(&session.client, &prefix, given).await?,
            None => temporary_job::new_id(&prefix),
        };
        Box::pin(self.require_exec(&session.client, &name, &id)).await?;
        let mut interrupts = Interrupts::listen()?;
        let have_started = match &outline {
            Some(outline) => Box::pin(self.start_dependencies(&session, outline, &mut interrupts)).await?,
            None => Box::pin(self.start_deployed_dependencies(&session, &name, &mut interrupts)).await?,
        };
        if !have_started {
            return Ok(Exit::Interrupted);
        }
        let mut image = None;
        if let Some(outline) = &outline {
            let providing = Box::pin(self.images.provide_for_command(&session, outline, &self.service));
            let Some(provided) = interrupts.until_first(providing).await else { return Ok(Exit::Interrupted) };
            image = provided?;
        }
        let starting = Box::pin(self.start(&session, &name, &id, outline.is_some(), image.as_ref()));
        let started = interrupts.until_first(starting).await;
        // The cluster keeps the image as long as the job exists.
        if let Some(TemporaryImage { name, .. }) = &image
            && let Some(Err(error)) = interrupts.until_second(Box::pin(delete_image(&session.client, name))).await
        {
            note(&format!("The name {name} could not be removed; `pannier image delete {name}` does that: {error}"));
        }
        let outcome = match started {
            None => Ok(Exit::Interrupted),
            Some(Err(error)) => Err(error),
            Some(Ok(_)) if self.detach => print(&id).map(|()| Exit::Ok).map_err(anyhow::Error::from),
            Some(Ok(task)) => {
                let outcome = Box::pin(self.streams.run_main_process(&task)).await;
                // Each Ctrl-C so far was for the command.
                interrupts = Interrupts::listen()?;
                outcome
            }
        };
        // A token that may not start the job has none to remove.
        let is_refused = outcome.as_ref().is_err_and(super::image_nodes::is_denied);
        if self.rm == 0 && !self.detach && outcome.is_ok() {
            note("The container is removed with its own files, as with --rm.");
        }
        if !(self.detach && matches!(outcome, Ok(Exit::Ok)))
            && let Some(Err(error)) = interrupts.until_second(Box::pin(temporary_job::remove(&session.client, &id))).await
            && !is_refused
        {
            note(&format!("The job {id} could not be removed; `pannier job stop -purge {id}` does that: {error:#}"));
        }
        outcome
    }

    /// Fails before anything is started or built. If the servers cannot tell, the later requests decide.
    async fn require_exec(&self, client: &Client, name: &str, id: &str) -> anyhow::Result<()> {
        let root = client.of_root().await;
        let client = root.as_ref().unwrap_or(client);
        // A policy may also name the jobs of commands by a pattern.
        let for_job = if self.detach { "register-job" } else { "alloc-exec" };
        for (capability, job) in [("alloc-exec", name), (for_job, id)] {
            let explained = client.explain_acl(capability, &[("job", job)]).await;
            if explained.ok().is_none_or(|explained| explained.allowed) {
                return Ok(());
            }
        }
        anyhow::bail!(
            "`run` needs the capability alloc-exec for the project {name:?}; `pannier acl token create -deploy {name} -allow alloc-exec` \
             creates a token with it"
        )
    }

    /// Returns `false` after Ctrl-C.
    async fn start_dependencies(&self, session: &Session, outline: &Project, interrupts: &mut Interrupts) -> anyhow::Result<bool> {
        let named = std::slice::from_ref(&self.service);
        let mut needed = Box::pin(NeededServices::dependencies_of(session, outline, if self.no_deps { &[] } else { named })).await?;
        needed.removes_orphans = self.remove_orphans;
        if self.images.build {
            for service in outline.services.iter().filter(|service| service.build.is_some() && needed.deployed.contains(&service.name)) {
                note(&format!("{0} keeps its deployed image; `pannier compose up -d --build {0}` replaces it.", service.name));
            }
        }
        if interrupts.until_first(Box::pin(self.images.provide_images(session, outline, &needed.missing))).await.transpose()?.is_none() {
            return Ok(false);
        }
        Box::pin(needed.start(self.project.options(named)?, interrupts)).await
    }

    /// Returns `false` after Ctrl-C.
    async fn start_deployed_dependencies(&self, session: &Session, name: &str, interrupts: &mut Interrupts) -> anyhow::Result<bool> {
        anyhow::ensure!(self.images.pull == super::pull::Pull::Policy, "--pull needs the project's Compose file");
        anyhow::ensure!(
            self.volume.is_empty() && self.publish.is_empty() && !self.images.build && !self.remove_orphans,
            "--volume, --publish, --build and --remove-orphans need the project's file; `-f FILE` names it"
        );
        anyhow::ensure!(
            self.label.is_empty() && self.cap_add.is_empty() && self.cap_drop.is_empty(),
            "--label, --cap-add and --cap-drop need the project's file; `-f FILE` names it"
        );
        let named = std::slice::from_ref(&self.service);
        let project = DeployedProject::require(&session.client, name, named).await?;
        anyhow::ensure!(
            !project.is_at_sites(),
            "a project with `sites` has no node for a one-off container; use `pannier compose exec --node NODE`"
        );
        let goal = needed::deployed_dependencies(&project, if self.no_deps { &[] } else { named });
        Box::pin(needed::start_deployed(session, &project, goal, interrupts)).await
    }

    async fn start(
        &self,
        session: &Session,
        name: &str,
        id: &str,
        has_files: bool,
        image: Option<&TemporaryImage>,
    ) -> anyhow::Result<RemoteTask> {
        let client = &session.client;
        let deployed = DeployedProject::find(client, name).await?;
        let one_off = OneOff {
            job: id.to_owned(),
            service: self.service.clone(),
            command: self.command.clone(),
            entrypoint: self.entrypoint.clone(),
            user: self.user.clone(),
            work_dir: self.workdir.clone(),
            environment: self.env.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))).collect(),
            inherited: self.env.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| name.clone()).collect(),
            environment_files: self.env_from_file.iter().map(std::path::absolute).collect::<std::io::Result<_>>()?,
            labels: self.label.clone(),
            added_capabilities: self.cap_add.clone(),
            dropped_capabilities: self.cap_drop.clone(),
            volumes: self.volume.clone(),
            ports: self.publish.clone(),
            keeps_ports: self.service_ports,
            is_attached: !self.detach,
        };
        let (mut job, mut variables) = match has_files {
            true => Box::pin(self.job_from_files(client, &deployed, one_off)).await?,
            false => Box::pin(deployed_command::job(client, &deployed, &one_off)).await?,
        };
        if let Some(image) = image {
            self.set_image(&mut job, &image.pinned_name);
        }
        let is_spread = |name: &str| deployed.group(name).is_some_and(|group| group.any_node);
        let rows = deployed.existing(client, &[]).await?;
        if let Some(row) = rows.iter().find(|row| is_running(row) && row.job_id == name && !is_spread(&row.task_group)) {
            job.constraints.push(Constraint {
                left: "${node.unique.id}".into(),
                operand: Operand::Equal,
                right: row.node_id.as_str().into(),
            });
        }
        // A job reads only its own variables, so it gets a copy of the one with the project's external secrets.
        let path = format!("nomad/jobs/{id}");
        let mut templates = job.groups.iter().flat_map(|group| &group.tasks).flat_map(|task| &task.templates);
        if templates.any(|template| template.data.contains(&format!("{path}\""))) {
            let source = format!("nomad/jobs/{name}");
            let items = client.variable(&source).await.with_context(|| format!("cannot read the variable {source}"))?.items;
            variables.push(Variable { path, items: items.unwrap_or_default() });
        }
        let request = JobRegisterRequest { job: pannier_jobspec::json::job_to_value(&job), ..JobRegisterRequest::default() };
        Box::pin(temporary_job::start(session, request, &variables)).await
    }

    fn set_image(&self, job: &mut Job, image: &str) {
        for task in job.groups.iter_mut().flat_map(|group| &mut group.tasks).filter(|task| *task.name == *self.service) {
            if let ConfigValue::Map(config) = &mut task.config {
                config.insert("image".to_owned(), ConfigValue::String(image.to_owned()));
            }
        }
    }

    async fn job_from_files(&self, client: &Client, deployed: &DeployedProject, one_off: OneOff) -> anyhow::Result<(Job, Vec<Variable>)> {
        let models = deployed.models();
        let target = target::discover(client, deployed).await?;
        let options = self.project.options(std::slice::from_ref(&self.service))?;
        let mut options = Options { target, one_off: Some(one_off), ..options };
        let only_service =
            prepare::Request { services: vec![self.service.clone()], skips_dependencies: true, ..prepare::Request::default() };
        Box::pin(prepare::refuse_live_copy(client, &models, &options, &only_service)).await?;
        let (project, mut requests) = Box::pin(prepare::convert(client, &models, &mut options, prepare::BindFiles::Push)).await?;
        super::docker_volumes::require_imported(&project, &options.target)?;
        // The next `up` would take a volume that this container has created for one with data.
        if !deployed.jobs.is_empty() && project.volumes.iter().any(|volume| !options.target.volumes.contains(&volume.name)) {
            let mut options = Options { one_off: None, keeps_variables: true, ..options };
            // Any service may have had the data. But one that cannot be converted does not block the command.
            let all = Options { services: Vec::new(), ..options.clone() };
            if pannier_compose::load(&all).is_ok() {
                options = all;
            }
            let (whole, jobs) = Box::pin(prepare::convert(client, &models, &mut options, prepare::BindFiles::Compare)).await?;
            let request = ReleaseRequest { converted: Some(prepare::converted(&whole, jobs)), ..ReleaseRequest::default() };
            let mut plan = release::dry_run(client, &whole.name, request).await?;
            plan.refusals.retain(|refusal| refusal.code == RefusalCode::Volume);
            release::plan::require_accepted(&plan)?;
        }
        flags::print_warnings(&project);
        let written = requests.pop().context("the service is not active")?.job;
        // The servers fill in an empty pool.
        let mut job = Job { node_pool: written["NodePool"].as_str().unwrap_or_default().into(), ..deployed::model(&written)? };
        let sender = prepare::sender(&project.directory);
        job.groups.iter_mut().for_each(|group| pannier_releases::edit::name_sender(group, None, Some(&sender)));
        Ok((job, project.variables))
    }
}
