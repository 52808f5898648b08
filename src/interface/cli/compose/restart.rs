//! `compose restart`: restart containers in place.

use std::time::Duration;

use anyhow::bail;
use clap::Args;

use super::control::{Selected, Selection};
use super::deployed::{DeployedProject, container_name, is_running};
use super::service_state::{is_paused, is_stopped, is_unreachable};
use super::{containers, schedules};
use crate::exit::{Exit, Outcome};
use crate::jobs::restart::monitor::{Ending, InterruptNote, Monitor};
use crate::jobs::restart::only_instances::{is_serving_replica, until_healthy};
use crate::local_view::Scope;
use crate::output::{note, print};
use crate::sites::choice::{Chosen, Place};
use pannier_client::{Client, ClientError};
use pannier_compose::Project;
use pannier_model::{Task, TaskGroup};
use pannier_wire::types::allocation::{AllocationListStub, ControlAction};
use pannier_wire::types::restart::{JobRestart, JobRestartRequest, RestartedInstance};
use pannier_wire::types::status::{ClientStatus, RestartPhase};

/// Restart containers; `up` applies changes of the file
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier compose restart
  pannier compose restart web
  pannier compose restart --site shop-17 till

In a project with `sites`, a scheduled service that you name runs now.")]
pub struct RestartArgs {
    /// Kill a container that still runs after this time [default: its stop_grace_period]
    #[arg(short = 't', long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Do not restart the services that depend on these with `restart: true`
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    selection: Selection,
}

impl RestartArgs {
    pub async fn run(self) -> Outcome {
        let session = Box::pin(self.selection.connection.open()?.or_local_view(Scope::Overview)).await;
        let Selected { session, project, mut services, .. } = self.selection.find_in(session).await?;
        if let Some(file) = self.selection.project.name(&self.selection.connection).await?.1.filter(|_| !self.no_deps) {
            services.extend(dependents(&file, &project, &services));
        }
        let existing = project.existing(&session.client, &services).await?;
        let mut rows = existing.clone();
        let chosen = self.place.keep_reachable(&session.client, &mut rows).await?;
        rows.retain(|row| services.contains(&row.task_group) && (is_running(row) || is_stopped(row)));
        // A scheduled service runs now if it is named. Otherwise, only a schedule that a user has stopped is resumed.
        let is_scheduled = |row: &AllocationListStub| has_node_schedule(&project, &row.task_group);
        let is_named = |row: &AllocationListStub| self.selection.services.contains(&row.task_group);
        rows.retain(|row| !is_scheduled(row) || is_named(row) || (is_stopped(row) && !super::service_state::awaits_schedule(row)));
        let idle = self.selection.services.iter().find(|service| rows.iter().all(|row| row.task_group != **service));
        if let Some(idle) = idle.or(rows.is_empty().then_some(&project.name)) {
            if project.is_step(idle) {
                bail!(
                    "{idle:?} runs once for each version of the project. If it has failed, `pannier compose up` runs it again. \
                     Otherwise, use `pannier compose up --force-recreate {idle}`"
                );
            }
            // As in Docker, a service without any container is no error.
            let text = format!("{idle:?} has no running container{}; `pannier compose up` starts it", chosen.describe());
            anyhow::ensure!(!project.services().contains(idle), text);
            note(&text);
        }
        let (runs, restarts): (Vec<_>, Vec<_>) = rows.iter().cloned().partition(|row| is_scheduled(row) && is_named(row));
        in_order(&session.client, &project, &restarts, &existing, self.timeout, &chosen).await?;
        for row in &runs {
            Box::pin(containers::run_now(&session.client, row)).await?;
            print(&format!("Started a run of {}{}", container_name(row), chosen.describe()))?;
        }
        if !chosen.is_limited() {
            schedules::resume(&session.client, &project, &services).await?;
        }
        let is_restarted = |group: &&TaskGroup| rows.iter().any(|row| *row.task_group == *group.name);
        for group in project.groups().filter(is_restarted).filter(|group| group.tasks.iter().any(has_sent_files)) {
            note(&format!("{} still has the files that were sent last; `pannier compose up` sends their changes.", group.name));
        }
        Ok(Exit::Ok)
    }
}

fn has_node_schedule(project: &DeployedProject, service: &str) -> bool {
    project.group(service).is_some_and(TaskGroup::has_node_schedule)
}

fn has_sent_files(task: &Task) -> bool {
    // The time zone and the site's values for `site_env` come from the node.
    let has_copies = task.templates.iter().any(|template| !template.destination.starts_with("local/machine/") && !template.env);
    let fills_volume = task.config.blocks("volume_setting").iter().any(|setting| !setting.blocks("sync_from").is_empty());
    has_copies || fills_volume || !task.config.blocks("image_mount").is_empty()
}

/// The other services that restart with `services`, directly or through each other.
fn dependents(file: &Project, project: &DeployedProject, services: &[String]) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    for name in project.start_order().concat().into_iter().filter(|name| !services.contains(name)) {
        let follows = |other: &String| services.contains(other) || found.contains(other);
        if file.service(&name).is_some_and(|service| service.restarts_with.iter().any(follows)) {
            found.push(name);
        }
    }
    found
}

/// Restarts `rows`, each after the services that it depends on. `existing` also has the replicas that do not run or are not chosen.
///
/// The leader restarts every running container that has replicas. The command does that only without the servers.
async fn in_order(
    client: &Client,
    project: &DeployedProject,
    rows: &[AllocationListStub],
    existing: &[AllocationListStub],
    timeout: Option<u32>,
    chosen: &Chosen,
) -> anyhow::Result<()> {
    let mut services = project.start_order().concat();
    services.retain(|service| rows.iter().any(|row| row.task_group == *service));
    let may_ask_leader = !client.is_local_view();
    if may_ask_leader && let Some(replica) = starting_replica(rows, existing, chosen) {
        note(&format!("{} is still starting, and the restart of its replicas may wait for it.", container_name(replica)));
    }
    if services.len() > 1 && may_ask_leader && !chosen.is_limited() && Box::pin(restart_services(client, &services, rows, timeout)).await? {
        return Ok(());
    }
    for (position, service) in services.iter().enumerate() {
        // An error drops the note, too.
        let interrupt_note = not_restarted(&services[position + 1..], &chosen.flags()).map(InterruptNote::new);
        let mut due: Vec<&AllocationListStub> = rows.iter().filter(|row| row.task_group == *service).collect();
        let running: Vec<&AllocationListStub> = due.iter().copied().filter(|row| is_running(row)).collect();
        if may_ask_leader
            && running.iter().any(|row| has_replicas(project, row, existing, chosen))
            && Box::pin(restart_replicas(client, &running, existing, timeout, chosen)).await?
        {
            due.retain(|row| !is_running(row));
        }
        for row in due {
            let was_serving = is_running(row) && is_serving_replica(client, row, rows).await;
            if timeout.is_some() {
                containers::control(client, row, ControlAction::Stop, timeout).await?;
            }
            containers::restart(client, row).await?;
            if was_serving {
                until_healthy(client, &row.id, Duration::ZERO).await?;
            }
            print(&format!("Restarted {}{}", container_name(row), chosen.describe()))?;
        }
        if let Some(interrupt_note) = interrupt_note {
            interrupt_note.discard();
        }
    }
    Ok(())
}

/// The note for a command that ends before the turn of these services. `None` if there are none.
fn not_restarted(services: &[String], flags: &str) -> Option<String> {
    let names = services.join(" ");
    (!names.is_empty()).then(|| format!("Some services were not restarted; `pannier compose restart{flags} {names}` restarts them."))
}

fn has_replicas(project: &DeployedProject, row: &AllocationListStub, existing: &[AllocationListStub], chosen: &Chosen) -> bool {
    let count = project.group(&row.task_group).map(|group| group.count);
    count.is_some_and(|count| count > 1) || existing.iter().any(|other| chosen.is_replica(row, other))
}

fn starting_replica<'a>(
    rows: &[AllocationListStub],
    existing: &'a [AllocationListStub],
    chosen: &Chosen,
) -> Option<&'a AllocationListStub> {
    let mut starting = existing.iter().filter(|other| other.client_status == ClientStatus::Pending && !is_stopped(other));
    starting.find(|other| rows.iter().any(|row| chosen.is_replica(row, other) && is_running(row)))
}

/// Has the leader restart all services, so that it goes on without this command. Returns `false` if the leader cannot do that. That is so
/// if a container is stopped or paused, if the containers belong to several jobs, or beside another restart.
async fn restart_services(client: &Client, services: &[String], rows: &[AllocationListStub], timeout: Option<u32>) -> anyhow::Result<bool> {
    let Some(first) = rows.first() else { return Ok(false) };
    // The leader starts no stopped container: a user may have stopped it after the request.
    if !rows.iter().all(|row| row.job_id == first.job_id && is_running(row) && !is_paused(row)) {
        return Ok(false);
    }
    let request = JobRestartRequest { groups: services.to_vec(), in_order: true, timeout, ..JobRestartRequest::default() };
    let restart = match client.restart_job(&first.job_id, &request).await {
        Ok(restart) => restart,
        // Single containers can also restart beside another restart of the job.
        Err(ClientError::Status { code: 409, .. }) => return Ok(false),
        Err(error) => return Err(error.into()),
    };
    follow(client, restart, services, "").await?;
    Ok(true)
}

/// Has the leader restart the running containers of a service. Returns `false` if there are none.
async fn restart_replicas(
    client: &Client,
    running: &[&AllocationListStub],
    existing: &[AllocationListStub],
    timeout: Option<u32>,
    chosen: &Chosen,
) -> anyhow::Result<bool> {
    let Some(first) = running.first() else { return Ok(false) };
    let mut request = JobRestartRequest { groups: vec![first.task_group.clone()], timeout, ..JobRestartRequest::default() };
    if chosen.is_limited() {
        request.nodes = running.iter().map(|row| row.node_id.clone()).collect();
    } else {
        // A restart in order leaves out the sites that are offline, instead of waiting for them.
        request.in_order = existing.iter().any(|other| chosen.is_replica(first, other) && is_unreachable(other));
    }
    let restart = client.restart_job(&first.job_id, &request).await?;
    follow(client, restart, &request.groups, &chosen.describe()).await?;
    Ok(true)
}

/// Prints the containers of these services as the leader restarts them. `place` ends each line.
async fn follow(client: &Client, restart: JobRestart, services: &[String], place: &str) -> anyhow::Result<()> {
    let interrupt_note = InterruptNote::of(&restart);
    let mut monitor = Monitor::new(client, restart);
    // The restart may have joined one of other services.
    let line = |instance: &RestartedInstance, _is_replaced: bool| {
        services.contains(&instance.task_group).then(|| format!("Restarted {}-{}{place}", instance.task_group, instance.index + 1))
    };
    let ending = monitor.follow(line).await;
    interrupt_note.discard();
    // The command also ends at a long wait, because the next service may depend on this one.
    if ending? != Ending::Complete || monitor.restart.count(&RestartPhase::Failed) > 0 {
        let problem = monitor.explain().await;
        if let [service] = services {
            bail!("{service} was not restarted completely, and no further service is restarted. {problem}");
        }
        let mut instances = monitor.restart.instances.iter();
        let unfinished = instances.find(|instance| !matches!(instance.phase, RestartPhase::Done | RestartPhase::Skipped));
        let name = unfinished.map_or(&monitor.restart.job_id, |instance| &instance.task_group);
        bail!("{name} was not restarted completely. {problem}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_values_of_a_site_are_no_sent_files() {
        let has_files = |template: serde_json::Value| {
            let job = json!({"ID": "shop", "TaskGroups": [{"Tasks": [{"Templates": [template]}]}]});
            has_sent_files(&crate::compose::deployed::stored_model(&job).unwrap().groups[0].tasks[0])
        };
        assert!(!has_files(json!({"DestPath": "secrets/site.env", "Envvars": true})));
        assert!(has_files(json!({"DestPath": "local/binds/a.css", "Envvars": false})));
    }

    #[test]
    fn the_remaining_services_are_named() {
        assert_eq!(not_restarted(&[], ""), None);
        assert!(not_restarted(&["api".to_owned(), "web".to_owned()], "").unwrap().contains("restart api web`"));
    }
}
