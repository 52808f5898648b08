//! Prepares a guest's disks in volumes, and the overlay of a disposable guest. Both can mean reading a large image.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::directory::Directory;
use super::disk::{self, DiskError};
use super::files::Files;
use super::lasting_disk::LastingDisk;
use super::settings::Settings;
use super::{OWN_DISK_DIR, QemuOptions, SHARED_DIR, overlay, own_directory, settings_for_start, unusable};
use crate::driver::{StartError, TaskContext};
use crate::drivers::isolated;
use crate::machine::guest::{DataDisk, LastingGuest};
use crate::shim::plan::Credentials;
use crate::user;
use pannier_model::event_kind;
use pannier_model::machine::{DeclaredDisk, DiskRole, declared_disks};
use pannier_util::blocking;

/// How long a start waits for another guest to release the disk. That guest may need a minute to shut down.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone)]
struct Preparation {
    context: TaskContext,
    settings: Settings,
    allowed: Vec<PathBuf>,
    user: Option<Credentials>,
    cancellation: CancellationToken,
}

/// What a guest keeps in volumes.
#[derive(Default)]
pub struct Prepared {
    /// `None`: the guest has no boot disk.
    pub guest: Option<LastingGuest>,
    /// Those of the `disk` blocks.
    pub disks: Vec<DataDisk>,
}

pub async fn prepare(options: &QemuOptions, context: &TaskContext) -> Result<Prepared, StartError> {
    let settings = settings_for_start(context)?;
    options.check(&settings).map_err(StartError::Permanent)?;
    let user = user::resolve(isolated::user(&context.user))?;
    let mut allowed = options.image_paths.clone();
    allowed.push(SHARED_DIR.into());
    let cancellation = CancellationToken::new();
    let _guard = cancellation.clone().drop_guard();
    let preparation = Preparation { context: context.clone(), settings, allowed, user, cancellation };
    if let (Some(image), None) = (&preparation.settings.image_path, &preparation.settings.boot_disk) {
        preparation.run("image_path", image, Preparation::overlay).await?;
    }
    let mut prepared = Prepared::default();
    for (index, DeclaredDisk { role, path, .. }) in declared_disks(&context.config).into_iter().enumerate() {
        let path = Path::new(path);
        match role {
            DiskRole::Boot => {
                let step = move |attempt: &Preparation| attempt.disk(index)?.prepare_guest(&mut attempt.files());
                prepared.guest = Some(preparation.run(role.key(), path, step).await?);
            }
            DiskRole::Data => {
                let step = move |attempt: &Preparation| attempt.disk(index)?.prepare_data(&mut attempt.files());
                prepared.disks.push(preparation.run(role.key(), path, step).await?);
            }
        }
    }
    Ok(prepared)
}

impl Preparation {
    /// Runs a blocking step for the disk at `path`, and repeats it while that disk is in use.
    async fn run<T, F>(&self, key: &str, path: &Path, step: F) -> Result<T, StartError>
    where
        T: Send + 'static,
        F: Fn(&Self) -> Result<T, DiskError> + Copy + Send + 'static,
    {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let mut has_waited = false;
        loop {
            let attempt = self.clone();
            let result = blocking::run(move || step(&attempt)).await.unwrap_or_else(|error| Err(DiskError::Io(error)));
            if !matches!(result, Err(DiskError::InUse)) || Instant::now() >= deadline {
                return result.map_err(unusable(key, path));
            }
            if !has_waited {
                self.context.events.send(format!("Waiting for {}, which another guest or program uses", path.display()));
                has_waited = true;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn files(&self) -> Files<'_> {
        Files::new(&self.context, &self.allowed)
    }

    /// `index`: the position among the task's [`declared_disks`].
    fn disk(&self, index: usize) -> Result<LastingDisk<'_>, DiskError> {
        let declared = declared_disks(&self.context.config)[index];
        LastingDisk::new(declared, &self.context, &self.settings, self.user.as_ref(), &self.cancellation)
    }

    fn overlay(&self) -> Result<(), DiskError> {
        let Self { context, settings, cancellation, .. } = self;
        let Some(path) = &settings.image_path else { return Ok(()) };
        let user = self.user.as_ref();
        let own_path = context.task_dir.join(OWN_DISK_DIR);
        own_directory(&own_path, user)?;
        let own = Directory::open(&own_path, Path::new(""), user)?;
        let mut files = self.files();
        let image = files.open("image_path", path).map_err(DiskError::Setting)?;
        let chain = overlay::chain(&image, &mut files)?;
        if overlay::discard_if_stale(&own, &image.inside, &chain, cancellation)? {
            let text = "the image has changed, so the guest's changes to its disk are discarded; `boot_disk` would keep them";
            context.events.warn(event_kind::DRIVER, text);
        }
        disk::overlay(&own_path, &image, settings.boots_from_disk(), user)
    }
}
