//! What the commands share that change the data directory of this machine's agent. The agent's crate implements the changes.

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use clap::Args;
use futures_util::future::LocalBoxFuture;

use pannier_installer::InstalledService;
use pannier_model::pushed_image::PushedImage;
use pannier_util::clock::Timestamp;
use pannier_wire::ROOT_SOCKET;

type Repair<'a, T> = LocalBoxFuture<'a, anyhow::Result<T>>;

/// Each repair takes the data directory. A returned path is the directory with the files that were replaced.
#[derive(Clone, Copy)]
pub struct Repairs {
    /// Returns the names of the removed servers.
    pub continue_alone: fn(&Path) -> Repair<'_, Vec<String>>,
    pub prepare_recovery: for<'a> fn(&'a Path, &'a StateBackup) -> Repair<'a, Option<PathBuf>>,
    pub reset_identity: for<'a> fn(&'a Path, &'a Invitation) -> Repair<'a, Option<PathBuf>>,
    pub keep_identity: fn(&Path) -> Repair<'_, ()>,
    pub state_reader: StateReader,
}

/// Each function takes an encoded state. An error is the reason why it cannot be read.
#[derive(Clone, Copy)]
pub struct StateReader {
    pub index: fn(&[u8]) -> Result<u64, String>,
    pub contents: fn(&[u8]) -> Result<RowCounts, String>,
    pub pushed_images_in_use: fn(&[u8]) -> anyhow::Result<Vec<Arc<PushedImage>>>,
}

/// The number of rows by the name of their kind.
type RowCounts = Vec<(&'static str, usize)>;

/// An encoded state, and the key that opens its variables.
pub struct StateBackup {
    pub state: Vec<u8>,
    pub seal_key: Vec<u8>,
    /// Without them, the recovered cluster has a new authority.
    pub members: Option<BackupMembers>,
    /// Whether others may know the secrets of the lost servers.
    pub is_compromised: bool,
}

pub struct BackupMembers {
    /// The file [`pannier_model::backup_policy::MEMBERS_FILE`].
    pub encoded: Vec<u8>,
    pub saved_at: Timestamp,
}

pub struct Invitation {
    pub token: String,
    /// Empty: the servers that the machine knows.
    pub servers: Vec<String>,
}

#[derive(Args)]
pub(crate) struct LocalAgent {
    /// Directory of the agent's data; that of the installed agent or /var/lib/pannier by default
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl LocalAgent {
    pub fn data_dir(&self) -> anyhow::Result<PathBuf> {
        std::path::absolute(self.data_dir.clone().unwrap_or_else(pannier_installer::data_dir)).context("-data-dir")
    }

    /// Makes a change while the agent does not run. An installed agent is stopped and started for it; its tasks go on. Also returns whether
    /// the agent runs now.
    pub async fn while_stopped<T>(&self, change: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<(T, bool)> {
        let data_dir = self.data_dir()?;
        let service = InstalledService::with_data_dir(&data_dir);
        let was_running = service.as_ref().map(InstalledService::stop).transpose()?.unwrap_or(false);
        let outcome = match UnixStream::connect(data_dir.join(ROOT_SOCKET)) {
            Ok(_) => bail!("an agent runs on {}: stop it, and repeat the command. Its tasks keep running", data_dir.display()),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => bail!("this needs root: put `sudo` before the command"),
            Err(_) => change.await,
        };
        let Some(service) = service else { return Ok((outcome?, false)) };
        let changed = outcome.inspect_err(|_| service.resume(was_running))?;
        service.start().await.context("the change is made, and need not be repeated")?;
        Ok((changed, true))
    }
}
