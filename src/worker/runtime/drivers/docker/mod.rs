//! `docker` and `podman`: containers of OCI images, without a daemon.
//!
//! [`settings`] reads the job's `config`, [`pull`] provides the image, and [`plan`] builds the launch plan from both. The container then
//! runs like every other task: as a process of its shim, isolated according to the plan.

mod command;
mod files;
mod health;
mod image_port;
mod images;
mod kept_images;
mod mounts;
mod network;
mod options;
mod ping;
mod places;
mod plan;
mod podman;
mod pull;
mod remote;
mod security;
mod settings;
mod sync;
mod tag_records;
#[cfg(test)]
mod tests;
mod unsupported;
mod volume_settings;

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

pub use self::images::{Images, Jobs, Namespaces, RevertImage, StoredLogins};
pub use self::kept_images::KeptImages;
pub use self::options::{DockerOptions, StorePlace};
use self::settings::Settings;
pub use self::tag_records::TagRecords;
use self::volume_settings::FileImages;
use super::isolated;
use crate::driver::{ConfigProblem, FileView, OWN_STOP_SIGNAL, StartError, TaskContext, TaskDriver, TaskNetwork};
use crate::launch::LaunchPlan;
use pannier_images::Image;
use pannier_isolation::support;
use pannier_model::{ConfigValue, DriverInfo, pushed_image};
use pannier_util::errors::OrLog as _;

const NAME: &str = "docker";

/// Attributes of Nomad's driver that jobs use in constraints. The version is the release of Docker whose defaults containers have.
const DOCKER_ATTRIBUTES: [(&str, &str); 3] = [("os_type", "linux"), ("runtimes", "runc"), ("version", "28.0.0")];

/// The driver with the operator's settings.
pub struct DockerDriver {
    name: &'static str,
    options: DockerOptions,
    core_mhz: u64,
    /// `None`: the driver only checks jobs.
    images: Option<Arc<Images>>,
}

impl DockerDriver {
    /// The driver under both of its names. They share their images.
    pub fn both(options: &DockerOptions, images: Option<&Arc<Images>>, core_mhz: u64) -> [Self; 2] {
        [NAME, "podman"].map(|name| Self { name, options: options.clone(), core_mhz, images: images.cloned() })
    }

    fn read(&self, config: &ConfigValue) -> (Settings, Vec<ConfigProblem>) {
        if self.name == NAME { Settings::read(config) } else { Settings::read(&podman::as_docker(config)) }
    }

    async fn plan(&self, context: &TaskContext) -> Result<LaunchPlan, StartError> {
        let images = self.images.as_ref().ok_or_else(|| StartError::Permanent("this agent runs no containers".to_owned()))?;
        if let Some(reason) = support::missing() {
            return Err(StartError::Permanent(reason.to_owned()));
        }
        let (mut settings, problems) = self.read(&context.config);
        let has_grant = settings.has_operator_privileges;
        let rejection =
            problems.first().map(ToString::to_string).or_else(|| plan::rejection(&settings, &self.options.for_container(has_grant)));
        if let Some(rejection) = rejection {
            return Err(StartError::Permanent(rejection));
        }
        // The options of log drivers may contain such text, and have no effect on the container.
        if let Some(key) = settings.unresolved.iter().find(|key| !key.starts_with("logging")) {
            return Err(StartError::Permanent(format!(
                "config.{key}: `${{...}}` names no variable of the task and no attribute of this node"
            )));
        }
        if let Some(driver) = &settings.log.instead_of {
            context.events.send(format!("The output goes to the task's log files: there is no log driver {driver:?}"));
        }
        if self.options.volumes.allow(settings.has_operator_paths) {
            remote::resolve(&mut settings.mounts).await?;
        }
        let name = settings.image.as_ref().ok_or_else(|| StartError::Permanent("config.image: is not resolved".to_owned()))?;
        let apparmor = security::apparmor_profile(&settings).await?;
        let store = images.store().await.map_err(|error| StartError::Transient(error.to_string()))?;
        let image = pull::ensure(store, images, name, &settings, self.options.image_pull_timeout, context, pull::Occasion::Start).await?;
        let file_images = Box::pin(pull::file_images(store, images.blobs(), &settings, self.options.image_pull_timeout, context)).await?;
        let context = &*with_volume_settings(context, &settings, &file_images).await?;
        // No `await` from here on: a cancelled start leaves no run directory.
        let options = self.options.for_container(has_grant);
        let node = plan::Node { options: &options, store: images.place(), core_mhz: self.core_mhz, apparmor };
        let built = plan::build(&settings, &image, &file_images, context, &node).and_then(|plan| {
            let noted =
                images.note_use(&context.run_dir, name, &image).and_then(|()| images::note_files(&context.run_dir, file_images.values()));
            noted.map_err(|error| StartError::Transient(format!("cannot note the image's use: {error}")))?;
            if !context.config.blocks("schedule").is_empty() {
                let digests = file_images.values().chain([&image]).map(|image| image.digest).collect();
                images.tag_records().note_scheduled(digests, &context.alloc_dir, &context.task).or_log();
            }
            image_port::note(context, &image.config.exposed_ports)?;
            if settings.pull_rule.is_some() {
                images.tag_records().note_start(name, context, &plan).or_log();
                if settings.keeps_root {
                    images.tag_records().note_container(image.digest, context).or_log();
                }
            }
            Ok(plan)
        });
        if let Some(digest) = image.manifest_digest(name).filter(|_| settings.keeps_root) {
            crate::kept_root::note_image(context, &digest.to_string()).or_log();
        }
        if built.is_err() {
            crate::kept_root::save(&context.run_dir);
            // The directory may not exist.
            pannier_files::removal::remove_tree(&context.run_dir).or_log();
        }
        built
    }
}

/// With these, the servers refuse a release that no node would run.
fn privilege_attributes(options: &DockerOptions) -> Vec<(&'static str, String)> {
    let mut attributes = vec![(pannier_model::operator_paths::CAPABILITIES_ATTRIBUTE, options.allow_caps.names().join(","))];
    if options.allow_seccomp_profiles {
        attributes.push((pannier_model::operator_paths::SECCOMP_PROFILES_ATTRIBUTE, "true".to_owned()));
    }
    if options.operator_privileges {
        attributes.push((pannier_model::operator_paths::PRIVILEGES_ATTRIBUTE, "true".to_owned()));
    }
    attributes
}

async fn with_volume_settings<'a>(
    context: &'a TaskContext,
    settings: &Settings,
    images: &FileImages,
) -> Result<Cow<'a, TaskContext>, StartError> {
    if settings.volume_settings.is_empty() {
        return Ok(Cow::Borrowed(context));
    }
    let (mut context, settings, images) = (context.clone(), settings.volume_settings.clone(), images.clone());
    let applied = tokio::task::spawn_blocking(move || {
        for setting in settings {
            let (position, mount) = setting.apply(&context, &images).map_err(StartError::Transient)?;
            context.sandbox.volumes[position] = mount;
        }
        Ok(context)
    });
    applied.await.map_err(|error| StartError::Transient(error.to_string()))?.map(Cow::Owned)
}

impl TaskDriver for DockerDriver {
    fn name(&self) -> &'static str {
        self.name
    }

    fn fingerprint(&self) -> DriverInfo {
        let attribute = if self.name == NAME { "driver.docker" } else { "driver.podman" };
        let mut info = isolated::fingerprint(attribute);
        if info.detected {
            let allowed = [("privileged.enabled", self.options.allow_privileged), ("volumes.enabled", self.options.volumes.enabled)];
            let allowed = allowed.into_iter().filter(|(_, is_allowed)| *is_allowed).map(|(name, _)| (name, "true"));
            if self.name == NAME && self.options.volumes.operator_paths && !self.options.volumes.enabled {
                info.attributes.insert(pannier_model::operator_paths::ATTRIBUTE.into(), "true".into());
            }
            if self.name == NAME {
                info.attributes.extend(privilege_attributes(&self.options).into_iter().map(|(name, value)| (name.into(), value.into())));
            }
            let own: &[_] = if self.name == NAME { &DOCKER_ATTRIBUTES } else { &[("rootless", "false")] };
            let all = own.iter().copied().chain(allowed);
            info.attributes.extend(all.map(|(name, value)| (format!("{attribute}.{name}").into(), value.into())));
            info.attributes.extend((self.name == NAME).then(|| (pushed_image::ATTRIBUTE.into(), "true".into())));
        }
        if let Some(runtime) = self.options.oci_runtime.as_ref().filter(|_| info.detected) {
            info.attributes.insert(format!("{attribute}.oci_runtime").into(), runtime.display().to_string().into());
            if let Err(error) = nix::unistd::access(runtime, nix::unistd::AccessFlags::X_OK) {
                let description = format!("the OCI runtime {} cannot be executed: {}", runtime.display(), error.desc());
                info = DriverInfo { healthy: false, description: description.into(), ..info };
            }
        }
        info
    }

    fn check_config(&self, config: &ConfigValue) -> Vec<ConfigProblem> {
        self.read(config).1
    }

    /// The image defines the signal.
    fn default_kill_signal(&self) -> &'static str {
        OWN_STOP_SIGNAL
    }

    /// Users are looked up in the image, not on the host.
    fn host_user<'a>(&self, _named: &'a str) -> &'a str {
        ""
    }

    fn network(&self, config: &ConfigValue) -> Result<TaskNetwork, ConfigProblem> {
        let (settings, mut problems) = self.read(config);
        match problems.is_empty() {
            true => Ok(settings.network),
            false => Err(problems.swap_remove(0)),
        }
    }

    fn has_image(&self) -> bool {
        true
    }

    fn file_view(&self) -> FileView {
        FileView::OwnRoot
    }

    fn prefetch<'a>(&'a self, context: &'a TaskContext) -> BoxFuture<'a, Result<Option<Image>, StartError>> {
        async move {
            let (settings, _) = self.read(&context.config);
            let is_known = settings.load.is_none() && !context.config.get("auth").is_some_and(super::config::has_reference);
            let Some((images, name)) = self.images.as_ref().zip(settings.image.as_ref()).filter(|_| is_known) else { return Ok(None) };
            let store = images.store().await.map_err(|error| StartError::Transient(error.to_string()))?;
            let timeout = self.options.image_pull_timeout;
            let mut image = pull::ensure(store, images, name, &settings, timeout, context, pull::Occasion::Prefetch).await?;
            if volume_settings::image_names(&settings).all(|name| !name.contains("${")) {
                let files = Box::pin(pull::file_images(store, images.blobs(), &settings, timeout, context)).await?;
                files.values().for_each(|files| image.keep_with(files));
            }
            Ok(Some(image))
        }
        .boxed()
    }

    fn image_digest(&self, run_dir: &Path) -> Option<String> {
        images::manifest_digest(run_dir).map(|digest| digest.to_string())
    }

    fn exposed_port(&self, run_dir: &Path) -> Option<u16> {
        image_port::read(run_dir)
    }

    fn prepare<'a>(&'a self, context: &'a TaskContext) -> BoxFuture<'a, Result<LaunchPlan, StartError>> {
        self.plan(context).boxed()
    }
}
