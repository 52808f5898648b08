//! `compose rm`, and `down` of single services: removes their groups from the project's job.

use anyhow::bail;
use clap::Args;

use super::control::{Selected, Selection};
use super::deployed::{DeployedProject, name_of};
use super::prepare::Prepared;
use super::progress::Goal;
use super::service_state::has_ended;
use super::{containers, merge, submit};
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::output::note;
use crate::stdin;

/// Remove stopped containers with their own files; volumes are kept
#[derive(Args)]
#[command(mut_arg("file", |file| file.short(None)), after_help = "Examples:\n  pannier compose rm\n  pannier compose rm -f -s worker")]
pub struct RmArgs {
    /// Do not ask
    #[arg(short = 'f', long)]
    force: bool,
    /// Stop the containers first
    #[arg(short = 's', long)]
    stop: bool,
    /// Accepted for compatibility: the volumes of an image always go with its container
    #[arg(short = 'v', long, hide = true)]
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
        Box::pin(remove(&session, project, &services, None)).await?;
        Ok(Exit::Ok)
    }
}

/// Stops the services in their order, and returns when their allocations have ended.
pub async fn remove(session: &Session, project: DeployedProject, services: &[String], timeout: Option<u32>) -> anyhow::Result<()> {
    let client = &session.client;
    let rows = project.existing(client, services).await?;
    containers::stop_in_order(client, &project, &rows, timeout).await?;
    // The next version would repeat the migrations, perhaps without their database. The next `up` adds them again.
    let steps: Vec<String> = project.services().into_iter().filter(|name| project.is_step(name)).collect();
    let is_removed = |name: &str| services.iter().chain(&steps).any(|service| service == name);
    let edit = |job: &mut serde_json::Value| {
        if let Some(groups) = job["TaskGroups"].as_array_mut() {
            groups.retain(|group| !is_removed(name_of(group)));
        }
        merge::retain_dependencies(job, |_, needed| !is_removed(needed));
    };
    Box::pin(submit::deploy(session, Prepared::of_deployed(client, project, edit).await?, Goal::STARTED, false)).await?;
    for row in &rows {
        containers::until_released(client, row).await?;
    }
    services.iter().for_each(|service| note(&format!("Removed {service}")));
    Ok(())
}
