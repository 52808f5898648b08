//! The results of runs: the output of each task's last start, and what the tasks of a batch job leave in `alloc/data`.
//!
//! A result is synced, with the logs, before the end of the run is journalled or reported. It is read from the allocation's directory,
//! and moves to the archive when that is removed. So a reader looks in the allocation first, and in the archive second.
//!
//! | module | job |
//! |---|---|
//! | `sizes` | records what a run has written, so that readers notice damage |
//! | `archive`, `hour`, `keys` | keep the results of removed allocations |
//! | `reading` | answers a server's request for many results |
//! | `offers` | holds a large response while the server fetches it |
//! | `files` | reads one result directory |
//! | `deletion` | deletes results for a user |

mod archive;
mod deletion;
mod files;
mod hour;
mod keys;
mod offers;
mod reading;
mod sizes;

use std::cell::OnceCell;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use self::archive::ResultArchive;
pub use self::deletion::{delete, delete_output};
pub use self::files::{archived, export};
use self::hour::{KeptFiles, ResultRecord};
pub use self::offers::Offers;
pub use self::reading::read;
pub use self::sizes::{DamagedResult, Sizes};
use crate::alloc_runner::AllocView;
use crate::output::retention;
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use pannier_files::removal::remove_tree;
use pannier_files::room::{Budget, Need};
use pannier_files::space;
use pannier_model::log_settings::is_archived;
use pannier_model::run_result::NodeResult;
use pannier_model::{AllocId, Job, TaskGroup, Text};
use pannier_rpc::Assignment;
use pannier_runtime::results::{FILES as RESULT_DIR, LOGS, Written};
use pannier_runtime::run_output::TaskLogs;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

/// Each sync occupies a thread while the disk is busy.
pub const PARALLEL_SYNCS: usize = 32;

/// The bytes of the three directories and the record of sizes that each kept result with files needs.
const OVERHEAD: u64 = 4 * 4096;

/// A file in the directory of an allocation whose result a user has deleted.
const DELETED: &str = ".result-deleted";

/// The name of the logs' directory while its allocation is removed.
const REMOVED_LOGS: &str = ".removed-logs";

/// Prepares a start of a task: its output replaces that of earlier starts in the result. Blocks.
pub fn begin(allocation: &Path, task: &str) -> io::Result<()> {
    Sizes::discard(allocation).or_log();
    TaskLogs::list(allocation, task)?.mark_start()
}

/// Whether each start begins with an empty result directory, as it does for the run of an image. The tasks of other jobs may keep
/// checkpoints there, or files for each other.
pub(crate) fn starts_without_files(job: &Job, group: &TaskGroup) -> bool {
    // A job file can replace the job of a run, and add other sources of files.
    let has_one_writer = matches!(&group.tasks[..], [task] if task.templates.is_empty() && task.artifacts.is_empty());
    job.is_image_run() && has_one_writer && !group.ephemeral_disk.sticky
}

/// Deletes the result files of earlier starts. No task of the allocation may be running. Blocks.
pub(crate) fn discard_files(dirs: &AllocDir) -> io::Result<()> {
    let Some(directory) = files::open_in(dirs.root())? else { return Ok(()) };
    if !files::has_entries(&directory)? {
        return Ok(());
    }
    remove_tree(dirs.root().join(RESULT_DIR))?;
    dirs.create()?;
    // The end of a run syncs no empty directory, so a power cut could bring the old one back.
    File::open(dirs.shared())?.sync_all()
}

/// Writes the logs and result files of a run to the disk. When the run `is_over`, this also records their sizes. Blocks.
pub fn sync(allocation: &Path, is_over: bool) -> io::Result<()> {
    let mut written = Written::list(allocation)?;
    if is_over && !written.files.is_empty() {
        match Sizes::record(allocation, &written.files) {
            Ok(size) => written.files.push((sizes::RECORD.into(), size)),
            // The run may have filled its quota. Its result is complete all the same.
            Err(error) => tracing::warn!(path = %allocation.display(), %error, "cannot record the sizes of a result; it is read unchecked"),
        }
    }
    written.sync(allocation)
}

/// Moves the result of a run to the archive. Its logs must have been archived, and its allocation's directory is removed next. Blocks.
pub fn keep(shared: &Shared, view: &AllocView) {
    if !view.assignment.job.job_type.is_batch() {
        return;
    }
    let id = view.assignment.allocation.id;
    let allocation = directory_of(shared, id);
    let _moving = lock(&shared.results.moving);
    let is_wanted = shared.config.garbage.result_archive_size != Some(0) && !is_deleted(&allocation);
    if is_wanted && let Err(error) = move_to_archive(shared, view, &allocation) {
        tracing::warn!(alloc = %id, %error, "cannot keep the result of a run; it is lost with its allocation");
    }
    // The logs vanish all at once. Otherwise a part of them could pass for the whole output, also after a crash.
    match fs::rename(allocation.join(LOGS), allocation.join(REMOVED_LOGS)) {
        Err(error) if error.kind() != ErrorKind::NotFound => tracing::warn!(alloc = %id, %error, "cannot set aside the logs of a run"),
        _ => {}
    }
}

fn move_to_archive(shared: &Shared, view: &AllocView, allocation: &Path) -> io::Result<()> {
    let Assignment { allocation: row, job } = &view.assignment;
    let files = files_to_keep(shared, row.id, allocation)?;
    let mut tasks: Vec<&Text> = Vec::new();
    if has_logs(allocation)
        && let Some(group) = job.group(&row.group)
    {
        // The user wants the logs of the other tasks deleted with their allocation.
        tasks.extend(group.tasks.iter().filter(|task| is_archived(job, group, task)).map(|task| &task.name));
    }
    if tasks.is_empty() && files == KeptFiles::Gone {
        return Ok(());
    }
    let output = |task: &Text| match reading::output_in(allocation, task) {
        // There is no later attempt.
        NodeResult::Unreadable(problem) => (task.clone(), NodeResult::Damaged(format!("{problem}; repeat the run"))),
        other => (task.clone(), other),
    };
    let ended = view.task_states.values().filter_map(|state| state.finished_at).max().unwrap_or_else(|| shared.now());
    let record = ResultRecord { allocation: row.id, job: job.key.clone(), parent: job.parent_id.clone(), files, outputs: Vec::new() };
    shared.results.add(ended, record, tasks.into_iter().map(output), allocation)
}

fn files_to_keep(shared: &Shared, id: AllocId, allocation: &Path) -> io::Result<KeptFiles> {
    // A successor may have taken over the sticky disk, or an earlier attempt may have moved the directory.
    let Some(directory) = files::open_in(allocation)? else { return Ok(KeptFiles::Gone) };
    // A result that has lost its files must not pass for an empty one.
    if !files::has_entries(&directory)? && Sizes::load(allocation).is_ok_and(|sizes| !sizes.has_result_files()) {
        return Ok(KeptFiles::Empty);
    }
    let bytes = OVERHEAD + space::used_bytes([allocation.join(RESULT_DIR).as_path()]);
    // Such a result would push out all others, and then be deleted itself.
    if bytes > size_limit(shared) {
        tracing::warn!(alloc = %id, bytes, "cannot keep result files: they are more than `result_archive_mb` allows");
        return Ok(KeptFiles::Gone);
    }
    Ok(KeptFiles::Directory { bytes })
}

fn size_limit(shared: &Shared) -> u64 {
    shared.config.garbage.result_archive_size.unwrap_or(u64::MAX)
}

/// Deletes the oldest results for the owner of the disk. Blocks.
pub fn make_room(shared: &Shared, need: &Need<'_>) -> io::Result<()> {
    if !shared.results.exists() {
        return Ok(());
    }
    let budget = Budget::of(need);
    let first_size = OnceCell::new();
    shared.results.shrink(|size| !budget.is_spent(first_size.get_or_init(|| size).saturating_sub(size)))
}

/// Deletes the results that have expired or do not fit.
pub async fn prune(shared: &Arc<Shared>) {
    if !shared.results.exists() {
        return;
    }
    let shared = Arc::clone(shared);
    let delete = move || {
        let options = &shared.config.garbage;
        let expired = shared.results.expire(retention::oldest(&shared, options.result_retention));
        let shrunk = shared.results.shrink(|size| size > size_limit(&shared) || options.is_too_full(&shared.config.alloc_root()));
        expired.and(shrunk)
    };
    if let Err(error) = blocking::run(delete).await.flatten() {
        tracing::warn!(%error, "cannot delete old results");
    }
}

fn directory_of(shared: &Shared, id: AllocId) -> PathBuf {
    AllocDir::new(&shared.config.alloc_root(), id).root().to_owned()
}

/// Whether a result is read from this directory of its allocation, and not from the archive.
fn holds_result(allocation: &Path) -> bool {
    // In this order, because the removal that follows the renaming of the logs also removes the mark.
    !is_deleted(allocation) && has_logs(allocation)
}

fn has_logs(allocation: &Path) -> bool {
    fs::symlink_metadata(allocation.join(LOGS)).is_ok_and(|found| found.is_dir())
}

fn is_deleted(allocation: &Path) -> bool {
    allocation.join(DELETED).exists()
}
