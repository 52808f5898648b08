//! Copies the tasks' logs to the archive, and keeps the archive within its limits. All calls block.
//!
//! A position is saved after its chunk. So a power cut archives a chunk twice at worst, and a search drops the duplicates.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;

use nix::fcntl::{FallocateFlags, OFlag, fallocate};
use nix::sys::stat::Mode;

use super::live::{self, LogFile, OpenLog, Positions};
use super::losses::Losses;
use super::{LogState, Logs, forwarder};
use crate::alloc_runner::AllocView;
use crate::output::retention;
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use crate::storage::beneath;
use pannier_files::room::{self, Need};
use pannier_logs::{CHUNK_SIZE, Chunk, Content, Header, Instance, Limits, Query, RETENTION};
use pannier_model::AllocId;
use pannier_model::log_settings::is_archived;
use pannier_runtime::{log_times, run_output};
use pannier_util::atomic_file::Durability;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

/// With `max_files = 1`, the rotation deletes a file as soon as it is full. So a stream's only file stays open from this size on.
const HELD_FROM: u64 = 256 << 10;

#[derive(Default)]
pub(super) struct State {
    held: BTreeMap<AllocId, Vec<OpenLog>>,
    losses: Losses,
}

fn file_of(id: AllocId) -> String {
    format!("positions/{id}")
}

pub(super) fn positions(state: &LogState, id: AllocId) -> Positions {
    state.load(&file_of(id)).unwrap_or_default()
}

/// Archives the closed files and the full chunks of an allocation.
pub(super) fn catch_up(shared: &Shared, view: &AllocView) {
    count_removed(shared, view);
    if shared.config.log_archive_size == Some(0) || room::is_low(&shared.config.client_dir()) {
        return;
    }
    if let Err(error) = archive(shared, view, false) {
        tracing::warn!(alloc = %view.assignment.allocation.id, %error, "cannot archive logs");
    }
}

/// The allocations with a file that only the archiver can still read.
pub(super) fn with_deleted_files(state: &LogState) -> Vec<AllocId> {
    lock(&state.archiver).held.iter().filter(|(_, held)| held.iter().any(OpenLog::is_deleted)).map(|(id, _)| *id).collect()
}

/// Archives the rest of an allocation's logs and its exit codes, before its directory is removed.
pub fn finish(shared: &Shared, view: &AllocView) {
    let id = view.assignment.allocation.id;
    count_removed(shared, view);
    if shared.config.log_archive_size != Some(0)
        && let Err(error) = archive(shared, view, true)
    {
        tracing::warn!(alloc = %id, %error, "cannot archive logs; they are lost with their allocation");
    }
    lock(&shared.logs.archiver).held.remove(&id);
    lock(&shared.logs.archiver).losses.finish(shared, view);
    lock(&shared.logs.copier).positions.remove(&id);
    // Most allocations have none.
    let _ = fs::remove_file(shared.logs.directory.join(file_of(id)));
}

/// Tells the sinks of the lines that have gone without having been archived.
pub(super) fn count_removed(shared: &Shared, view: &AllocView) {
    let mut state = lock(&shared.logs.archiver);
    let held = state.held.get(&view.assignment.allocation.id).into_iter().flatten();
    let mut deleted: Vec<_> = held.filter(|open| open.is_deleted()).map(|open| open.listed.path()).collect();
    // A deleted file that is still open is archived next, if the disk has room. Otherwise it is closed, which frees its space.
    if !deleted.is_empty() && room::is_low(&shared.config.client_dir()) {
        deleted.clear();
        state.held.remove(&view.assignment.allocation.id);
    }
    state.losses.update(shared, view, &deleted);
}

fn archive(shared: &Shared, view: &AllocView, is_last: bool) -> io::Result<()> {
    let (id, instance) = (view.assignment.allocation.id, live::instance(shared, view));
    let mut guard = lock(&shared.logs.archiver);
    let state = &mut *guard;
    let listed: Vec<LogFile> = live::list(shared, view)?.into_iter().filter(|log| log.is_archived).collect();
    let mut pass = Pass { shared, id, instance: &instance, positions: positions(&shared.logs, id), losses: &state.losses, is_last };
    for held in state.held.remove(&id).unwrap_or_default() {
        if listed.iter().all(|log| log.path() != held.listed.path()) {
            pass.take(&held.into_closed()?, true)?;
        }
    }
    for log in &listed {
        let is_only = listed.iter().filter(|other| other.stream_name() == log.stream_name()).count() == 1;
        let is_held = is_only && log.size >= HELD_FROM && !view.over;
        let takes_all = is_last || log.is_closed;
        if !is_held && !log.start(&pass.positions).is_some_and(|start| takes_all || log.size - start >= CHUNK_SIZE) {
            continue;
        }
        match log.open() {
            Ok(open) => {
                pass.take(&open, takes_all)?;
                if is_held {
                    state.held.entry(id).or_default().push(open);
                }
            }
            // The next file shows the gap.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    let (job, group) = (&view.assignment.job, view.assignment.job.group(&view.assignment.allocation.group));
    if is_last && group.is_some_and(|group| group.tasks.iter().any(|task| is_archived(job, group, task))) {
        let outcome = live::outcome_with_sizes(shared, view);
        shared.logs.archive.append(&Header { instance, content: Content::Outcome(outcome) }, &Chunk::default())?;
    }
    Ok(())
}

struct Pass<'a> {
    shared: &'a Shared,
    id: AllocId,
    instance: &'a Instance,
    positions: Positions,
    losses: &'a Losses,
    /// The allocation is being removed.
    is_last: bool,
}

impl Pass<'_> {
    /// Archives the new part of a file, or only its full chunks.
    fn take(&mut self, log: &OpenLog, takes_all: bool) -> io::Result<()> {
        let (listed, state) = (&log.listed, &self.shared.logs);
        let Some(start) = listed.start(&self.positions).filter(|start| takes_all || listed.size - start >= CHUNK_SIZE) else {
            return Ok(());
        };
        let missed = listed.number.saturating_sub(self.positions.get(&listed.stream_name()).map_or(0, |(number, _)| number + 1));
        let notes = log.notes();
        for range in log.ranges(start..if takes_all { listed.size } else { log.end_of_lines() }) {
            let (header, chunk) = log.record(self.instance, &range, &notes)?;
            if missed > 0 && range.start == start {
                tracing::warn!(alloc = %self.id, task = listed.task, files = missed, "logs were rotated away or removed before they were archived");
                state.archive.note_dropped(self.instance, header.extent().map_or(header.last(), |extent| extent.first));
                let counted = self.losses.reported_before(self.id, listed, missed);
                forwarder::count_loss(state, &header, (missed - counted) * header.extent().map_or(0, |extent| extent.lines));
            }
            state.archive.append(&header, &chunk)?;
            self.positions.insert(listed.stream_name(), (listed.number, range.end));
            prune(self.shared);
        }
        // After a power cut, the task must not write new lines below the position. A closed file gets none.
        if !listed.is_closed && !self.is_last {
            log.sync()?;
        }
        // `finish` deletes the positions next. Until then, only the count of a sink's losses needs them.
        if self.is_last && !listed.is_closed && forwarder::oldest_position(state).is_none() {
            return Ok(());
        }
        state.save(&file_of(self.id), &self.positions, Durability::Unsynced)
    }
}

pub(super) fn size_limit(shared: &Shared) -> u64 {
    shared.config.log_archive_size.unwrap_or_else(|| retention::default_log_limit(&shared.config.client_dir()))
}

/// Deletes what has expired or does not fit.
pub fn prune(shared: &Shared) {
    if shared.logs.archive.size() > 0 {
        prune_to(shared, size_limit(shared));
    }
}

/// Deletes the oldest logs for the owner of the disk.
pub fn make_room(shared: &Shared, need: &Need<'_>) {
    let size = shared.logs.archive.size();
    if size == 0 {
        return;
    }
    let mut limit = size.saturating_sub(need.missing_bytes());
    prune_to(shared, limit);
    // The disk may lack inodes, for which no size is known.
    while limit > 0 && need.missing_bytes() == 0 && !need.is_met() {
        limit /= 2;
        prune_to(shared, limit);
    }
}

fn prune_to(shared: &Shared, size: u64) {
    let state = &shared.logs;
    let limits = Limits { size, oldest: retention::oldest(shared, RETENTION) };
    let count = |header: &Header| forwarder::count_loss(state, header, header.extent().map_or(0, |extent| extent.lines));
    state.archive.prune(limits, forwarder::oldest_position(state), count);
}

/// Deletes the logs of the job that `query` names.
pub(super) fn delete(logs: &Logs, query: &Query) -> io::Result<()> {
    let (shared, state) = (&logs.shared, logs.state());
    let mut archiver = lock(&state.archiver);
    let views = logs.runners.ids().into_iter().filter_map(|id| logs.runners.view(id));
    for view in views.filter(|view| query.selects(&live::instance(shared, view))) {
        let (id, listed) = (view.assignment.allocation.id, live::list(shared, &view)?);
        let dirs = AllocDir::new(&shared.config.alloc_root(), id);
        listed.iter().try_for_each(|log| erase(dirs.root(), log))?;
        view.task_states.keys().try_for_each(|task| run_output::remove_beginnings(dirs.root(), task))?;
        let ends: Positions = listed.iter().map(|log| (log.stream_name(), (log.number, log.size))).collect();
        state.save(&file_of(id), &ends, Durability::Synced)?;
        archiver.held.remove(&id);
        lock(&state.copier).positions.insert(id, ends);
    }
    state.archive.delete(&query.namespace, &query.job)
}

/// A task goes on writing to its newest file, so that keeps its size, and loses its content.
fn erase(root: &Path, log: &LogFile) -> io::Result<()> {
    let path = log.path();
    if log.is_closed {
        let directory = beneath::open_beneath(root, Path::new(live::LOGS), OFlag::O_DIRECTORY, Mode::empty())?;
        let file = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(path.file_name().unwrap_or_default());
        fs::remove_file(log_times::path_of(&file)).or_log();
        return fs::remove_file(file).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) });
    }
    if log.size == 0 {
        return Ok(());
    }
    let file = beneath::open_beneath(root, &path, OFlag::O_WRONLY | OFlag::O_NONBLOCK, Mode::empty())?;
    if fallocate(&file, FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, log.size as _).is_err() {
        io::copy(&mut io::repeat(0).take(log.size), &mut fs::File::from(file))?;
    }
    log.open()?.sync()?;
    beneath::write_beneath(root, &live::deletion_mark(&path), log.size.to_string().as_bytes(), 0o644, None)
}
