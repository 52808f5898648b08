//! `compose down`: stop a project, and delete its data on request.

use anyhow::bail;
use clap::Args;

use super::deployed::DeployedProject;
use super::{ProjectFlags, submit, variables};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::print;
use crate::stdin;
use pannier_client::{Client, ClientError, StopOptions, VolumeQuery};
use pannier_compose::Project;
use pannier_wire::types::volume::HostVolume;

/// Stop the services of a project; its volumes and variables are kept
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier compose down
  pannier compose -p shop down -v --yes")]
pub struct DownArgs {
    /// Also delete the project's volumes with their data, its variables and its job; external volumes and the data of binds stay
    #[arg(short = 'v', long)]
    volumes: bool,
    /// Do not ask before deleting volumes
    #[arg(short = 'y', long)]
    yes: bool,
    /// Accepted for compatibility: all services of the project stop
    #[arg(long, hide = true)]
    remove_orphans: bool,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

impl DownArgs {
    pub async fn run(self) -> Outcome {
        let (name, from_file) = self.project.name()?;
        let client = self.connection.open()?.client;
        let project = DeployedProject::find(&client, &name).await?;
        let own = if self.volumes { own_volumes(&client, &project, from_file.as_ref()).await? } else { Vec::new() };
        let (binds, doomed): (Vec<_>, Vec<_>) = own.into_iter().partition(|volume| is_bind(&name, from_file.as_ref(), &volume.name));
        if project.jobs.is_empty() && doomed.is_empty() {
            print(&format!("The cluster has no project {name:?}. `pannier volume status` lists the volumes that are left of any."))?;
            return Ok(Exit::Ok);
        }
        for volume in &doomed {
            if let Some(other) = volume.jobs.iter().find(|id| project.job(id).is_none()) {
                bail!("job {other:?} uses the volume {}, too; purge that job first, or leave out -v", volume.name);
            }
        }
        if !doomed.is_empty() && !self.yes {
            let names = doomed.iter().map(|volume| format!("{} on {}", volume.name, volume.node_name)).collect::<Vec<_>>().join(", ");
            match stdin::ask(&format!("The data of these volumes cannot be recovered: {names}.\nDelete them?")).await? {
                Some(true) => {}
                Some(false) => bail!("nothing was stopped or deleted"),
                None => bail!("there is no terminal to confirm this: add --yes to delete {names}"),
            }
        }
        for job in &project.jobs {
            submit::stop(&client, &job.id).await?;
        }
        if !self.volumes {
            print(&format!("Project {name:?} is down. Its volumes are kept."))?;
            return Ok(Exit::Ok);
        }
        // A volume that can be recovered would keep the next `up` from making a new one.
        for volume in &doomed {
            client.delete_volume(&volume.id, false, true).await?;
            print(&format!("Deleted volume {}", volume.name))?;
        }
        for HostVolume { name, .. } in &binds {
            print(&format!("Kept volume {name}, which has the data of a bound directory; `pannier volume delete {name}` deletes it"))?;
        }
        let mut paths: Vec<String> = from_file.iter().flat_map(|file| &file.variables).map(|variable| variable.path.clone()).collect();
        paths.extend(project.jobs.iter().flat_map(|job| variables::paths(job.json())));
        for path in &paths {
            match client.delete_variable(path, None).await {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => {}
            }
        }
        // The jobs go last, because they name the rest if this command has to be repeated.
        for job in &project.jobs {
            client.stop_job(&job.id, &StopOptions { purge: true, ..StopOptions::default() }).await?;
        }
        print(&format!("Project {name:?} is removed."))?;
        Ok(Exit::Ok)
    }
}

/// Whether the volume is mounted in the place of a directory. If the file does not list it, its name decides.
fn is_bind(project: &str, from_file: Option<&Project>, name: &str) -> bool {
    let listed = from_file.and_then(|file| file.volumes.iter().find(|volume| volume.name == name));
    listed.map_or_else(|| Project::has_name_of_bind(project, name), |volume| volume.bind.is_some())
}

/// The volumes that the project creates. The file knows them even after its stopped job was collected.
async fn own_volumes(client: &Client, project: &DeployedProject, from_file: Option<&Project>) -> Result<Vec<HostVolume>, ClientError> {
    let mut names: Vec<&str> =
        project.volume_requests().filter(|request| request["Create"] == true).filter_map(|request| request["Source"].as_str()).collect();
    for volume in from_file.iter().flat_map(|file| &file.volumes) {
        names.retain(|name| *name != volume.name);
        names.extend((!volume.is_external).then_some(volume.name.as_str()));
    }
    let mut volumes = client.list_volumes(&VolumeQuery::default()).await?;
    volumes.retain(|volume| names.contains(&volume.name.as_str()));
    Ok(volumes)
}
