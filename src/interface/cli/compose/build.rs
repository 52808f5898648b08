//! `compose build`: builds the images of services with the user's builder, and pushes them.
//!
//! Jobs keep the image's name. The servers replace it with the digest of the last push.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;

use super::ProjectFlags;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::images::{Builder, checked_name, upload};
use crate::output::note;
use pannier_compose::{Project, Service};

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
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

impl BuildArgs {
    pub async fn run(self) -> Outcome {
        let project = self.project.outline(&self.connection.open()?.client, &self.services).await?;
        if let Some(name) = self.services.iter().find(|name| project.service(name).is_none_or(|service| service.build.is_none())) {
            bail!("project {:?} has no service {name:?} with `build`", project.name);
        }
        let is_named = |service: &&Service| self.services.is_empty() || self.services.contains(&service.name);
        let services: Vec<&Service> = project.services.iter().filter(|service| service.build.is_some()).filter(is_named).collect();
        if services.is_empty() {
            note("No service has `build`.");
        }
        let mut flags: Vec<&str> = self.build_arg.iter().flat_map(|argument| ["--build-arg", argument.as_str()]).collect();
        flags.extend(self.no_cache.then_some("--no-cache").into_iter().chain(self.pull.then_some("--pull")));
        Box::pin(build(&self.connection.open()?, &services, &flags)).await?;
        Ok(Exit::Ok)
    }
}

/// Which images `up` builds.
#[derive(Args, Default)]
pub struct BuildFlags {
    /// Build all images [default: those that the cluster does not have]
    #[arg(long)]
    pub build: bool,
    /// Build no image
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
}

impl BuildFlags {
    pub async fn provide_images(&self, session: &Session, project: &Project, names: &BTreeSet<String>) -> anyhow::Result<()> {
        let mut services: Vec<&Service> =
            project.services.iter().filter(|service| service.build.is_some() && names.contains(&service.name)).collect();
        if !self.build && !services.is_empty() {
            let pushed = session.client.pushed_images(0, Duration::ZERO).await?.value;
            let is_pushed = |name: String| pushed.iter().any(|image| image.names.contains(&name));
            services.retain(|service| !checked_name(&service.image).is_ok_and(is_pushed));
        }
        if !self.no_build {
            return build(session, &services, &[]).await;
        }
        // A name that the file gives may exist in a registry.
        match services.iter().find(|service| service.image.eq_ignore_ascii_case(&format!("{}-{}", project.name, service.name))) {
            Some(service) => bail!("the cluster has no image for service {:?}; `pannier compose build` makes it", service.name),
            None => Ok(()),
        }
    }
}

/// Builds all images before it pushes the first, so that a failed build changes nothing. `flags` are for the builder.
pub async fn build(session: &Session, services: &[&Service], flags: &[&str]) -> anyhow::Result<()> {
    let Some(first) = services.first() else { return Ok(()) };
    let builder = Builder::installed().into_iter().next().with_context(|| {
        format!(
            "service {:?} has `build`, which needs docker, podman or buildah on this machine. Install one, or build the image \
             elsewhere and send it with `pannier image push -name {} ARCHIVE`",
            first.name, first.image
        )
    })?;
    let mut built: Vec<(&str, String)> = Vec::new();
    for service in services {
        let context = || format!("cannot build service {:?}", service.name);
        let name = checked_name(&service.image).with_context(context)?;
        // Several services can share an image.
        if let Some(build) = service.build.as_ref().filter(|_| built.iter().all(|(_, other)| *other != name)) {
            note(&format!("Building {}", service.name));
            builder.build(build, &service.image, flags).with_context(context)?;
            built.push((service.image.as_str(), name));
        }
    }
    for (image, name) in built {
        let names = [name];
        let pushed = Box::pin(upload::push(&session.client, &builder.export(image)?, &names, false)).await;
        note(&pushed.with_context(|| format!("cannot push {image}"))?.summary(&names));
    }
    Ok(())
}
