//! `compose down`: stop a project, and delete its data on request.

use anyhow::bail;
use clap::{Args, ValueEnum};

use super::deployed::{DeployedProject, StoredJob};
use super::image_volumes::ImageVolumes;
use super::target::unless_denied;
use super::{ProjectFlags, containers, docker_name, flags, network_users, remove, temporary_job, variables};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::note;
use crate::progress::short;
use crate::stdin;
use pannier_client::{Client, ClientError, StopOptions, VolumeQuery};
use pannier_compose::Project;
use pannier_model::container::ONE_OFF_KEY;
use pannier_model::group::VolumeRequest;
use pannier_model::pushed_image::short_name;
use pannier_model::volume::Generation;
use pannier_model::{Job, TaskGroup};
use pannier_wire::types::volume::HostVolume;

/// Stop the services of the files and profiles, or with only -p those of the whole project; volumes and variables are kept
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier compose down
  pannier compose down worker
  pannier compose -p shop down -v --yes")]
pub struct DownArgs {
    /// Only these services; -v then deletes the volumes that no other service uses
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Kill a container that still runs after this time [default: its stop_grace_period]
    #[arg(short = 't', long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Also remove the images that were built for the services, so that `up` builds them again
    #[arg(long, value_name = "WHICH")]
    rmi: Option<Images>,
    /// Also delete the volumes that the services declare, and with the last service the variables and the job; `volume recover` brings a
    /// volume back for a day. External volumes and the data of binds stay
    #[arg(short = 'v', long)]
    volumes: bool,
    /// Do not ask before deleting volumes, or before stopping services that other jobs use
    #[arg(short = 'y', long)]
    yes: bool,
    /// Also stop the services that the files lack; their volumes are kept [env: COMPOSE_REMOVE_ORPHANS]
    #[arg(long)]
    remove_orphans: bool,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Images {
    /// Those that `image` does not name
    Local,
    All,
}

/// What `-v` does with the volumes of the project.
#[derive(Default)]
struct ChosenVolumes {
    deleted: Vec<HostVolume>,
    /// Each has the reason, as a clause after "which".
    kept: Vec<(HostVolume, String)>,
}

impl DownArgs {
    pub async fn run(self) -> Outcome {
        let (name, from_file) = Box::pin(self.project.name_and_files(&self.connection, &self.services)).await?;
        let Some(which) = self.rmi else { return Box::pin(self.remove_services(name, from_file)).await };
        let client = self.connection.open()?.client;
        let project = DeployedProject::find(&client, &name).await?;
        let images = self.built_images(which, &project, from_file.as_ref());
        Box::pin(self.remove_services(name, from_file)).await?;
        remove_images(&client, &project, &images).await?;
        if which == Images::All {
            note("Pulled images belong to their node; `pannier image prune` removes the unused ones.");
        }
        Ok(Exit::Ok)
    }

    /// Without the file, only the default names are known.
    fn built_images(&self, which: Images, project: &DeployedProject, from_file: Option<&Project>) -> Vec<String> {
        let default_name = |service: &str| format!("{}-{service}", project.name).to_lowercase();
        let is_named = |service: &String| self.services.is_empty() || self.services.contains(service);
        let Some(file) = from_file else {
            return project.services().into_iter().filter(is_named).map(|service| short_name(&default_name(&service))).collect();
        };
        let built = file.services.iter().filter(|service| service.build.is_some() && is_named(&service.name));
        let chosen = built.filter(|service| which == Images::All || service.image.eq_ignore_ascii_case(&default_name(&service.name)));
        chosen.map(|service| short_name(&service.image)).collect()
    }

    async fn remove_services(&self, name: String, from_file: Option<Project>) -> Outcome {
        let session = self.connection.open()?;
        let client = session.client.clone();
        let mut project = DeployedProject::find(&client, &name).await?;
        let file = from_file.as_ref();
        let known = project.services();
        let is_written = |name: &str| file.is_some_and(|file| file.service(name).is_some());
        if let Some(unknown) = self.services.iter().find(|name| !known.contains(name) && !is_written(name)) {
            bail!("project {name:?} has no service {unknown:?}");
        }
        let (chosen, mut staying): (Vec<String>, Vec<String>) = known.into_iter().partition(|service| self.is_chosen(service, file));
        // A step only serves other services, and each removal takes it out of the job.
        staying.retain(|service| !project.is_step(service));
        let is_partial = !self.services.is_empty() || !staying.is_empty();
        let volumes = if self.volumes { self.chosen_volumes(&client, &project, file, &staying).await? } else { ChosenVolumes::default() };
        if project.jobs.is_empty() && volumes.deleted.is_empty() {
            remove_one_offs(&client, &name, false).await?;
            print(&format!("The cluster has no project {name:?}. `pannier volume status` lists the volumes that are left of any."))?;
            return Ok(Exit::Ok);
        }
        if !chosen.is_empty() {
            Box::pin(self.confirm_stop(&client, &project, file, &chosen)).await?;
        }
        self.confirm_deletion(&project, &volumes.deleted).await?;
        let image_volumes = Box::pin(ImageVolumes::of(&client, &project, &chosen)).await?;
        if is_partial {
            if self.services.is_empty() {
                remove_commands(&client, &name, &|service| self.is_chosen(service, file)).await?;
                note(&format!(
                    "These services stay, because the chosen files and profiles lack them: {}. `pannier compose -p {name} down` stops all.",
                    staying.join(", ")
                ));
            }
            if !chosen.is_empty() {
                Box::pin(remove::remove(&session, project, &chosen, self.timeout)).await?;
            }
            self.settle(&client, &image_volumes).await?;
            return volumes.delete(&client).await.map(|()| Exit::Ok);
        }
        // A project that is down may have the services of other files. They need their variables, and the record of their migrations.
        let mut groups = project.jobs.iter().filter(|job| job.periodic.is_none()).flat_map(|job| &job.model.groups);
        let has_others = chosen.is_empty() && groups.any(|group| !group.run_once && !self.is_chosen(&group.name, file));
        let purges = self.volumes && !has_others;
        let has_schedules = project.job(&name).is_some() && project.jobs.iter().any(|job| job.periodic.is_some());
        let keeps_schedules = has_schedules && !purges && client.project(&name).await?.latest_release.is_some();
        remove_one_offs(&client, &name, keeps_schedules).await?;
        project.jobs.retain(|job| job.periodic.is_none());
        Box::pin(stop(&client, &project, self.timeout)).await?;
        self.settle(&client, &image_volumes).await?;
        volumes.delete(&client).await?;
        if purges {
            Box::pin(purge(&client, &project, file)).await?;
            print(&format!("Project {name:?} is removed."))?;
        } else if self.volumes {
            print(&format!("Project {name:?} is down. It keeps its job and variables, because it has further services."))?;
        } else {
            print(&format!("Project {name:?} is down. Its volumes are kept."))?;
        }
        Ok(Exit::Ok)
    }

    async fn settle(&self, client: &Client, image_volumes: &ImageVolumes) -> Result<(), ClientError> {
        if self.volumes {
            return Box::pin(image_volumes.discard(client)).await;
        }
        Box::pin(image_volumes.tell_kept(client)).await
    }

    /// Whether the command is about this service.
    fn is_chosen(&self, service: &str, file: Option<&Project>) -> bool {
        if !self.services.is_empty() {
            return self.services.iter().any(|name| name == service);
        }
        let Some(file) = file else { return true };
        let is_inactive = file.inactive_services.iter().any(|name| name == service);
        file.service(service).is_some() || (!is_inactive && flags::removes_orphans(self.remove_orphans))
    }

    /// Only the volumes that the active services of the file declare are deleted. Without a file, the project's jobs stand for it.
    async fn chosen_volumes(
        &self,
        client: &Client,
        project: &DeployedProject,
        file: Option<&Project>,
        staying: &[String],
    ) -> anyhow::Result<ChosenVolumes> {
        let mut chosen = ChosenVolumes::default();
        for volume in own_volumes(client, project, file).await? {
            let name = declared_name(&volume);
            let users = users_of(project, name);
            if !self.services.is_empty() && !users.iter().any(|user| self.services.contains(user)) {
                continue;
            }
            let reason = if is_bind(&project.name, file, name) {
                "has the data of a bound directory".to_owned()
            } else if file.is_some_and(|file| file.volumes.iter().all(|declared| declared.name != name)) {
                "the chosen files and profiles do not declare".to_owned()
            } else if let Some(user) = users.iter().find(|user| staying.contains(user)) {
                format!("the service {user} uses")
            } else if let Some(other) = foreign_job(project, &volume.jobs) {
                bail!("job {other:?} uses the volume {}, too; purge that job first, or leave out -v", volume.name);
            } else {
                chosen.deleted.push(volume);
                continue;
            };
            chosen.kept.push((volume, reason));
        }
        Ok(chosen)
    }

    /// Warns if other jobs use these services.
    async fn confirm_stop(
        &self,
        client: &Client,
        project: &DeployedProject,
        file: Option<&Project>,
        services: &[String],
    ) -> anyhow::Result<()> {
        let users = Box::pin(network_users::find(client, project, file, services)).await?;
        for (job, network) in &users {
            note(&format!("warning: the job {job} is in the network {network}, and will no longer reach the services that stop"));
        }
        // Without a terminal the command goes on, as in Docker.
        if !users.is_empty() && !self.yes && !docker_name::is_active() && stdin::ask("Stop them anyway?").await? == Some(false) {
            bail!("nothing was stopped or deleted");
        }
        Ok(())
    }

    async fn confirm_deletion(&self, project: &DeployedProject, volumes: &[HostVolume]) -> anyhow::Result<()> {
        // Docker does not ask, but it deletes the data of only one machine.
        let has_sites = project.jobs.iter().any(StoredJob::has_stages);
        if volumes.is_empty() || self.yes || (docker_name::is_active() && !has_sites) {
            return Ok(());
        }
        let names = volumes.iter().map(|volume| format!("{} on {}", volume.name, volume.node_name)).collect::<Vec<_>>().join(", ");
        match stdin::ask(&format!("The data of these volumes is removed after a day: {names}.\nDelete them?")).await? {
            Some(true) => Ok(()),
            Some(false) => bail!("nothing was stopped or deleted"),
            None => bail!("there is no terminal to confirm this: add --yes to delete {names}"),
        }
    }
}

impl ChosenVolumes {
    async fn delete(&self, client: &Client) -> anyhow::Result<()> {
        for HostVolume { id, name, .. } in &self.deleted {
            client.delete_volume_as_replaceable(id).await?;
            print(&format!("Deleted volume {name}; for a day, `pannier volume recover {}` brings it back", short(id)))?;
        }
        for (HostVolume { name, .. }, reason) in &self.kept {
            print(&format!("Kept volume {name}, which {reason}; `pannier volume delete {name}` deletes it"))?;
        }
        Ok(())
    }
}

/// Removes the variables, the jobs and the sent files of a stopped project.
async fn purge(client: &Client, project: &DeployedProject, file: Option<&Project>) -> anyhow::Result<()> {
    let mut paths: Vec<String> = file.iter().flat_map(|file| &file.variables).map(|variable| variable.path.clone()).collect();
    for job in &project.jobs {
        paths.extend(variables::paths(&job.model));
        paths.extend(variables::paths_of_versions(client, &job.id).await?);
    }
    paths.sort();
    paths.dedup();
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
    let pushed = unless_denied(client.pushed_images(0, std::time::Duration::ZERO).await.map(|listed| listed.value))?;
    let is_used = |id: &str| project.jobs.iter().any(|job| job.json().to_string().contains(id));
    for image in pushed.iter().filter(|image| is_used(&image.id)) {
        for sent in image.names.iter().filter(|sent| sent.starts_with(&Project::content_prefix(&project.name))) {
            unless_denied(client.delete_pushed_image(sent).await)?;
        }
    }
    Ok(())
}

/// Compose prints nothing to standard output.
fn print(text: &str) -> anyhow::Result<()> {
    if docker_name::is_active() {
        note(text);
    } else {
        crate::output::print(text)?;
    }
    Ok(())
}

/// The jobs of `compose run`, and the schedules.
async fn one_offs(client: &Client, project: &str) -> anyhow::Result<Vec<StoredJob>> {
    let mut jobs = Vec::new();
    for listed in unless_denied(client.list_jobs(Job::one_off_prefix(project).as_str()).await)? {
        jobs.extend(super::deployed::stored_job(client, &listed.id).await?.filter(|job| job.meta(ONE_OFF_KEY) == Some(project)));
    }
    Ok(jobs)
}

/// Also removes the schedules with their variables. If it `keeps_schedules` for a rollback, it only stops them.
async fn remove_one_offs(client: &Client, project: &str, keeps_schedules: bool) -> anyhow::Result<()> {
    for job in one_offs(client, project).await? {
        if keeps_schedules && job.periodic.is_some() {
            containers::stop_job(client, &job.id).await?;
        } else {
            Box::pin(temporary_job::remove(client, &job.id)).await?;
        }
    }
    Ok(())
}

/// Ends the `compose run` commands of some services, which may use their volumes.
async fn remove_commands(client: &Client, project: &str, is_chosen: &impl Fn(&str) -> bool) -> anyhow::Result<()> {
    for job in one_offs(client, project).await? {
        if job.periodic.is_none() && job.task_groups.iter().all(|group| is_chosen(&group.name)) {
            Box::pin(temporary_job::remove(client, &job.id)).await?;
        }
    }
    Ok(())
}

/// Removes the names of pushed images. The cluster keeps their content while a version of a job needs it.
async fn remove_images(client: &Client, project: &DeployedProject, names: &[String]) -> anyhow::Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    for image in client.pushed_images(0, std::time::Duration::ZERO).await?.value {
        for name in image.names.iter().filter(|name| names.contains(name)) {
            if let Some(other) = foreign_job(project, &image.jobs) {
                note(&format!("Kept image {name}, which the job {other} uses"));
                continue;
            }
            match client.delete_pushed_image(name).await {
                Ok(()) => print(&format!("Removed image {name}"))?,
                Err(error) if error.is_denied() => note(&format!("warning: the image {name} is kept: {error}")),
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// The first of these jobs that is neither the project's nor a run of one of its schedules.
fn foreign_job<'a>(project: &DeployedProject, jobs: &'a [String]) -> Option<&'a String> {
    jobs.iter().find(|id| project.job(id.split('/').next().unwrap_or_default()).is_none())
}

/// The name without the index of a replica, and without the number of a renewal.
pub fn declared_name(volume: &HostVolume) -> &str {
    Generation::of(&volume.name).first
}

/// Like [`declared_name`], for the request of a job.
fn requested_name(request: &VolumeRequest) -> &str {
    Generation::of(&request.source).first
}

/// The services that mount a volume.
pub fn users_of(project: &DeployedProject, volume: &str) -> Vec<String> {
    let uses = |group: &&TaskGroup| group.volumes.values().any(|request| requested_name(request) == volume);
    project.groups().filter(uses).map(|group| group.name.to_string()).collect()
}

/// Stops each service before those that it depends on, and then the jobs.
pub async fn stop(client: &Client, project: &DeployedProject, timeout: Option<u32>) -> anyhow::Result<()> {
    let (mut rows, order) = (project.existing(client, &[]).await?, project.start_order());
    // Those that depend on nothing stop with their job.
    rows.retain(|row| timeout.is_some() || order.first().is_some_and(|first| !first.contains(&row.task_group)));
    if let Err(error) = containers::stop_in_order(client, project, &rows, timeout).await {
        note(&format!("The services stop together, and not in their order: {error:#}"));
    }
    // An absent node of one job must not leave the other jobs running.
    let mut result = Ok(());
    for job in &project.jobs {
        let stopped = containers::stop_job(client, &job.id).await;
        result = result.and(stopped);
    }
    result
}

/// Whether the volume is mounted in the place of a directory. If the file does not list it, its name decides.
fn is_bind(project: &str, from_file: Option<&Project>, name: &str) -> bool {
    let listed = from_file.and_then(|file| file.volumes.iter().find(|volume| volume.name == name));
    listed.map_or_else(|| Project::has_name_of_bind(project, name), |volume| volume.bind.is_some())
}

/// The volumes that the project creates. The file knows them even after its stopped job was collected.
pub async fn own_volumes(client: &Client, project: &DeployedProject, from_file: Option<&Project>) -> Result<Vec<HostVolume>, ClientError> {
    let mut names: Vec<&str> = project.volume_requests().filter(|request| request.create).map(requested_name).collect();
    for volume in from_file.iter().flat_map(|file| &file.volumes) {
        names.retain(|name| *name != volume.name);
        names.extend((!volume.is_external).then_some(volume.name.as_str()));
    }
    let mut volumes = client.list_volumes(&VolumeQuery::default()).await?;
    volumes.retain(|volume| names.contains(&declared_name(volume)));
    Ok(volumes)
}
