//! A temporary copy of a guest's disk, which QEMU keeps current until the pause. The backup saves it in place of the disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::run::Failure;
use crate::protection::guest_guard::GuestGuard;
use crate::volumes::Context;
use pannier_files::room::{self, Need};
use pannier_runtime::machine::backup::{Mirror, UndoStep, VolumeDisk};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::random::random_u128;

/// A copy writes less than the floor of its disk in this time. QEMU pauses a guest whose own write finds no room.
const POLL: Duration = Duration::from_millis(100);

/// QEMU does not answer while another backup has frozen it.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct DiskCopy {
    pub path: PathBuf,
    pub mirror: Mirror,
    /// While it is open here, QEMU's close in the pause is not the last one, at which ext4 would write the file out.
    file: Option<File>,
    _guard: GuestGuard,
}

/// The directory of all copies.
pub(super) fn directory(context: &Context) -> PathBuf {
    context.shared.config.client_dir().join("disk-copies")
}

impl DiskCopy {
    /// Creates an empty file.
    pub async fn create(context: &Context, run_dir: &Path) -> io::Result<Self> {
        let mirror = Mirror::with_new_name();
        let guard = GuestGuard::start(run_dir, vec![UndoStep::RemoveMirror(mirror.clone())], Duration::MAX).await?;
        let directory = directory(context);
        fs::create_dir_all(&directory)?;
        let path = directory.join(format!("{:x}", random_u128()));
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { path, mirror, file: Some(file), _guard: guard })
    }

    /// Starts the mirror, and waits until it has caught up.
    pub async fn fill(&self, run_dir: &Path, disk: &VolumeDisk, pausing: &Mutex<()>) -> Result<(), Failure> {
        let file = self.file.as_ref().expect("only `drop` takes the file");
        let emptied = file.try_clone()?;
        blocking::run(move || emptied.set_len(0)).await??;
        let needed = disk.file.metadata()?.blocks() * 512;
        let no_room =
            || Failure::from(format!("the node's data directory has no space for a copy of {} MiB: free some space", needed >> 20));
        if !Need::new(&self.path, needed).free_up() {
            return Err(no_room());
        }
        let no_pause = pausing.lock().await;
        self.mirror.start(run_dir, &disk.drive, file).await?;
        drop(no_pause);
        let mut answered_at = Instant::now();
        loop {
            match self.mirror.is_ready(run_dir).await {
                Ok(true) => return Ok(()),
                Ok(false) => answered_at = Instant::now(),
                Err(error) if is_silence(&error) && answered_at.elapsed() < SILENCE_TIMEOUT => {}
                Err(error) => return Err(error.into()),
            }
            // Other copies and the guests may fill the same disk meanwhile.
            if !room::keep_floor(&self.path) {
                return Err(no_room());
            }
            sleep(POLL).await;
        }
    }
}

impl Drop for DiskCopy {
    fn drop(&mut self) {
        fs::remove_file(&self.path).or_log();
        // Freeing the blocks of a large file takes seconds.
        let file = self.file.take();
        thread::Builder::new().spawn(move || drop(file)).or_log();
    }
}

fn is_silence(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock)
}
