//! `compose watch`: keeps the containers of a project up to date with its files.
//!
//! All files are compared whenever a container starts, as with `initial_sync`. `ignore`, `include` and the `.dockerignore` of the build use
//! the same patterns.

mod notifier;
mod patterns;
mod tree;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use tokio::sync::mpsc;

use self::notifier::Notifier;
use self::tree::{Changes, Tree};
use super::deployed::{DeployedProject, container_name, is_running};
use super::interrupts::Interrupts;
use super::prepare::Request;
use super::up::Update;
use super::{ProjectFlags, build, logs, service_state};
use crate::allocations::channel::RemoteTask;
use crate::allocations::tail::From;
use crate::connection::{Connection, Session};
use crate::exit::Outcome;
use crate::output::{note, print_bytes};
use pannier_compose::{Options, Project, WatchAction, WatchRule};
use pannier_wire::types::allocation::{AllocationListStub, AllocationRestartRequest};
use pannier_wire::types::status::TaskRunState;

/// How often the command looks for containers that have started.
const CONTAINERS_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Start a project, and apply changes of its files by the rules in `develop.watch`
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier compose watch
  pannier compose watch --no-up web

The command prints the logs of the project until Ctrl-C. The services then go on with the files that they were sent.")]
pub struct WatchArgs {
    /// Only watch the files of these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Do not build and start the project first
    #[arg(long)]
    no_up: bool,
    /// Do not print the logs of the services
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

struct Watched {
    service: String,
    rule: WatchRule,
    tree: Tree,
    /// By allocation: the start of the task that has all files.
    synced: BTreeMap<String, Option<String>>,
    /// Changes that no container was running for.
    pending: Changes,
    /// Changes that a container did not get. They are sent again with the next change or start, or at `retry_at`.
    failed: Changes,
    retry_at: Option<Instant>,
}

/// Fails unless one of `services`, or of all, has a rule.
pub fn require_rules(project: &Project, services: &[String]) -> anyhow::Result<()> {
    let mut named = project.services.iter().filter(|service| services.is_empty() || services.contains(&service.name));
    if named.all(|service| service.watch.is_empty()) {
        bail!("no service has rules in `develop.watch`; `pannier docs compose` has an example");
    }
    Ok(())
}

impl WatchArgs {
    /// For `up --watch`, which has started the services and prints their logs.
    pub fn after_up(services: Vec<String>, project: ProjectFlags, connection: Connection) -> Self {
        Self { services, no_up: true, quiet: true, project, connection }
    }

    pub async fn run(self) -> Outcome {
        let project = self.project.outline(&self.connection.open()?.client, &self.services).await?;
        let options = self.project.options(&self.services)?;
        let (notifier, mut watched) = (Notifier::start(), Vec::new());
        for service in project.services.iter().filter(|service| self.services.is_empty() || self.services.contains(&service.name)) {
            for rule in &service.watch {
                let tree = Tree::new(service, rule, &notifier)?;
                let service = service.name.clone();
                watched.push(Watched {
                    service,
                    rule: rule.clone(),
                    tree,
                    synced: BTreeMap::new(),
                    pending: Changes::default(),
                    failed: Changes::default(),
                    retry_at: None,
                });
            }
        }
        require_rules(&project, &self.services)?;
        let session = self.connection.open()?;
        if !self.no_up {
            let services: Vec<String> = project.services.iter().map(|service| service.name.clone()).collect();
            let named = if self.services.is_empty() { Vec::new() } else { services.clone() };
            deploy(&session, &project, &options, &services, named).await?;
        }
        let deployed = DeployedProject::require(&session.client, &project.name, &[]).await?;
        let advice = if self.quiet { "" } else { " After Ctrl-C the services go on; `pannier compose down` stops them." };
        note(&format!("Watching the files.{advice}"));
        let logs = async {
            let mut from = From::LastLines(10);
            // The watch itself reports that the cluster cannot be reached.
            while !self.quiet && logs::follow(&session, &deployed, &[], from).await.is_err() {
                from = From::LastLines(0);
                tokio::time::sleep(CONTAINERS_INTERVAL).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            ended = Box::pin(watch(&session, project, &options, watched, notifier)) => ended,
            never = Box::pin(logs) => never,
        }
    }
}

/// Builds the images of `services`, and updates the services `named`, or all.
async fn deploy(session: &Session, project: &Project, options: &Options, services: &[String], named: Vec<String>) -> anyhow::Result<()> {
    let to_build: Vec<_> = project.services.iter().filter(|service| service.build.is_some() && services.contains(&service.name)).collect();
    let built = Box::pin(build::build(session, &to_build, &[])).await?;
    let request = Request { services: named, skips_dependencies: true, built, ..Request::default() };
    let mut update = Update::new(session, project.clone(), options.clone(), request);
    Box::pin(update.apply(&mut Interrupts::default())).await.map(drop)
}

/// Failures are reported, and do not end it.
async fn watch(session: &Session, project: Project, options: &Options, mut watched: Vec<Watched>, notifier: Notifier) -> Outcome {
    let (mut containers, mut listed_at, mut is_cut_off) = (Vec::new(), None::<Instant>, false);
    loop {
        if listed_at.is_none_or(|at| at.elapsed() >= CONTAINERS_INTERVAL) {
            let listed =
                async { anyhow::Ok(DeployedProject::find(&session.client, &project.name).await?.containers(&session.client, &[]).await?) };
            match listed.await {
                Ok(listed) => {
                    containers = listed;
                    if std::mem::take(&mut is_cut_off) {
                        note("The cluster answers again.");
                    }
                }
                Err(error) => {
                    // Changes wait until a container is known.
                    containers.clear();
                    if !std::mem::replace(&mut is_cut_off, true) {
                        note(&format!("Waiting for the cluster: {error:#}"));
                    }
                }
            }
            listed_at = Some(Instant::now());
        }
        let (mut rebuilt, mut restarted) = (Vec::new(), Vec::new());
        for watched in &mut watched {
            let changes = watched.tree.scan(&notifier);
            if watched.rule.action != WatchAction::Rebuild {
                restarted.extend(Box::pin(watched.apply(session, &containers, changes)).await);
            } else if !changes.is_empty() && !rebuilt.contains(&watched.service) {
                rebuilt.push(watched.service.clone());
            }
        }
        for row in containers.iter().filter(|row| restarted.contains(&row.id) && !rebuilt.contains(&row.task_group)) {
            note(&format!("Restarting {}", container_name(row)));
            if let Err(error) = session.client.restart_allocation(&row.id, &AllocationRestartRequest::default()).await {
                note(&format!("{} cannot be restarted: {error}", container_name(row)));
            }
            listed_at = None;
        }
        if !rebuilt.is_empty() {
            note(&format!("Rebuilding {}", rebuilt.join(", ")));
            deploy(session, &project, options, &rebuilt, rebuilt.clone())
                .await
                .unwrap_or_else(|error| note(&format!("The update failed: {error:#}")));
            listed_at = None;
        }
        notifier.wait().await;
    }
}

impl Watched {
    /// Sends the changes to the running containers, and everything to those that have just started. Returns those that must restart.
    async fn apply(&mut self, session: &Session, containers: &[AllocationListStub], changes: Changes) -> Vec<String> {
        self.pending.append(changes);
        if self.retry_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.pending.append(std::mem::take(&mut self.failed));
        }
        let has_started = |row: &&AllocationListStub| service_state::task(row).is_some_and(|task| task.state == TaskRunState::Running);
        let rows: Vec<_> = containers.iter().filter(|row| row.task_group == self.service && is_running(row)).filter(has_started).collect();
        let changes = if rows.is_empty() { Changes::default() } else { std::mem::take(&mut self.pending) };
        let mut restarted = Vec::new();
        for row in rows {
            let started_at = service_state::task(row).and_then(|task| task.started_at.clone());
            let earlier = self.synced.insert(row.id.clone(), started_at.clone());
            let (is_new, is_new_start) = (earlier.is_none(), earlier != Some(started_at));
            if !is_new_start && changes.is_empty() {
                continue;
            }
            let mut sent = changes.clone();
            sent.append(std::mem::take(&mut self.failed));
            if is_new_start {
                sent.written = self.tree.everything();
            }
            let task = RemoteTask { client: session.client.clone(), allocation: row.id.clone(), name: self.service.clone(), user: None };
            // The files that a restart finds different must not cause the next restart.
            let may_act = is_new || !changes.is_empty();
            let done = async {
                let has_changed = self.send(&task, &container_name(row), sent.clone()).await?;
                match self.rule.action {
                    WatchAction::Restart if !changes.is_empty() => restarted.push(row.id.clone()),
                    WatchAction::SyncRestart if has_changed && may_act => restarted.push(row.id.clone()),
                    WatchAction::SyncExec if has_changed => run_command(&task, &self.rule.exec).await?,
                    _ => {}
                }
                anyhow::Ok(())
            };
            if let Err(error) = done.await {
                note(&format!("{} was not updated: {error:#}", container_name(row)));
                (self.failed, self.retry_at) = (sent, Some(Instant::now() + RETRY_INTERVAL));
            }
        }
        restarted
    }

    /// Returns whether a file in the container has changed.
    async fn send(&self, task: &RemoteTask, container: &str, changes: Changes) -> anyhow::Result<bool> {
        let Some(target) = self.rule.target.as_ref().filter(|_| self.rule.action != WatchAction::Restart && !changes.is_empty()) else {
            return Ok(false);
        };
        let count = task.put(target, &self.tree.name(), self.tree.upload(changes)).await?;
        if count > 0 {
            note(&format!("Synced {count} {} to {container}:{target}", if count == 1 { "file" } else { "files" }));
        }
        Ok(count > 0)
    }
}

async fn run_command(task: &RemoteTask, command: &[String]) -> anyhow::Result<()> {
    let (output, mut printed) = mpsc::channel::<bytes::Bytes>(4);
    let printing = async move { while printed.recv().await.is_some_and(|piece| print_bytes(&piece).is_ok()) {} };
    tokio::join!(task.run(command, mpsc::channel(1).1, output), printing).0
}
