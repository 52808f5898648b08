//! `compose up` and `create`: start or update a project.

use std::time::Duration;

use clap::Args;

use super::attach::{self, Attachment, Ending};
use super::build::{self, BuildFlags};
use super::deployed::{DeployedProject, is_running};
use super::interrupts::Interrupts;
use super::prepare::{self, Prepared, Request};
use super::release::{self, Goal, Need, Release, plan};
use super::replacement::Replacement;
use super::watch::{self, WatchArgs};
use super::{ProjectFlags, docker_name, flags, ps, summary, target};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, print_json};
use pannier_compose::{Options, Project};
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::status::{Recreation, ServiceAction};

/// Start the services of a Compose file, or update those that have changed
#[derive(Args)]
#[command(group = clap::ArgGroup::new("ending").multiple(true), after_help = "\
The command waits until the services have started, and prints their addresses. Without -d, it then follows their logs.
If a service fails to start, or at Ctrl-C before all have started, the cluster rolls back to what it ran before.
It also does so if an updated service fails soon after its start; --wait waits for that verdict.
Volumes are kept. While it follows the logs, Ctrl-C and SIGTERM stop the services, as in Docker.

Examples:
  pannier compose up
  pannier compose up -d --wait
  pannier compose up --dry-run
  pannier compose up -d --no-deps --force-recreate web
  pannier compose up --exit-code-from tests
  pannier compose -f compose.yaml -f production.yaml -p shop up -d")]
pub struct UpArgs {
    /// Return when the services have started, instead of following their logs
    #[arg(short = 'd', long)]
    detach: bool,
    /// Wait until all services are healthy; implies -d
    #[arg(long)]
    wait: bool,
    /// Fail if the services are not ready after this time
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Leave the project as it is if a service fails, to examine it
    #[arg(long)]
    no_rollback: bool,
    /// Do not start the services that the named ones depend on
    #[arg(long)]
    no_deps: bool,
    /// Also replace the containers of those dependencies
    #[arg(long, conflicts_with = "no_recreate")]
    always_recreate_deps: bool,
    /// Start nothing, like `create`
    #[arg(long, hide = true, conflicts_with_all = ["wait", "ending"])]
    no_start: bool,
    /// Stop all containers when one has ended, and exit with its code
    #[arg(long, group = "ending")]
    abort_on_container_exit: bool,
    /// The same, when one has failed
    #[arg(long, group = "ending", conflicts_with = "abort_on_container_exit")]
    abort_on_container_failure: bool,
    /// Like --abort-on-container-exit, with the exit code of this service
    #[arg(long, value_name = "SERVICE", group = "ending")]
    exit_code_from: Option<String>,
    /// Show what would change; nothing is built, pulled, sent or deployed
    #[arg(long)]
    dry_run: bool,
    /// Print the containers as JSON, like `ps`, or the plan of --dry-run; implies -d
    #[arg(long)]
    json: bool,
    /// Kill a container after this time when the command stops it; an update uses `stop_grace_period`. Also -t with a number
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Replace the containers, and give their mounts without a source new volumes; the old ones are kept
    #[arg(short = 'V', long, conflicts_with = "no_recreate")]
    renew_anon_volumes: bool,
    /// Then apply changes of the files, like `watch`
    #[arg(short = 'w', long, hide = true, conflicts_with_all = ["detach", "wait", "json", "no_start", "no_build"])]
    watch: bool,
    #[command(flatten)]
    output: attach::OutputFlags,
    #[command(flatten)]
    change: ChangeArgs,
}

/// What `up` and `create` have in common.
#[derive(Args)]
pub struct ChangeArgs {
    /// Only these services and those that they depend on, whatever their profiles; the others stay as they are
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Replace containers although nothing has changed
    #[arg(long)]
    force_recreate: bool,
    /// Keep containers although their settings have changed
    #[arg(long, conflicts_with = "force_recreate")]
    no_recreate: bool,
    /// Run this number of containers of a service; may be given several times
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = parse_scale)]
    scale: Vec<(String, u32)>,
    /// Remove the services that the file no longer has [env: COMPOSE_REMOVE_ORPHANS]
    #[arg(long)]
    remove_orphans: bool,
    /// Let services get other volumes, also empty ones, in place of volumes with data, which are kept
    #[arg(long)]
    switch_volumes: bool,
    /// Accepted for compatibility: these change nothing in the output
    #[arg(long, aliases = ["quiet-build", "yes"], short = 'y', hide = true, action = clap::ArgAction::Count)]
    quiet_pull: u8,
    #[command(flatten)]
    images: BuildFlags,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

pub fn parse_scale(text: &str) -> Result<(String, u32), String> {
    let parsed = text.split_once('=').and_then(|(service, count)| Some((service.to_owned(), count.parse().ok()?)));
    parsed.ok_or_else(|| "expected SERVICE=NUMBER, such as web=3".to_owned())
}

/// One change of a project from its files.
pub struct Update<'a> {
    pub session: &'a Session,
    /// The project without its binds.
    pub outline: Project,
    pub options: Options,
    pub request: Request,
    pub timeout: Option<Duration>,
    replacement: Replacement,
    hides_progress: bool,
}

/// A project after an [`Update`].
pub struct Updated {
    deployed: DeployedProject,
    containers: Vec<AllocationListStub>,
    /// The containers before the update.
    earlier: Vec<AllocationListStub>,
    /// The release, if the cluster may still go back from it.
    observed: Option<Release>,
    /// Some sites get the release later.
    is_waiting: bool,
    /// The cluster has seen the services work.
    is_proved: bool,
}

impl<'a> Update<'a> {
    pub fn new(session: &'a Session, outline: Project, options: Options, request: Request) -> Self {
        Self { session, outline, options, request, timeout: None, replacement: Replacement::default(), hides_progress: false }
    }

    /// `None` after Ctrl-C.
    pub async fn apply(&mut self, interrupts: &mut Interrupts) -> anyhow::Result<Option<Updated>> {
        let client = &self.session.client;
        let preparing = Box::pin(prepare::from_files(client, &self.outline, &mut self.options, &self.request));
        let Some(prepared) = interrupts.until_first(preparing).await.transpose()? else { return Ok(None) };
        // `--watch` applies the files again.
        self.options.renewed_services.clear();
        self.request.built = Default::default();
        if self.request.only_creates {
            note("A created container gets its node, its ID and its files when it starts.");
        }
        let checking = Box::pin(self.replacement.check(client, &prepared));
        let Some(()) = interrupts.until_first(checking).await.transpose()? else { return Ok(None) };
        let Prepared { project, release: request, before, containers } = prepared;
        let goal = self.goal(&containers);
        let Some(release) = Box::pin(release::deploy(self.session, &project.name, request, &goal, interrupts)).await? else {
            return Ok(None);
        };
        let is_update = before.groups().next().is_some()
            && release.response.plan.changes.iter().any(|change| !matches!(change.action, ServiceAction::Started | ServiceAction::Scaled));
        let active: Vec<_> = containers.iter().filter(|row| is_running(row) || super::service_state::awaits_schedule(row)).collect();
        let runs = |service: &String| active.iter().any(|row| row.task_group == *service) || before.is_step(service);
        let is_unchanged = release.response.release.is_none() && !release.response.created && goal.services.keys().all(runs);
        let is_waiting = release.is_waiting();
        let is_proved = release.is_proved();
        let observed = (is_update && release.is_observed()).then_some(release);
        let finish = async {
            target::record(client, &project, self.options.target.directory.is_some()).await?;
            let deployed = if is_unchanged { before } else { DeployedProject::find(client, &project.name).await? };
            let now = if is_unchanged { containers.clone() } else { deployed.existing(client, &[]).await? };
            summary::print_notes(client, &project, &containers, &now).await?;
            anyhow::Ok(Updated { deployed, containers: now, earlier: containers, observed, is_waiting, is_proved })
        };
        interrupts.until_first(Box::pin(finish)).await.transpose()
    }

    fn goal(&self, containers: &[AllocationListStub]) -> Goal {
        let Request { needs_health, only_creates, .. } = self.request;
        let services = self.request.selected(&self.outline).into_iter().filter(|_| !only_creates);
        let need = if needs_health { Need::Healthy } else { Need::Started };
        let mut goal = Goal { needs_verdict: needs_health, timeout: self.timeout, ..Goal::of(services, need) };
        goal.is_quiet = self.hides_progress;
        goal.resume(containers);
        goal
    }

    /// A push moves the name of an image, so a release that the cluster would refuse builds nothing.
    async fn provide_images(&mut self, images: &BuildFlags) -> anyhow::Result<()> {
        let (client, selected) = (&self.session.client, self.request.selected(&self.outline));
        let services = Box::pin(images.services_to_build(client, &self.outline, &selected, false)).await?;
        if !services.is_empty() {
            Box::pin(prepare::require_accepted(client, &self.outline.name, &self.options, &self.request)).await?;
        }
        self.request.built = Box::pin(build::build(self.session, &services.iter().collect::<Vec<_>>(), &[])).await?;
        Ok(())
    }

    async fn show_plan(&mut self, images: &BuildFlags, json: bool) -> Outcome {
        let client = &self.session.client;
        let selected = self.request.selected(&self.outline);
        let built = Box::pin(images.show_builds(client, &self.outline, &selected)).await?;
        self.request.is_dry_run = true;
        let prepared = Box::pin(prepare::from_files(client, &self.outline, &mut self.options, &self.request)).await?;
        Box::pin(self.replacement.check(client, &prepared)).await?;
        summary::print_substitutes(&prepared.project);
        let mut planned = release::dry_run(client, &self.outline.name, prepared.release).await?;
        if !matches!(self.request.recreation, Recreation::Never) {
            for service in self.outline.services.iter().filter(|service| selected.contains(&service.name) && built.contains(&service.image))
            {
                plan::add_new_image(&mut planned, &service.name, prepared.before.is_step(&service.name));
            }
        }
        plan::show(&planned, json, self.session.style)
    }
}

impl ChangeArgs {
    async fn update<'a>(&self, session: &'a Session) -> anyhow::Result<Update<'a>> {
        let outline = self.project.outline(&session.client, &self.services).await?;
        flags::require_services(&outline, self.scale.iter().map(|(service, _)| service))?;
        let request = Request {
            services: self.services.clone(),
            recreation: match (self.force_recreate, self.no_recreate) {
                (true, _) => Recreation::Named,
                (_, true) => Recreation::Never,
                _ => Recreation::IfChanged,
            },
            pull: self.images.pull,
            removes_orphans: flags::removes_orphans(self.remove_orphans),
            switches_volumes: self.switch_volumes,
            ..Request::default()
        };
        let options = Options { scales: self.scale.iter().cloned().collect(), ..self.project.options(&self.services)? };
        Ok(Update { hides_progress: self.project.hides_progress(), ..Update::new(session, outline, options, request) })
    }
}

impl UpArgs {
    pub async fn run(self) -> Outcome {
        let ending = match (self.abort_on_container_failure, self.abort_on_container_exit || self.exit_code_from.is_some()) {
            (true, _) => Ending::FirstFailure,
            (_, true) => Ending::FirstExit,
            _ if self.watch => Ending::Never,
            _ => Ending::All,
        };
        let aborts = !matches!(ending, Ending::All | Ending::Never);
        let is_detached = self.detach || self.wait || self.json || self.no_start;
        anyhow::ensure!(!(aborts && is_detached), "a command that waits for the end of a container cannot have -d, --wait or --json");
        let session = self.change.connection.open()?;
        let mut update = Box::pin(self.change.update(&session)).await?;
        flags::require_services(&update.outline, self.exit_code_from.iter().chain(self.output.named_services(&update.outline)))?;
        (update.request.skips_dependencies, update.request.only_creates) = (self.no_deps, self.no_start);
        if self.renew_anon_volumes {
            let named = Request { skips_dependencies: self.no_deps || !self.always_recreate_deps, ..update.request.clone() };
            update.replacement.renewed = named.selected(&update.outline).into_iter().collect();
            update.options.renewed_services.clone_from(&update.replacement.renewed);
            update.request.recreation = Recreation::Named;
        }
        update.replacement.timeout = self.timeout;
        if self.always_recreate_deps {
            update.request.recreation = Recreation::All;
        }
        update.timeout = self.wait_timeout.filter(|seconds| *seconds > 0).map(Duration::from_secs);
        update.request.needs_health = self.wait;
        update.request.skips_rollback = self.no_rollback || aborts;
        update.options.awaits_ends = aborts;
        let selected = update.request.selected(&update.outline);
        let mut interrupts = if is_detached { Interrupts::listen()? } else { Interrupts::listen_in_foreground()? };
        let services: Vec<String> = selected.iter().cloned().collect();
        let named = if self.change.services.is_empty() { &services } else { &self.change.services };
        if self.watch {
            watch::require_rules(&update.outline, &services)?;
        }
        if self.dry_run {
            let showing = Box::pin(update.show_plan(&self.change.images, self.json));
            return interrupts.until_first(showing).await.unwrap_or(Ok(Exit::Interrupted));
        }
        let building = Box::pin(update.provide_images(&self.change.images));
        if interrupts.until_first(building).await.transpose()?.is_none() {
            return Ok(Exit::Interrupted);
        }
        let Some(Updated { deployed, containers: rows, earlier, observed, is_waiting, is_proved }) =
            Box::pin(update.apply(&mut interrupts)).await?
        else {
            return Ok(Exit::Interrupted);
        };
        let attachment = Attachment {
            session: &session,
            project: &deployed,
            services: if aborts { &services } else { named },
            shown: self.output.shown(&services, named),
            layout: self.output.layout(),
            stop_timeout: self.timeout,
        };
        let show = async {
            if self.json {
                print_json(&ps::containers(&session.client, &deployed, &[]).await?)?;
            } else if !is_waiting && !self.no_start && !docker_name::is_active() {
                let containers = ps::containers_without_health(&session.client, &deployed, rows).await?;
                summary::print_addresses(&session, &update.outline, &deployed, &containers, is_proved).await?;
            }
            if is_detached {
                if observed.is_some() && !self.no_start {
                    note("The cluster still observes the update, and rolls back if it fails; `pannier compose history` shows the result.");
                }
                return Ok(Exit::Ok);
            }
            if !aborts && !docker_name::is_active() {
                note("\nFollowing the logs. Ctrl-C stops the services; `up -d` leaves them running.");
            }
            let following = attachment.follow(ending, self.exit_code_from.as_deref(), &earlier);
            let observing = async {
                if let Some(mut release) = observed {
                    release.report_rollback(&session).await?;
                }
                std::future::pending::<Outcome>().await
            };
            let watching = async {
                if !self.watch {
                    return std::future::pending::<Outcome>().await;
                }
                Box::pin(WatchArgs::after_up(services.clone(), self.change.project.clone(), self.change.connection.clone()).run()).await
            };
            tokio::select! {
                failed = Box::pin(watching) => failed,
                ended = Box::pin(following) => ended,
                failed = Box::pin(observing) => failed,
            }
        };
        if let Some(outcome) = interrupts.until_first(Box::pin(show)).await {
            return outcome;
        }
        if !is_detached && interrupts.until_second(Box::pin(attachment.stop())).await.transpose()?.is_none() {
            interrupts.until_second(Box::pin(attachment.kill())).await.transpose()?;
        }
        Ok(Exit::Interrupted)
    }
}

/// Add the services to the project without starting them; `start` does that
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose create\n  pannier compose start db")]
pub struct CreateArgs {
    #[command(flatten)]
    change: ChangeArgs,
}

impl CreateArgs {
    pub async fn run(self) -> Outcome {
        let session = self.change.connection.open()?;
        let mut update = Box::pin(self.change.update(&session)).await?;
        update.request.only_creates = true;
        Box::pin(update.provide_images(&self.change.images)).await?;
        Box::pin(update.apply(&mut Interrupts::default())).await?;
        Ok(Exit::Ok)
    }
}
