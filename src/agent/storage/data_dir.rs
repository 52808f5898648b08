//! The data directory: created with restrictive permissions and a format version. In dev mode it is temporary unless one is configured.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};

use super::disk_reserve::DiskReserve;
use super::layout::VERSION;
use crate::AgentError;
use crate::api::local_access;
use crate::configuration::config::AgentConfig;
use crate::configuration::{roles, unobeyed};
use pannier_node::{NodeConfig, unmount_secrets};
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

/// Version of the directory's layout. A newer one is refused.
const FORMAT: u32 = 1;

/// Prefix for the names of temporary directories.
pub const TEMPORARY: &str = "pannier-dev-";

/// A file in a temporary directory. Its agent holds a lock on it as long as it runs.
pub const LOCK: &str = "lock";

/// The data directory. A temporary one is deleted when this is dropped.
pub struct DataDir {
    path: PathBuf,
    /// The lock of a temporary directory.
    temporary: Option<Flock<File>>,
    /// A dev agent has none.
    _reserve: Option<DiskReserve>,
}

impl DataDir {
    pub fn open(config: &AgentConfig) -> Result<Self, AgentError> {
        let (path, temporary) = match &config.data_dir {
            Some(path) => (path.clone(), false),
            None => (std::env::temp_dir().join(format!("{TEMPORARY}{:016x}", random_u128() as u64)), true),
        };
        let problem = |error: io::Error| AgentError::DataDirectory { path: path.clone(), reason: advice(&error) };
        // Tasks of other users must be able to reach their own directories below this one. The agent's private directories are closed.
        DirBuilder::new().recursive(true).mode(0o711).create(&path).map_err(problem)?;
        let reserve = (!config.dev).then(|| DiskReserve::open(&path));
        for private in ["server", "client"] {
            let directory = path.join(private);
            make_private(&directory).map_err(problem)?;
            fs::set_permissions(&directory, Permissions::from_mode(0o700)).map_err(problem)?;
        }
        // This comes before the version file, so that a crash cannot make a new directory look like an older one.
        if !path.join(VERSION).exists() {
            local_access::store_restriction(&path).map_err(problem)?;
        }
        // A full disk must not keep an agent from starting. Without the file, the same settings stay ignored.
        if let Err(error) = unobeyed::record(&path, &config.ignored) {
            tracing::warn!(%error, "cannot write {} in the data directory", unobeyed::IGNORED_FILE);
        }
        check_format(&path)?;
        roles::record(config, &path).map_err(problem)?;
        let lock = |path: PathBuf| {
            let file = File::create(path)?;
            Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| errno.into())
        };
        let temporary = if temporary { Some(lock(path.join(LOCK)).map_err(problem)?) } else { None };
        Ok(Self { path, temporary, _reserve: reserve })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        if self.temporary.is_none() {
            return;
        }
        unmount_secrets(&NodeConfig::new(self.path.clone()).alloc_root());
        if let Err(error) = pannier_files::removal::remove_tree(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "the temporary data directory could not be removed");
        }
    }
}

/// Moves those of `entries` that exist to a new directory in the data directory, and returns that. `None` if none of them exists.
pub fn set_aside(data_dir: &Path, entries: &[&str]) -> io::Result<Option<PathBuf>> {
    let aside = data_dir.join(format!("replaced-{}-{:04x}", Timestamp::now().seconds(), random_u128() as u16));
    for entry in entries.iter().filter(|entry| data_dir.join(entry).exists()) {
        let target = aside.join(entry);
        make_private(target.parent().unwrap_or(&aside))?;
        fs::rename(data_dir.join(entry), target)
            .map_err(|error| io::Error::new(error.kind(), format!("cannot move `{entry}`: {error}")))?;
    }
    Ok(aside.exists().then_some(aside))
}

pub fn make_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Converts the error of an operation in the data directory.
pub fn failed_in(data_dir: &Path) -> impl Fn(io::Error) -> AgentError + Copy {
    move |error| AgentError::DataDirectory { path: data_dir.to_owned(), reason: advice(&error) }
}

/// Writes the version file of a new directory, or checks the existing one.
fn check_format(path: &Path) -> Result<(), AgentError> {
    let marker = path.join(VERSION);
    let problem = |reason: String| AgentError::DataDirectory { path: path.to_owned(), reason };
    match fs::read_to_string(&marker) {
        Ok(text) => match text.trim().parse::<u32>() {
            Ok(FORMAT) => Ok(()),
            Ok(found) if found > FORMAT => Err(problem(format!(
                "it was written by a newer pannier (format {found}, this build knows {FORMAT}): start that version or a newer one"
            ))),
            _ => Err(problem(format!("its file `version` reads {:?} instead of {FORMAT}: is this pannier's directory?", text.trim()))),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            atomic_file::write(&marker, format!("{FORMAT}\n").as_bytes(), Mode::Default, Durability::Synced)
                .map_err(|error| problem(advice(&error)))
        }
        Err(error) => Err(problem(advice(&error))),
    }
}

fn advice(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::StorageFull => "the disk is full".to_owned(),
        io::ErrorKind::ReadOnlyFilesystem => "it is on a read-only file system: choose another with -data-dir".to_owned(),
        io::ErrorKind::PermissionDenied => format!("{error}: run as its owner, or choose another with -data-dir"),
        _ => error.to_string(),
    }
}
