//! Checks `up --timeout`, and tells what happens to anonymous volumes.
//!
//! Only the release ends containers, after its downloads and migrations. So `--timeout` is refused where it would have no effect.

use std::time::Duration;

use super::deployed::{self, is_running, number};
use super::prepare::Prepared;
use super::service_state::task;
use super::target::unless_denied;
use super::{down, release};
use crate::output::note;
use pannier_client::{Client, VolumeQuery};
use pannier_compose::Project;
use pannier_model::event_cause::EventCause;
use pannier_model::volume::Generation;
use pannier_wire::types::project::ChangedService;
use pannier_wire::types::status::ServiceAction;
use pannier_wire::types::volume::HostVolume;

#[derive(Default)]
pub struct Replacement {
    /// The seconds that each container must get to stop.
    pub timeout: Option<u32>,
    /// The services that get new anonymous volumes.
    pub renewed: Vec<String>,
}

impl Replacement {
    /// Changes nothing.
    pub async fn check(&self, client: &Client, prepared: &Prepared) -> anyhow::Result<()> {
        self.warn_of_image_volumes(prepared);
        Box::pin(announce_renewals(client, prepared)).await?;
        let Some(seconds) = self.timeout else { return Ok(()) };
        let planned = release::dry_run(client, &prepared.project.name, prepared.release.clone()).await?;
        let services = with_other_grace_period(prepared, &planned.changes, Duration::from_secs(seconds.into()))?.join(" ");
        if services.is_empty() {
            return Ok(());
        }
        let problem = format!(
            "an update stops containers with their `stop_grace_period`, which differs from --timeout; leave out the flag, or run \
             `pannier compose stop -t {seconds} {services}` first"
        );
        anyhow::ensure!(!prepared.project.defaults.is_docker(), problem);
        // Before 0.17, `up -t 30` updated the project, because the number was read as a template.
        note(&format!("warning: {problem}"));
        Ok(())
    }

    fn warn_of_image_volumes(&self, prepared: &Prepared) {
        for service in &self.renewed {
            let containers = prepared.containers.iter().filter(|container| container.task_group == *service);
            let mut events = containers.filter_map(task).flat_map(|state| &state.events);
            if events.any(|event| event.cause() == Some(EventCause::ImageVolumeUnmounted)) {
                note(&format!(
                    "warning: {service} keeps the `VOLUME` of its image, because a rollback needs its data; \
                     `pannier compose down {service}` drops it"
                ));
            }
        }
    }
}

/// Names the volumes that the release replaces with new ones.
async fn announce_renewals(client: &Client, prepared: &Prepared) -> anyhow::Result<()> {
    let mut renewed = Vec::new();
    for (service, settings) in &prepared.project.definition.services {
        let generations = settings.anonymous_volumes.iter().map(|name| Generation::of(name));
        renewed.extend(generations.filter(|generation| generation.number > 1).map(|generation| (service, generation)));
    }
    if renewed.is_empty() {
        return Ok(());
    }
    let volumes = unless_denied(client.list_volumes(&VolumeQuery::default()).await)?;
    renewed.retain(|(_, new)| volumes.iter().all(|volume| Generation::of(&volume.name) != *new));
    if renewed.is_empty() {
        return Ok(());
    }
    let changes = release::dry_run(client, &prepared.project.name, prepared.release.clone()).await?.changes;
    renewed.retain(|(service, _)| changes.iter().any(|change| *change.service == ***service));
    for (service, new) in renewed {
        for HostVolume { name, .. } in volumes.iter().filter(|volume| new.is_renewal_of(Generation::of(&volume.name))) {
            note(&format!("{service} gets the new volume {new}. {name} is kept; `pannier volume delete {name}` deletes it."));
        }
    }
    Ok(())
}

/// The existing volumes of the mounts without a source, in all generations.
pub async fn anonymous_volumes(client: &Client, project: &Project, services: &[String]) -> anyhow::Result<Vec<HostVolume>> {
    let mut names: Vec<String> = Vec::new();
    for (service, settings) in &project.definition.services {
        if services.iter().any(|name| **name == **service) {
            names.extend(settings.anonymous_volumes.iter().map(|name| Generation::of(name).first.to_owned()));
        }
    }
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let mut volumes = client.list_volumes(&VolumeQuery::default()).await?;
    volumes.retain(|volume| names.iter().any(|name| name == down::declared_name(volume)));
    Ok(volumes)
}

/// The services with a running container that the release would stop with another time than `timeout`.
fn with_other_grace_period(prepared: &Prepared, changes: &[ChangedService], timeout: Duration) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for job in prepared.before.jobs.iter().map(|job| &job.model) {
        for change in changes {
            let Some(group) = job.group(&change.service) else { continue };
            let kept = match change.action {
                ServiceAction::Replaced | ServiceAction::Removed => 0,
                ServiceAction::Scaled => new_count(prepared, &change.service)?,
                _ => continue,
            };
            let mut own = prepared.containers.iter().filter(|container| container.task_group == change.service);
            let stops_one = own.any(|container| is_running(container) && number(container) > kept);
            if stops_one && group.tasks.iter().any(|task| task.kill_timeout != timeout) {
                found.push(change.service.clone());
            }
        }
    }
    Ok(found)
}

fn new_count(prepared: &Prepared, service: &str) -> anyhow::Result<u32> {
    let requests = prepared.release.converted.iter().flat_map(|converted| &converted.jobs);
    let jobs = requests.map(|request| deployed::model(&request.job)).collect::<anyhow::Result<Vec<_>>>()?;
    Ok(jobs.iter().find_map(|job| job.group(service)).map_or(0, |group| group.count))
}
