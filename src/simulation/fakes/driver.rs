//! The driver `docker` of a simulated machine.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::RECORDS;
use super::host::FakeHost;
use crate::scenario::job_file::SIDE;
use crate::scenario::project::{REPORT, WORKER};
use crate::scenario::sources::COMPANION;
use crate::scenario::{Behaviour, Fault, Feature};
use crate::tasks::{Role, Status, Task};
use pannier_images::Image;
use pannier_model::{ConfigValue, DriverInfo};
use pannier_runtime::driver::{ConfigProblem, FileView, StartError, TaskContext, TaskDriver};
use pannier_runtime::kept_root;
use pannier_runtime::launch::{LaunchKind, LaunchPlan, LogPlan, MockPlan};
use pannier_util::sync::lock;

const PULL_TIME: Duration = Duration::from_millis(1500);

/// The tag of the image is the number of the release.
fn release_of(context: &TaskContext) -> usize {
    context.config.text("image").rsplit(':').next().and_then(|tag| tag.parse().ok()).expect("an image with a number")
}

fn role_of(context: &TaskContext) -> Role {
    match context.task.as_str() {
        "prepare" => Role::Prepare,
        "clean-up" => Role::CleanUp,
        "migrate" => Role::Migrate,
        WORKER => Role::Worker,
        SIDE => Role::Side,
        REPORT => Role::Report,
        COMPANION => Role::Companion,
        _ => Role::Main,
    }
}

impl FakeHost {
    async fn pull(&self, context: &TaskContext) -> Result<(), StartError> {
        let number = release_of(context);
        if self.context.world().machines[self.machine].images.contains(&number) {
            return Ok(());
        }
        tokio::time::sleep(PULL_TIME).await;
        self.use_disk().await;
        let world = self.context.world();
        let release = &world.releases[number];
        let is_migration = role_of(context) == Role::Migrate;
        if release.behaviour == Behaviour::HasNoImage || !(is_migration || world.can_have_images(self.machine, release.app)) {
            return Err(StartError::Permanent("the registry has no such image".to_owned()));
        }
        if world
            .faults(self.machine)
            .any(|fault| matches!(fault, Fault::MissingImage | Fault::FullDisk | Fault::Offline | Fault::LongOffline))
        {
            return Err(StartError::Transient("the image cannot be downloaded".to_owned()));
        }
        if !world.app(release.app).has(Feature::ImportedImage) {
            drop(world);
            self.store_image().map_err(|refusal| StartError::NoRoom("the disk has no room for the image".to_owned(), refusal))?;
            self.context.world().machines[self.machine].images.insert(number);
        }
        Ok(())
    }

    fn own_files(&self, context: &TaskContext) -> std::io::Result<Option<PathBuf>> {
        let world = self.context.world();
        let app = world.app(world.releases[release_of(context)].app);
        let directory = match role_of(context) {
            Role::Main if app.has(Feature::ImageVolume) => kept_root::volumes(&context.alloc_dir).join(&context.task).join("%2Fdata"),
            Role::Main if app.has(Feature::StickyDisk) => context.alloc_dir.join("alloc/data"),
            _ => return Ok(None),
        };
        std::fs::create_dir_all(&directory)?;
        Ok(Some(directory))
    }

    fn task(&self, context: &TaskContext) -> std::io::Result<Task> {
        let release = release_of(context);
        let volume = if context.sandbox.volumes.is_empty() { None } else { context.sandbox.writable_volumes.first() };
        let records = volume.map(|path| File::options().read(true).append(true).create(true).open(path.join(RECORDS))).transpose()?;
        let own_files = self.own_files(context)?;
        Ok(Task {
            machine: self.machine,
            app: self.context.world().releases[release].app,
            release,
            job: context.job_id.clone(),
            allocation: context.alloc_id,
            instance: context.env["NOMAD_ALLOC_INDEX"].parse().expect("a number"),
            role: role_of(context),
            secret: context.env.get("SECRET").cloned(),
            device: context.env.get("PANNIER_DEVICE_IDS").cloned(),
            order: context.env.get("NOMAD_META_order").cloned(),
            records: records.map(Arc::new),
            own_files,
            leases: Vec::new(),
            started_at: Duration::ZERO,
            exits_at: Duration::ZERO,
            status: Status::Running,
            exit: watch::Sender::new(None),
        })
    }
}

impl TaskDriver for FakeHost {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn fingerprint(&self) -> DriverInfo {
        DriverInfo { detected: true, healthy: true, description: "Healthy".into(), attributes: Default::default() }
    }

    fn check_config(&self, _: &ConfigValue) -> Vec<ConfigProblem> {
        Vec::new()
    }

    fn file_view(&self) -> FileView {
        FileView::Simulated
    }

    fn prefetch<'a>(&'a self, context: &'a TaskContext) -> BoxFuture<'a, Result<Option<Image>, StartError>> {
        Box::pin(async { self.pull(context).await.map(|()| None) })
    }

    fn prepare<'a>(&'a self, context: &'a TaskContext) -> BoxFuture<'a, Result<LaunchPlan, StartError>> {
        Box::pin(async {
            self.pull(context).await?;
            let task = self.task(context).map_err(|error| StartError::Transient(format!("cannot mount the volume: {error}")))?;
            lock(&self.prepared).insert(context.run_dir.clone(), task);
            Ok(LaunchPlan {
                version: 1,
                driver: self.name().to_owned(),
                kind: LaunchKind::Mock(MockPlan::default()),
                run_dir: context.run_dir.clone(),
                logs: LogPlan { dir: context.logs_dir.clone(), task: context.task.clone(), max_files: 1, max_file_size: 1, disabled: true },
                cgroup: None,
                leases: Vec::new(),
                results: None,
            })
        })
    }
}
