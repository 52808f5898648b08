//! `compose rm`, and `down` of single services: removes their groups from the project's job.

use anyhow::bail;
use clap::Args;

use super::control::{Selected, Selection};
use super::deployed::DeployedProject;
use super::interrupts::Interrupts;
use super::release::{self, Goal};
use super::service_state::has_ended;
use super::{containers, down, replacement};
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::output::note;
use crate::progress::short;
use crate::stdin;
use pannier_wire::types::project::ReleaseRequest;
use pannier_wire::types::volume::HostVolume;

/// Remove stopped containers with their own files; named volumes are kept
#[derive(Args)]
#[command(mut_arg("file", |file| file.short(None)), after_help = "Examples:\n  pannier compose rm\n  pannier compose rm -f -s worker")]
pub struct RmArgs {
    /// Do not ask
    #[arg(short = 'f', long)]
    force: bool,
    /// Stop the containers first
    #[arg(short = 's', long)]
    stop: bool,
    /// Also delete the volumes of their mounts without a source; `volume recover` brings one back for a day
    #[arg(short = 'v', long)]
    volumes: bool,
    #[command(flatten)]
    selection: Selection,
}

impl RmArgs {
    pub async fn run(self) -> Outcome {
        let Selected { session, project, mut services, containers } = self.selection.find().await?;
        services.retain(|name| project.services().contains(name));
        services.retain(|name| self.stop || containers.iter().filter(|row| row.task_group == *name).all(has_ended));
        if services.is_empty() {
            note("No service is stopped.");
            return Ok(Exit::Ok);
        }
        if !self.force {
            match stdin::ask(&format!("Remove the containers of {}?", services.join(", "))).await? {
                Some(true) => {}
                Some(false) => bail!("nothing was removed"),
                None => bail!("there is no terminal to confirm this: add --force"),
            }
        }
        let volumes = if self.volumes { Box::pin(self.own_volumes(&session, &project, &services)).await? } else { Vec::new() };
        Box::pin(remove(&session, project, &services, None)).await?;
        for HostVolume { id, name, .. } in &volumes {
            session.client.delete_volume_as_replaceable(id).await?;
            note(&format!("Deleted volume {name}; for a day, `pannier volume recover {}` brings it back", short(id)));
        }
        Ok(Exit::Ok)
    }

    /// The anonymous volumes that no other service uses.
    async fn own_volumes(&self, session: &Session, project: &DeployedProject, services: &[String]) -> anyhow::Result<Vec<HostVolume>> {
        let (_, Some(file)) = self.selection.project.name_and_files(&self.selection.connection, &self.selection.services).await? else {
            note("warning: -v deletes no volume without the project's file; `-f FILE` before `rm` names it");
            return Ok(Vec::new());
        };
        let mut volumes = replacement::anonymous_volumes(&session.client, &file, services).await?;
        volumes.retain(|volume| down::users_of(project, down::declared_name(volume)).iter().all(|user| services.contains(user)));
        Ok(volumes)
    }
}

/// Stops the services in their order, and returns when their allocations have ended.
pub async fn remove(session: &Session, project: DeployedProject, services: &[String], timeout: Option<u32>) -> anyhow::Result<()> {
    let client = &session.client;
    let rows = project.existing(client, services).await?;
    containers::stop_in_order(client, &project, &rows, timeout).await?;
    let deployed: Vec<String> = project.services().into_iter().filter(|name| services.contains(name)).collect();
    if !deployed.is_empty() {
        let request = ReleaseRequest { remove: Some(deployed), no_rollback: true, ..ReleaseRequest::default() };
        let goal = Goal { is_quiet: true, ..Goal::default() };
        Box::pin(release::deploy(session, &project.name, request, &goal, &mut Interrupts::default())).await?;
    }
    for row in &rows {
        containers::until_released(client, row).await?;
    }
    services.iter().for_each(|service| note(&format!("Removed {service}")));
    Ok(())
}
