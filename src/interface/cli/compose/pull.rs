//! `compose pull`, and which containers `up` replaces because their tag names another image now.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use clap::{Args, ValueEnum};

use super::ProjectFlags;
use super::build::can_be_built;
use super::deployed::{DeployedProject, is_running};
use super::image_nodes::{ImageNodes, is_denied, pushed_names};
use super::service_state::is_stopped;
use super::target;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::note;
use pannier_client::Client;
use pannier_compose::{Defaults, Project, PullPolicy, Service};
use pannier_images::Reference;
use pannier_model::pushed_image::short_name;
use pannier_wire::types::allocation::AllocationListStub;

/// Why the registry is not asked for a name.
pub const IS_PUSHED: &str = "an image of this name was pushed to the cluster, and takes precedence until `pannier image delete`";

/// A flag that replaces the `pull_policy` of all services.
#[derive(Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Pull {
    /// As `pull_policy` of each service says
    #[default]
    Policy,
    Always,
    #[value(alias = "if_not_present")]
    Missing,
    Never,
    Build,
}

impl Pull {
    /// The policy that applies to a service.
    pub fn policy_of(self, service: &Service, defaults: Defaults) -> PullPolicy {
        match self {
            Self::Policy if defaults.is_docker() => service.pull_policy,
            Self::Policy if service.pull_policy == PullPolicy::Always => PullPolicy::Always,
            Self::Policy | Self::Missing => PullPolicy::Missing,
            Self::Always => PullPolicy::Always,
            Self::Never => PullPolicy::Never,
            Self::Build => PullPolicy::Build,
        }
    }

    /// Whether `up` may replace an image that the cluster has.
    pub fn may_renew(self, project: &Project) -> bool {
        let keeps = |service: &Service| matches!(self.policy_of(service, project.defaults), PullPolicy::Missing | PullPolicy::Never);
        !project.services.iter().all(keeps)
    }
}

/// Pull the images of services on their node; `up` then replaces the containers whose image has changed
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose pull && pannier compose up -d\n  pannier compose pull db")]
pub struct PullArgs {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also pull for the services that they depend on
    #[arg(long)]
    include_deps: bool,
    /// Go on, and succeed, if an image cannot be pulled
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Skip the services that have `build`
    #[arg(long)]
    ignore_buildable: bool,
    /// With `missing`, skip the images that the node has, except `latest`
    #[arg(long, value_name = "POLICY", default_value = "policy")]
    policy: Pull,
    /// Print only errors
    #[arg(short = 'q', long)]
    quiet: bool,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

impl PullArgs {
    pub async fn run(self) -> Outcome {
        let client = self.connection.open()?.client;
        let project = self.project.outline(&client, &self.services).await?;
        let named = if self.include_deps { project.with_dependencies(&self.services) } else { self.services.iter().cloned().collect() };
        let services = project.services.iter().filter(|service| named.is_empty() || named.contains(&service.name));
        let deployed = DeployedProject::find(&client, &project.name).await?;
        let defaults = Box::pin(defaults_of(&client, &project, &deployed)).await?;
        let containers = deployed.existing(&client, &[]).await?;
        let nodes = ImageNodes { client: &client, containers: &containers, is_quiet: self.quiet };
        let pushed = pushed_names(&client).await?;
        let mut tried = BTreeSet::new();
        let mut failed = 0;
        for service in &with_steps(services) {
            let name = short_name(&service.image);
            let is_buildable = service.build.is_some();
            let skip_reason = if !has_registry(service, &project, defaults) || (is_buildable && self.ignore_buildable) {
                Some("it has `build`")
            } else if matches!(self.policy.policy_of(service, defaults), PullPolicy::Never | PullPolicy::Build) {
                Some("its pull policy allows no pull")
            } else if pushed.contains(&name) {
                Some(IS_PUSHED)
            } else if self.policy == Pull::Missing && !name.ends_with(":latest") && nodes.have(&service.image).await == Some(true) {
                Some("the node has its image")
            } else {
                None
            };
            if let Some(reason) = skip_reason {
                if !self.quiet {
                    note(&format!("Skipping {}: {reason}", service.name));
                }
                continue;
            }
            if !tried.insert(name) {
                continue;
            }
            match nodes.pull(&service.image, None).await {
                Ok(_) => {}
                Err(error) if is_buildable && can_be_built(service) => {
                    note(&format!("warning: {error:#}; `pannier compose build` makes it"));
                }
                Err(error) => {
                    note(&format!("{error:#}"));
                    failed += 1;
                }
            }
        }
        if failed > 0 && !self.ignore_pull_failures {
            bail!("{failed} of the images could not be pulled");
        }
        Ok(Exit::Ok)
    }
}

/// Adds a service without `build` for each image of `pre_start`, which follows the policy of its service.
pub fn with_steps<'a>(services: impl Iterator<Item = &'a Service>) -> Vec<Service> {
    let mut all = Vec::new();
    for service in services {
        all.push(service.clone());
        all.extend(service.step_images.iter().map(|image| Service { image: image.clone(), build: None, ..service.clone() }));
    }
    all
}

/// The defaults by which the images of an `outline` are handled. A deployed project keeps its own until a release has switched them.
pub async fn defaults_of(client: &Client, outline: &Project, deployed: &DeployedProject) -> anyhow::Result<Defaults> {
    let (recorded, _) = target::recorded(client, deployed).await?;
    Ok(if recorded.defaults == Some(Defaults::Legacy) { Defaults::Legacy } else { outline.defaults })
}

/// Whether a registry is asked for the image of a service.
pub fn has_registry(service: &Service, project: &Project, defaults: Defaults) -> bool {
    service.build.is_none() || (defaults.is_docker() && !service.is_only_built(&project.name))
}

/// A stopped container starts again with the image that it had.
fn has_image(container: &AllocationListStub) -> bool {
    is_running(container) || is_stopped(container)
}

/// Follows the `pull_policy` of the deployed services without `build`. A new container follows it by itself.
pub async fn refresh(
    client: &Client,
    project: &Project,
    deployed: &DeployedProject,
    selected: &BTreeSet<String>,
    containers: &[AllocationListStub],
    flag: Pull,
) -> anyhow::Result<()> {
    let mut services: Vec<&Service> = project.services.iter().filter(|service| selected.contains(&service.name)).collect();
    services.retain(|service| service.build.is_none() && matches!(service.pull_policy, PullPolicy::Always | PullPolicy::Every(_)));
    services.retain(|service| containers.iter().any(|container| container.task_group == service.name && has_image(container)));
    if services.is_empty() || flag != Pull::Policy {
        return Ok(());
    }
    let defaults = Box::pin(defaults_of(client, project, deployed)).await?;
    let nodes = ImageNodes { client, containers, is_quiet: false };
    let mut settled = pushed_names(client).await?;
    // A shared image follows the service that always pulls it.
    services.sort_by_key(|service| service.pull_policy != PullPolicy::Always);
    for service in services {
        let image = &service.image;
        let max_age = match flag.policy_of(service, defaults) {
            PullPolicy::Always => None,
            PullPolicy::Every(age) => Some(age),
            _ => continue,
        };
        if !settled.insert(short_name(image)) {
            continue;
        }
        match nodes.pull(image, max_age).await {
            Ok(_) => {}
            Err(error) if is_denied(&error) => {
                note(&format!("warning: this token may not pull {image} on a node; `--force-recreate` gets its newest version"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The `selected` services that run another image than their tag names on their node.
pub async fn outdated(
    client: &Client,
    project: &Project,
    selected: &BTreeSet<String>,
    containers: &[AllocationListStub],
) -> BTreeSet<String> {
    let services = || project.services.iter().filter(|service| selected.contains(&service.name));
    let mut outdated = BTreeSet::new();
    let with_image = containers.iter().filter(|row| has_image(row));
    let names: BTreeMap<String, String> = with_image.map(|row| (row.node_id.clone(), row.node_name.clone())).collect();
    let nodes = ImageNodes { client, containers, is_quiet: false };
    for listing in nodes.images(&names).await {
        // `up` must work while the node is away, and with a token that may not read nodes.
        let images = listing.unwrap_or_default();
        for service in services() {
            let Ok(name) = service.image.parse::<Reference>().map(|name| name.to_string()) else { continue };
            let Some(tagged) = images.iter().find(|image| image.names.contains(&name)) else { continue };
            let is_pushed = |names: &[String]| names.iter().any(|name| name.starts_with(pannier_model::pushed_image::REGISTRY));
            let others = || images.iter().filter(|image| image.id != tagged.id && !is_pushed(&image.names));
            let runs_other = |row: &AllocationListStub| others().any(|image| image.allocations.contains(&row.id));
            if containers.iter().any(|row| row.task_group == service.name && !row.client_status.is_terminal() && runs_other(row)) {
                outdated.insert(service.name.clone());
            }
        }
    }
    outdated
}
