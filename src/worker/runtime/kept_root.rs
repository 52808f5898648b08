//! `keep_rootfs`: passes the files that a container has written from one start of its task to the next.
//!
//! While the task runs, they are in its run directory like those of other containers. Between two starts, they are beside the allocation's
//! directory, where no task, artifact or template can write.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::driver::TaskContext;
use crate::launch::LaunchKind;
use crate::shim::plan::{PLAN_FILE, ShimPlan};
use crate::shim::record;
use pannier_files::file_stream::Layers;
use pannier_isolation::plan::{IsolationPlan, MountKind, MountPlan, RootPlan};

/// In the run directory: the files that the container has written.
pub(crate) const UPPER: &str = "upper";
/// In the run directory: how the name of an anonymous volume begins that lasts for one start.
pub(crate) const TEMPORARY_VOLUME: &str = "volume-";
/// In the run directory: the path to which they move when the task has ended.
const DESTINATION: &str = "kept-root";

/// What the last start has put below and on top of the kept files. See [`Layers`].
#[derive(Serialize, Deserialize)]
struct Layout {
    image_layers: Vec<PathBuf>,
    mounts: Vec<(PathBuf, Option<PathBuf>)>,
}

/// The directory for the kept files of all tasks of an allocation. It must be removed with the allocation's directory.
pub fn directory(alloc_dir: &Path) -> PathBuf {
    alloc_dir.with_extension("roots")
}

/// The directory with the anonymous volumes of an allocation's tasks. No task can have the name `alloc`.
pub fn volumes(alloc_dir: &Path) -> PathBuf {
    directory(alloc_dir).join("alloc")
}

/// Moves the anonymous volumes of an ended allocation to the one that replaces it. Safe to repeat.
pub fn pass_on_volumes(from: &Path, to: &Path) -> io::Result<()> {
    if !volumes(from).try_exists()? || volumes(to).try_exists()? {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(directory(to))?;
    fs::rename(volumes(from), volumes(to))
}

/// The directory for the anonymous volume at `target`. It stays in place between starts.
pub(crate) fn volume(context: &TaskContext, target: &Path) -> io::Result<PathBuf> {
    volume_of_task(&context.alloc_dir, &context.task, target)
}

fn volume_of_task(alloc_dir: &Path, task: &str, target: &Path) -> io::Result<PathBuf> {
    let volumes = volumes(alloc_dir).join(task);
    DirBuilder::new().recursive(true).mode(0o700).create(&volumes)?;
    Ok(volumes.join(target.to_string_lossy().replace('%', "%25").replace('/', "%2F")))
}

/// Moves the anonymous volumes of a service's container out of its run directory, where 0.18 has put them. The container may be running:
/// a mount follows its directory. Safe to repeat. Blocks.
pub fn rescue_volumes(run_dir: &Path, alloc_dir: &Path, task: &str) -> io::Result<()> {
    let is_volume = |entry: &fs::DirEntry| entry.file_name().as_bytes().starts_with(TEMPORARY_VOLUME.as_bytes());
    for entry in fs::read_dir(run_dir).into_iter().flatten().flatten().filter(is_volume) {
        if let Some(target) = target_of(run_dir, &fs::canonicalize(entry.path())?) {
            fs::rename(entry.path(), volume_of_task(alloc_dir, task, &target)?)?;
        }
    }
    Ok(())
}

/// The path at which the container of the run directory has mounted `directory`.
fn target_of(run_dir: &Path, directory: &Path) -> Option<PathBuf> {
    let plan: ShimPlan = record::read(run_dir, PLAN_FILE).ok()??;
    let LaunchKind::Process(process) = plan.launch.kind else { return None };
    let is_mounted = |mount: &MountPlan| matches!(&mount.kind, MountKind::Plain { source, .. } if source == directory);
    process.isolation?.mounts.into_iter().find(is_mounted).map(|mount| mount.destination)
}

/// The writable layer of a task between two starts. It contains no volume.
pub fn layer(alloc_dir: &Path, task: &str) -> PathBuf {
    directory(alloc_dir).join(task)
}

fn place(context: &TaskContext) -> PathBuf {
    layer(&context.alloc_dir, &context.task)
}

/// The file with the digest of the image on top of which the files were written.
pub(crate) fn image_record(context: &TaskContext) -> PathBuf {
    directory(&context.alloc_dir).join(format!("{}@image", context.task))
}

pub(crate) fn note_image(context: &TaskContext, digest: &str) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory(&context.alloc_dir))?;
    fs::write(image_record(context), digest)
}

fn layout_record(alloc_dir: &Path, task: &str) -> PathBuf {
    directory(alloc_dir).join(format!("{task}@layout"))
}

pub(crate) fn note_layout(context: &TaskContext, plan: &IsolationPlan) -> io::Result<()> {
    let RootPlan::Layers { lower, .. } = &plan.root else { return Ok(()) };
    let source = |mount: &MountPlan| match &mount.kind {
        MountKind::Bind { source, .. } => fs::canonicalize(source).ok(),
        // A task may have put a link into this path, so it must not be resolved.
        MountKind::Plain { source, .. } => Some(source.clone()),
        MountKind::Tmpfs { .. } | MountKind::Remote(_) => None,
    };
    let layout = Layout {
        image_layers: lower.iter().map(fs::canonicalize).collect::<io::Result<_>>()?,
        mounts: plan.mounts.iter().map(|mount| (mount.destination.clone(), source(mount))).collect(),
    };
    DirBuilder::new().recursive(true).mode(0o700).create(directory(&context.alloc_dir))?;
    fs::write(layout_record(&context.alloc_dir, &context.task), serde_json::to_vec(&layout)?)
}

/// The file system of a container that has ended. Blocks.
pub fn files(alloc_dir: &Path, task: &str) -> io::Result<Layers> {
    let explained = |error: io::Error| match error.kind() {
        ErrorKind::NotFound => io::Error::other("the node does not have the files of this ended container; start it, or write to a volume"),
        _ => error,
    };
    let layout: Layout = serde_json::from_slice(&fs::read(layout_record(alloc_dir, task)).map_err(explained)?)?;
    // The image may have been removed since.
    let all = std::iter::once(layer(alloc_dir, task)).chain(layout.image_layers);
    let layers = all.map(fs::canonicalize).collect::<io::Result<_>>().map_err(explained)?;
    Ok(Layers { layers, mounts: layout.mounts })
}

/// Whether a previous start has left files.
pub(crate) fn exists(context: &TaskContext) -> bool {
    place(context).exists()
}

/// Moves the files of the previous start into the run directory. Returns whether there were any.
pub(crate) fn take(context: &TaskContext) -> io::Result<bool> {
    let kept = place(context);
    let mut record = File::create(context.run_dir.join(DESTINATION))?;
    record.write_all(kept.as_os_str().as_bytes())?;
    if !kept.try_exists()? {
        return Ok(false);
    }
    // After a power cut, the files would be removed without this record.
    record.sync_all()?;
    fs::rename(kept, context.run_dir.join(UPPER)).map(|()| true)
}

/// Saves the files of an ended task, if it keeps them.
pub fn save(run_dir: &Path) {
    let Ok(destination) = fs::read(run_dir.join(DESTINATION)) else { return };
    let destination = PathBuf::from(OsString::from_vec(destination));
    let made = destination.parent().map_or(Ok(()), |parent| DirBuilder::new().recursive(true).mode(0o700).create(parent));
    // Without `upper`, the files were saved before, or were not taken yet.
    if let Err(error) = made.and_then(|()| fs::rename(run_dir.join(UPPER), &destination))
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(?destination, %error, "the files of a container cannot be kept for its next start");
    }
}
