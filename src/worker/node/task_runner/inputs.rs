//! Puts the input files and directories of a run into `alloc/input`. The node caches them, so that the runs of a batch share one download.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::event::FailureKind;
use super::launch::{LaunchFailure, LaunchRequest};
use crate::shared::Shared;
use crate::storage::alloc_dir::{self, AllocDir};
use pannier_artifacts::Destination;
use pannier_files::room;
use pannier_model::event_kind::DRIVER;
use pannier_model::run::{InputFile, MAX_INPUT_BYTES};
use pannier_model::{AllocId, Text};
use pannier_rpc::LinkError;
use pannier_rpc::stored_files::InputTransfer;
use pannier_runtime::results::Written;
use pannier_transfer::{Reply, Request, Source, SourceError, TransferError, Wanted};
use pannier_util::backoff::Backoff;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::file_id::{FileId, HashedFile};
use pannier_util::random::random_u128;

const DIRECTORY: &str = "input";

/// An entry takes at least 512 bytes, so each plain archive that the servers have accepted can be unpacked.
const MAX_ENTRIES: u64 = MAX_INPUT_BYTES / 512;

/// The attempts take about a minute. The time without servers does not count: a run often has no restart.
const MAX_ATTEMPTS: u32 = 10;
const MIN_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
enum DownloadError {
    #[error("{0}")]
    Disk(#[from] io::Error),
    #[error("{0}")]
    Transfer(#[from] TransferError),
}

/// The servers, as the source of one input file.
struct InputSource<'a> {
    shared: &'a Shared,
    allocation: AllocId,
    name: &'a Text,
}

pub(super) async fn fetch(request: &LaunchRequest) -> Result<(), LaunchFailure> {
    let Some(run) = request.assignment.job.run.as_ref().filter(|run| !run.inputs.is_empty()) else { return Ok(()) };
    if request.dirs.shared().join(DIRECTORY).exists() {
        return Ok(());
    }
    // The files are gathered where tasks cannot write, and then appear all at once.
    let staging = Staging::create(&request.dirs).map_err(setup_failure)?;
    for (name, input) in &run.inputs {
        let file = check(name, input)?;
        let cached = download_with_retries(request, name, file).await?;
        if run.input_directories.contains(name) {
            Box::pin(unpack(&request.shared, cached, &staging.0, name)).await?;
            continue;
        }
        // Inside the allocation's directory, the kernel would report its quota as the disk.
        room::make(&request.shared.config.alloc_root(), file.bytes).map_err(|refusal| setup_failure(refusal.into()))?;
        let target = staging.0.join(&**name);
        let copied = blocking::run(move || copy(cached, &target)).await.map_err(setup_failure)?;
        copied.map_err(setup_failure)?;
    }
    let directory = request.dirs.shared().join(DIRECTORY);
    match fs::rename(&staging.0, &directory) {
        // Another task of the allocation was faster.
        Err(_) if directory.exists() => Ok(()),
        renamed => renamed.map_err(setup_failure),
    }
}

/// Removes the inputs of an allocation that has ended. They vanish all at once, so a start after a crash finds all or none. Blocks.
pub(crate) fn discard(dirs: &AllocDir) -> io::Result<()> {
    let removed = Staging::reserve(dirs);
    fs::rename(dirs.shared().join(DIRECTORY), &removed.0)
}

/// A directory that is removed unless it was renamed.
struct Staging(PathBuf);

impl Staging {
    /// The directory does not exist yet.
    fn reserve(dirs: &AllocDir) -> Self {
        Self(dirs.root().join(format!(".{DIRECTORY}-{:x}", random_u128())))
    }

    fn create(dirs: &AllocDir) -> io::Result<Self> {
        let staging = Self::reserve(dirs);
        alloc_dir::make(&staging.0, 0o755)?;
        Ok(staging)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if self.0.exists() {
            pannier_files::removal::remove_tree(&self.0).or_log();
        }
    }
}

fn check(name: &str, input: &InputFile) -> Result<HashedFile, LaunchFailure> {
    let is_file_name = Path::new(name).file_name().is_some_and(|last| last == name);
    match FileId::parse(&input.sha256) {
        Some(id) if is_file_name => Ok(HashedFile { id, bytes: input.bytes }),
        _ => Err(LaunchFailure::permanent(FailureKind::Validation, format!("the input {name:?} has an invalid name or ID"))),
    }
}

/// With a hard link, a task could change the input of other runs.
fn copy(mut cached: File, target: &Path) -> io::Result<()> {
    let mut target = File::create_new(target)?;
    io::copy(&mut cached, &mut target)?;
    target.set_permissions(Permissions::from_mode(0o755))?;
    // A task that starts again after a power cut must not find a shortened file.
    target.sync_all()
}

/// Unpacks the archive to the directory `name` in `staging`.
async fn unpack(shared: &Shared, archive: File, staging: &Path, name: &str) -> Result<(), LaunchFailure> {
    let destination = Destination { root: staging.to_owned(), path: name.into(), owner: None };
    if let Err(problem) = shared.artifacts.unpack_tar(archive, &destination, MAX_ENTRIES, &shared.config.alloc_root()).await {
        let problem = format!("cannot unpack the input directory {name:?}, which must be a tar archive, plain or gzip: {problem}");
        return Err(LaunchFailure::transient(FailureKind::Artifact, problem));
    }
    blocking::run(move || finish_directory(&destination.root, destination.path)).await.flatten().map_err(setup_failure)
}

/// Makes an unpacked `directory` below `root` readable for the users of all tasks, and syncs its files, as [`copy`] does for one file.
fn finish_directory(root: &Path, directory: PathBuf) -> io::Result<()> {
    let mut written = Written::default();
    let mut unvisited = vec![directory];
    while let Some(name) = unvisited.pop() {
        let path = root.join(&name);
        // Links are left alone. No task can reach the staging directory, so no entry becomes one meanwhile.
        let found = fs::symlink_metadata(&path)?;
        if found.is_dir() {
            fs::set_permissions(&path, Permissions::from_mode(0o755))?;
            for entry in fs::read_dir(&path)? {
                unvisited.push(name.join(entry?.file_name()));
            }
        } else if found.is_file() {
            let is_executable = found.permissions().mode() & 0o111 != 0;
            fs::set_permissions(&path, Permissions::from_mode(if is_executable { 0o755 } else { 0o644 }))?;
            written.files.push((name, found.len()));
        }
    }
    written.sync(root)
}

fn setup_failure(error: io::Error) -> LaunchFailure {
    LaunchFailure::transient(FailureKind::Setup, format!("cannot write the input files: {error}"))
}

async fn download_with_retries(request: &LaunchRequest, name: &Text, file: HashedFile) -> Result<File, LaunchFailure> {
    let mut backoff = Backoff::new(MIN_PAUSE, MAX_PAUSE);
    let mut attempts = 0;
    loop {
        let error = match download(&request.shared, request.assignment.allocation.id, name, file).await {
            Ok(cached) => return Ok(cached),
            Err(error) => error,
        };
        let problem = format!("cannot download the input {name:?}: {error}");
        attempts += 1;
        if attempts == MAX_ATTEMPTS {
            return Err(LaunchFailure::transient(FailureKind::Artifact, problem));
        }
        if attempts == 1 {
            request.events.warn(DRIVER, &format!("{problem}; trying again"));
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Loads a file into the cache, unless it is there. It waits while no server can be reached, and continues on whichever responds.
/// The result is open, because the cache may give way at any time.
async fn download(shared: &Shared, allocation: AllocId, name: &Text, file: HashedFile) -> Result<File, DownloadError> {
    let _turn = shared.inputs.download_turn(file.id).await;
    shared.inputs.renew(file.id);
    let path = shared.inputs.path(file.id);
    match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        opened => return Ok(opened?),
    }
    let source = InputSource { shared, allocation, name };
    let wanted = Wanted::new(file.id);
    let received = Box::pin(shared.incoming_inputs.receive_patiently(&wanted, &source, &|_| {})).await?;
    shared.inputs.adopt(file.id, move |path| received.save(path)).await?;
    Ok(File::open(path)?)
}

impl Source for InputSource<'_> {
    fn ask(&self, request: Request) -> BoxFuture<'_, Result<Reply, SourceError>> {
        Box::pin(async move {
            let node = self.shared.node.load().id;
            let transfer = InputTransfer { allocation: self.allocation, name: self.name.clone(), request };
            self.shared.link.input_transfer(node, transfer).await.map_err(|error| match error {
                LinkError::Unreachable(_) | LinkError::NoLeader => SourceError::Unreachable(error.to_string()),
                _ => SourceError::Refused(error.to_string()),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unpacked_directory_becomes_readable_but_nothing_behind_its_links() {
        let root = tempfile::tempdir().unwrap();
        alloc_dir::make(&root.path().join("in/deep"), 0o700).unwrap();
        for (name, mode) in [("in/deep/text", 0o600), ("in/program", 0o700), ("outside", 0o600)] {
            fs::write(root.path().join(name), "x").unwrap();
            fs::set_permissions(root.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        std::os::unix::fs::symlink("../outside", root.path().join("in/link")).unwrap();
        finish_directory(root.path(), "in".into()).unwrap();
        let mode = |name: &str| root.path().join(name).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(["in/deep", "in/deep/text", "in/program", "outside"].map(mode), [0o755, 0o644, 0o755, 0o600]);
    }
}
