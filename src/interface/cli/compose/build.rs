//! `compose build`: builds the images of services with the user's builder, and pushes them.
//!
//! A release names the images that its own command has built by their ids. For other names, the servers take the last push.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::OnceLock;

use anyhow::{Context as _, bail, ensure};
use clap::Args;

use super::deployed::DeployedProject;
use super::image_nodes::{ImageNodes, Pulled, is_denied, pushed_images, pushed_names};
use super::pull::{IS_PUSHED, Pull, defaults_of, has_registry, with_steps};
use super::{ProjectFlags, flags, temporary_job};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::images::{Builder, ImageId, checked_name, upload};
use crate::output::note;
use pannier_client::Client;
use pannier_compose::{Defaults, Project, PullPolicy, Service};
use pannier_model::pushed_image::{PushedImage, pinned_id, short_name};

/// Build the images of services with your docker, podman or buildah, and push them to the cluster
#[derive(Args)]
#[command(after_help = "\
The first of these programs on PATH is used; PANNIER_BUILDER names another. `compose up` then starts the new images.

Examples:
  pannier compose build
  pannier compose build --no-cache web")]
pub struct BuildArgs {
    /// Services to build [default: all that have `build`]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// A variable of the Dockerfile; may be given several times
    #[arg(long, value_name = "NAME=VALUE")]
    build_arg: Vec<String>,
    /// Do not use the builder's cache
    #[arg(long)]
    no_cache: bool,
    /// Look for newer base images
    #[arg(long)]
    pull: bool,
    /// Also build the services that they depend on
    #[arg(long)]
    with_dependencies: bool,
    /// An SSH agent or key for the build, such as `default`; may be given several times
    #[arg(long, value_name = "ID[=PATH]")]
    ssh: Vec<String>,
    /// The builder instance of docker
    #[arg(long, value_name = "NAME")]
    builder: Option<String>,
    /// Memory limit of the build
    #[arg(short = 'm', long, value_name = "BYTES")]
    memory: Option<String>,
    /// Do not print the builder's progress
    #[arg(short = 'q', long)]
    quiet: bool,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

impl BuildArgs {
    pub async fn run(self) -> Outcome {
        let project = self.project.outline(&self.connection.open()?.client, &self.services).await?;
        flags::require_services(&project, self.services.iter())?;
        let named =
            if self.with_dependencies { project.with_dependencies(&self.services) } else { self.services.iter().cloned().collect() };
        let is_named = |service: &&Service| named.is_empty() || named.contains(&service.name);
        let services: Vec<&Service> = project.services.iter().filter(|service| service.build.is_some()).filter(is_named).collect();
        if services.is_empty() {
            note(if named.is_empty() { "No service has `build`." } else { "None of these services has `build`." });
        }
        let mut flags: Vec<&str> = self.build_arg.iter().flat_map(|argument| ["--build-arg", argument.as_str()]).collect();
        flags.extend(self.no_cache.then_some("--no-cache").into_iter().chain(self.pull.then_some("--pull")));
        if self.quiet {
            flags.push("--quiet");
        }
        flags.extend(self.ssh.iter().flat_map(|key| ["--ssh", key.as_str()]));
        // Other builder instances than the default one keep the image only with `--load`.
        flags.extend(self.builder.iter().flat_map(|name| ["--builder", name.as_str(), "--load"]));
        flags.extend(self.memory.iter().flat_map(|size| ["--memory", size.as_str()]));
        Box::pin(build(&self.connection.open()?, &services, &flags)).await?;
        Ok(Exit::Ok)
    }
}

/// Which images `up` builds and pulls.
#[derive(Args, Default)]
pub struct BuildFlags {
    /// Build all images [default: those that this machine's builder does not have as the cluster has them]
    #[arg(long)]
    pub build: bool,
    /// Build no image
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// When to ask the registry for an image
    #[arg(long, value_name = "POLICY", default_value = "policy")]
    pub pull: Pull,
}

/// An image that was built for one command. The service's own name still stands for the released image.
pub struct TemporaryImage {
    /// Its name in the cluster, which the caller deletes.
    pub name: String,
    /// What the job of the command runs.
    pub pinned_name: String,
}

/// The images that a command has built and pushed. Another push may take their names before its release is submitted.
#[derive(Clone, Default)]
pub struct BuiltImages {
    /// By short name.
    pinned_names: BTreeMap<String, String>,
}

impl BuiltImages {
    /// What a job runs instead of `image`. `None` if it was not built.
    pub fn pinned_name(&self, image: &str) -> Option<&str> {
        self.pinned_names.get(&short_name(image)).map(String::as_str)
    }
}

impl BuildFlags {
    /// Pulls or builds the images of the services with `build`, and applies `--pull` to the others.
    pub async fn provide_images(&self, session: &Session, project: &Project, names: &BTreeSet<String>) -> anyhow::Result<()> {
        let services = Box::pin(self.services_to_build(&session.client, project, names, false)).await?;
        Box::pin(build(session, &services.iter().collect::<Vec<_>>(), &[])).await.map(drop)
    }

    /// The same for the container of `run`. It is no release, so it does not replace an image that the cluster has.
    pub async fn provide_for_command(&self, session: &Session, project: &Project, service: &str) -> anyhow::Result<Option<TemporaryImage>> {
        let (client, names) = (&session.client, BTreeSet::from([service.to_owned()]));
        let Some(service) = Box::pin(self.services_to_build(client, project, &names, false)).await?.pop() else { return Ok(None) };
        let own_name = checked_name(&service.image)?;
        if !pushed_names(client).await?.contains(&own_name) {
            Box::pin(build(session, &[&service], &[])).await?;
            return Ok(None);
        }
        let builder = require_builder(&service)?;
        let repository = own_name.rsplit_once(':').map_or(own_name.as_str(), |(repository, _)| repository);
        // The builder keeps the service's image, too. Without it, the next `up` would build.
        let service = Service { image: format!("{repository}:compose-run"), ..service };
        let built = build_service(&builder, &service, &[])?;
        let name = temporary_job::new_id(&format!("{repository}:run-"));
        let pushed = Box::pin(push(client, &builder, &built, &name)).await?;
        Ok(Some(TemporaryImage { name, pinned_name: pushed.pinned_name(&own_name) }))
    }

    /// Says which images [`Self::provide_images`] would build, and returns their names. Fails if it could not build them.
    pub async fn show_builds(&self, client: &Client, project: &Project, names: &BTreeSet<String>) -> anyhow::Result<BTreeSet<String>> {
        let services = Box::pin(self.services_to_build(client, project, names, true)).await?;
        for service in &services {
            require_builder(service)?;
            ensure!(can_be_built(service), "cannot build service {:?}: its context has no Dockerfile", service.name);
            note(&format!("Would build {}.", service.name));
        }
        if self.pull.may_renew(project) {
            note("A dry run pulls no image. A new image would also replace its services.");
        }
        Ok(services.into_iter().map(|service| service.image).collect())
    }

    /// The services among `names` whose images have to be built. Unless it is a dry run, it pulls the images that the policies ask for.
    pub async fn services_to_build(
        &self,
        client: &Client,
        project: &Project,
        names: &BTreeSet<String>,
        is_dry_run: bool,
    ) -> anyhow::Result<Vec<Service>> {
        let selected = with_steps(project.services.iter().filter(|service| names.contains(&service.name)));
        let (buildable, others): (Vec<&Service>, Vec<&Service>) = selected.iter().partition(|service| service.build.is_some());
        if buildable.is_empty() && self.pull == Pull::Policy {
            return Ok(Vec::new());
        }
        let deployed = DeployedProject::find(client, &project.name).await?;
        let defaults = Box::pin(defaults_of(client, project, &deployed)).await?;
        let containers = deployed.existing(client, &[]).await?;
        let nodes = ImageNodes { client, containers: &containers, is_quiet: false };
        let images = pushed_images(client).await?;
        let pushed: BTreeSet<String> = images.iter().flat_map(|image| image.names.clone()).collect();
        let builder: OnceLock<Option<Builder>> = OnceLock::new();
        let (mut to_build, mut unbuilt) = (Vec::new(), Vec::new());
        for &service in &buildable {
            let policy = self.pull.policy_of(service, defaults);
            let is_pullable = has_registry(service, project, defaults);
            let needs_build = if self.build || (policy == PullPolicy::Build && !self.no_build) {
                true
            } else if pushed.contains(&short_name(&service.image)) {
                if is_pullable && matches!(policy, PullPolicy::Always | PullPolicy::Every(_)) {
                    note(&format!("warning: {} is not pulled: {IS_PUSHED}", service.image));
                }
                let ids = current_ids(&images, service);
                let lacks_image = |builder: &Builder| !builder.has_one_of(&service.image, &ids);
                let find_builder = || preferred_builder().filter(Builder::is_ready);
                !self.no_build && can_be_built(service) && builder.get_or_init(find_builder).as_ref().is_some_and(lacks_image)
            } else if is_pullable && is_dry_run {
                matches!(policy, PullPolicy::Never | PullPolicy::Build) && nodes.have(&service.image).await != Some(true)
            } else {
                !is_pullable || !Box::pin(is_available(&nodes, service, policy)).await?
            };
            if needs_build {
                to_build.push(service.clone());
            } else {
                unbuilt.push(service);
            }
        }
        let mut provided = pushed;
        provided.extend(buildable.iter().map(|service| short_name(&service.image)));
        for service in others {
            if !is_dry_run && provided.insert(short_name(&service.image)) {
                Box::pin(self.apply_pull_flag(&nodes, service, defaults)).await?;
            }
        }
        if self.no_build {
            // A name that the file gives may exist in a registry.
            return match to_build.iter().find(|service| service.is_only_built(&project.name) || self.pull == Pull::Never) {
                Some(service) => bail!("the cluster has no image for service {:?}; `pannier compose build` makes it", service.name),
                None => Ok(Vec::new()),
            };
        }
        unbuilt.retain(|service| to_build.iter().all(|built| built.image != service.image));
        unbuilt.retain(|service| keeps_image(&deployed, &images, service, self.pull.policy_of(service, defaults)));
        note_kept_images(&unbuilt);
        Ok(to_build)
    }

    /// The flag is no part of the job, because it would replace the containers. So `never` is refused where a node would pull.
    async fn apply_pull_flag(&self, nodes: &ImageNodes<'_>, service: &Service, defaults: Defaults) -> anyhow::Result<()> {
        let Service { name, image, .. } = service;
        let follows_tag = matches!(Pull::Policy.policy_of(service, defaults), PullPolicy::Always | PullPolicy::Every(_))
            || (!defaults.is_docker() && short_name(image).ends_with(":latest"));
        let in_file = if defaults.is_docker() { "set `pull_policy`" } else { "set `defaults: docker` in `x-pannier`, and `pull_policy`" };
        match self.pull {
            Pull::Always => _ = nodes.pull(image, None).await?,
            Pull::Never if follows_tag => bail!("a new container of {name:?} would pull {image} despite `--pull never`; {in_file}"),
            Pull::Never => match nodes.have(image).await {
                Some(true) => {}
                Some(false) => bail!("a node lacks {image}; get it with `pannier compose pull` or `pannier image import`"),
                None => bail!("`--pull never` cannot find out whether the nodes have {image}; {in_file}"),
            },
            Pull::Missing if follows_tag => note(&format!("warning: a new container of {name:?} still pulls {image}; {in_file}")),
            Pull::Missing if service.pull_policy == PullPolicy::Never && nodes.have(image).await == Some(false) => {
                nodes.pull(image, None).await?;
            }
            Pull::Policy | Pull::Missing | Pull::Build => {}
        }
        Ok(())
    }
}

/// Whether a service that is not built now gets the image with which it is deployed. An earlier `build` may have pushed another one.
fn keeps_image(
    deployed: &DeployedProject,
    images: &[pannier_wire::types::images::PushedImage],
    service: &Service,
    policy: PullPolicy,
) -> bool {
    let Some(running) = deployed.group(&service.name).and_then(|group| group.tasks.first()?.image()) else { return false };
    match images.iter().find(|image| image.names.contains(&short_name(&service.image))) {
        Some(named) => pinned_id(running) == Some(named.id.as_str()),
        None => running == service.image && !matches!(policy, PullPolicy::Always | PullPolicy::Every(_)),
    }
}

fn note_kept_images(services: &[&Service]) {
    let names: Vec<&str> = services.iter().map(|service| service.name.as_str()).collect();
    let result = match names.len() {
        0 => return,
        1 => "it keeps its deployed image",
        _ => "they keep their deployed images",
    };
    note(&format!("Nothing is built for {}, so {result}; --build builds the current code.", names.join(", ")));
}

/// The images with which a builder needs no build: the one that has the service's name, and if that is released, all that were. So neither
/// an image that a rollback has undone nor the unreleased one of a colleague is deployed unasked.
fn current_ids<'a>(images: &'a [pannier_wire::types::images::PushedImage], service: &Service) -> Vec<&'a str> {
    let named = images.iter().find(|image| image.names.contains(&short_name(&service.image)));
    let is_released = named.is_some_and(|image| image.jobs.contains(&service.job));
    let released = images.iter().filter(|image| is_released && image.jobs.contains(&service.job));
    released.chain(named).map(|image| image.id.as_str()).collect()
}

/// Whether a service with both `image` and `build` can start without a build. Pulls the image if the policy asks for that.
async fn is_available(nodes: &ImageNodes<'_>, service: &Service, policy: PullPolicy) -> anyhow::Result<bool> {
    let is_present = nodes.have(&service.image).await == Some(true);
    let is_deployed = nodes.containers.iter().any(|container| container.task_group == service.name);
    let max_age = match policy {
        PullPolicy::Never | PullPolicy::Build => return Ok(is_present),
        PullPolicy::Missing if is_present => return Ok(true),
        // A node that lacks the image pulls it by itself. A pull from here would also move the tag on the other nodes.
        PullPolicy::Missing if is_deployed && !can_be_built(service) => return Ok(true),
        PullPolicy::Missing | PullPolicy::Always => None,
        PullPolicy::Every(age) => Some(age),
    };
    match nodes.pull(&service.image, max_age).await {
        Ok(Pulled::Now) => Ok(true),
        Ok(Pulled::NotYet) => Ok(!can_be_built(service)),
        Err(error) if is_present || is_denied(&error) || can_be_built(service) => {
            note(&format!("warning: {error:#}"));
            Ok(is_present || !can_be_built(service))
        }
        Err(error) => Err(error.context(format!("service {:?} has no Dockerfile here, so its image must be pulled", service.name))),
    }
}

/// Whether the sources of a service are within reach. A server often has only the Compose file.
pub fn can_be_built(service: &Service) -> bool {
    let Some(build) = &service.build else { return false };
    let context = Path::new(&build.context);
    let is_remote = !context.is_absolute();
    let has_file = match &build.dockerfile {
        Some(file) => context.join(file).is_file(),
        None => ["Dockerfile", "dockerfile", "Containerfile"].iter().any(|file| context.join(file).is_file()),
    };
    is_remote || has_file || build.dockerfile_inline.is_some()
}

/// Builds all images before it pushes the first, so that a failed build changes nothing. `flags` are for the builder.
pub async fn build(session: &Session, services: &[&Service], flags: &[&str]) -> anyhow::Result<BuiltImages> {
    let mut images = BuiltImages::default();
    let Some(first) = services.first() else { return Ok(images) };
    let builder = require_builder(first)?;
    let mut built: Vec<(String, ImageId)> = Vec::new();
    for service in services {
        let name = checked_name(&service.image).with_context(|| format!("cannot build service {:?}", service.name))?;
        // Several services can share an image.
        if built.iter().all(|(other, _)| *other != name) {
            built.push((name, build_service(&builder, service, flags)?));
        }
    }
    for (name, id) in built {
        let pinned_name = Box::pin(push(&session.client, &builder, &id, &name)).await?.pinned_name(&name);
        images.pinned_names.insert(name, pinned_name);
    }
    Ok(images)
}

fn preferred_builder() -> Option<Builder> {
    Builder::installed().into_iter().next()
}

fn require_builder(service: &Service) -> anyhow::Result<Builder> {
    preferred_builder().with_context(|| {
        format!(
            "service {:?} has `build`, which needs docker, podman or buildah on this machine. Install one, or build the image \
             elsewhere and send it with `pannier image push -name {} ARCHIVE`",
            service.name, service.image
        )
    })
}

fn build_service(builder: &Builder, service: &Service, flags: &[&str]) -> anyhow::Result<ImageId> {
    let build = service.build.as_ref().with_context(|| format!("service {:?} has no `build`", service.name))?;
    note(&format!("Building {}", service.name));
    builder.build(build, &service.image, flags).with_context(|| format!("cannot build service {:?}", service.name))
}

/// Pushes an image of the builder as `name`. The result has only its id in the cluster.
async fn push(client: &Client, builder: &Builder, image: &ImageId, name: &str) -> anyhow::Result<PushedImage> {
    let names = [name.to_owned()];
    let pushed = Box::pin(upload::push_built(client, &builder.export(image)?, &names)).await;
    let pushed = pushed.with_context(|| format!("cannot push {name}"))?;
    note(&pushed.summary(&names));
    Ok(PushedImage { id: pushed.image.id.as_str().into(), ..PushedImage::default() })
}
