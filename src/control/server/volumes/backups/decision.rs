//! Decides what is due, as a function of the state and the time.
//!
//! A failed backup is retried after a minute, with delays that grow to an hour, and at once when its node returns. One that a user has
//! started is retried as a scheduled one, without `-force` or `-verify`, unless it is cancelled or a backup is restored. Local snapshots,
//! restores and backups without a schedule are not retried. After the clock was set back, a backup runs at once if the last one is dated in
//! the future.

use std::sync::Arc;

use super::{local, scopes};
use pannier_model::backup_worker::Expectation;
use pannier_model::node::NodeEventKind;
use pannier_model::volume::{VolumeOperation, VolumeStatus};
use pannier_model::volume_backup::{BackupFailure, BackupProgress, BackupRun, BackupStep, BackupSubject, BackupTask, Backups, LeftCopy};
use pannier_model::{NodeId, NodeStatus, Volume};
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{FinalBackup, State};
use pannier_util::clock::Timestamp;

pub(super) const USERS_MAY_RUN: &str = "the volume's node does not answer, and may still run its tasks on the old data. Make sure that \
                                        the machine is off, and repeat the restore with -yes, or with AbandonNode in the API";

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// The volume is gone.
    Remove(BackupSubject),
    /// A block was added, changed or removed.
    Update(Backups),
    Begin(Backups),
    Fail(Backups, &'static str),
    /// The volume begins to use the restored copy.
    Switch(Backups, Box<Volume>),
}

#[derive(Debug, Default)]
pub(super) struct Decision {
    pub steps: Vec<Step>,
    pub next: Option<Timestamp>,
    /// A restore or a final backup waits for the end of allocations.
    pub awaits_users: bool,
}

pub(super) fn decide(state: &State, now: Timestamp) -> Decision {
    let mut decision = Decision::default();
    for volume in state.backup_candidates().filter(|volume| state.object::<Backups>(&BackupSubject::Volume(volume.id)).is_none()) {
        decision.steps.extend(current_row(state, BackupSubject::Volume(volume.id), now).map(Step::Update));
    }
    for row in state.objects::<Backups>() {
        let step = match (row.subject, volume_of(state, row)) {
            (BackupSubject::Cluster, _) => decision.begin_if_due(state, row, now),
            (BackupSubject::Volume(_), None) => Some(Step::Remove(row.subject)),
            (BackupSubject::Volume(_), Some(volume)) => decision.of_volume(state, row, volume, now),
        };
        decision.steps.extend(step);
    }
    decision
}

impl Decision {
    fn of_volume(&mut self, state: &State, row: &Backups, volume: &Volume, now: Timestamp) -> Option<Step> {
        if let Some(run) = &row.run {
            return self.of_run(state, row, run, volume);
        }
        if let Some(next) = local::left_behind(row, volume) {
            return Some(Step::Update(next));
        }
        match state.backup_block(volume, None).map(|block| row.guarded_policy(block, volume.create_time)) {
            Some(policy) if !row.is_scheduled || row.policy.as_ref() != Some(&policy) => {
                let mut row = row.clone();
                row.schedule(policy, now);
                Some(Step::Update(row))
            }
            None if row.is_scheduled => Some(Step::Update(Backups { is_scheduled: false, failure: None, ..row.clone() })),
            _ if state.final_backup(volume) == Some(FinalBackup::AwaitsStop) => {
                self.awaits_users = true;
                None
            }
            _ if !is_available(state, volume) => None,
            _ => scopes::switched_early(state, row, volume).map(Step::Update).or_else(|| self.begin_if_due(state, row, now)),
        }
    }

    fn of_run(&mut self, state: &State, row: &Backups, run: &BackupRun, volume: &Volume) -> Option<Step> {
        if volume.is_deleted() {
            return Some(Step::Fail(row.clone(), "the volume was deleted"));
        }
        let Some(node) = run.node.filter(|node| is_up(state, *node)) else {
            if run.is_restore() && is_for_new_box(state, run, volume) {
                return None;
            }
            let reason = match run.task {
                BackupTask::Restore { .. } if run.local.is_none() => "the node is down; repeat the command to restore on another node",
                _ => "the node is down",
            };
            return Some(Step::Fail(row.clone(), reason));
        };
        let (BackupTask::Restore { copy, .. }, BackupStep::Switching) = (&run.task, run.progress.step) else { return None };
        let has_users = !state.volume_users(volume).is_empty();
        if has_users && is_up(state, volume.node) {
            self.awaits_users = true;
            return None;
        }
        // Users on a node that is down keep the old copy, which is not used again.
        if has_users && run.needs_stopped_users {
            return Some(Step::Fail(row.clone(), USERS_MAY_RUN));
        }
        // The node reports the new path. With a status that has none, it would make the volume.
        let status = VolumeStatus::Ready { path: volume.path().cloned().unwrap_or_default(), size: volume.size() };
        let volume = Volume { node, copy: *copy, status, ..volume.clone() };
        Some(Step::Switch(row.clone(), Box::new(volume)))
    }

    fn begin_if_due(&mut self, state: &State, row: &Backups, now: Timestamp) -> Option<Step> {
        if row.run.is_some() || state.are_backups_paused() {
            return None;
        }
        let due = next_backup(state, row, now)?;
        if due > now {
            self.next = Some(self.next.map_or(due, |next| next.min(due)));
        }
        (due <= now).then(|| Step::Begin(row.clone()))
    }
}

/// Whether a scheduled backup of the volume may begin. One on a node that a recovery still awaits would only hold up the restore.
pub(super) fn is_available(state: &State, volume: &Volume) -> bool {
    let is_awaited = state.node(volume.node).is_some_and(|node| node.is_awaited());
    let is_unmade = volume.status == VolumeStatus::Pending || volume.is_stopped_at_backups();
    volume.operation.is_none() && !is_unmade && !is_awaited && !state.is_out_of_service(volume)
}

/// When the next backup is due. The pause after a failure does not apply if the node has returned since that attempt began.
fn next_backup(state: &State, row: &Backups, now: Timestamp) -> Option<Timestamp> {
    if volume_of(state, row).is_some_and(|volume| state.final_backup(volume) == Some(FinalBackup::Due)) {
        return Some(now);
    }
    let Some(failure) = &row.failure else {
        return row.next_backup(now).into_iter().chain(super::fleet_changes::next_backup(state, row, now)).min();
    };
    let attempted_at = row.last_run.as_ref().filter(|run| !run.is_restore).map_or(failure.at, |run| run.started_at);
    // After the clock was set back, every new attempt would seem to be older than the return.
    let has_returned = returned_at(state, row).is_some_and(|at| attempted_at < at && at <= now);
    if !has_returned {
        return row.next_backup(now);
    }
    let long_ago = BackupFailure { at: Timestamp(0), ..failure.clone() };
    Backups { failure: Some(long_ago), ..row.clone() }.next_backup(now)
}

/// Keeps the running backup from being retried after it is cancelled. One that the schedule asks for stays due.
pub(super) fn without_retry(mut row: Backups, now: Timestamp) -> Backups {
    let is_early = Backups { failure: None, ..row.clone() }.next_backup(now).is_some_and(|due| due > now);
    if let Some(run) = row.run.as_ref().filter(|run| is_early && !run.is_restore() && run.local.is_none()) {
        row.settled_at = run.started_at;
    }
    row
}

/// When the volume's node last registered after it was away. `None` while it is away.
fn returned_at(state: &State, row: &Backups) -> Option<Timestamp> {
    let node = state.node(volume_of(state, row)?.node).filter(|node| is_up(state, node.id))?;
    node.events.iter().rfind(|event| event.kind == NodeEventKind::Registered).map(|event| event.at)
}

/// Whether the run is on the box that replaces another at the volume's site. No other node could do that work, so it waits for the link.
fn is_for_new_box(state: &State, run: &BackupRun, volume: &Volume) -> bool {
    let replacement = volume.site.as_deref().and_then(|name| state.site(name)?.replacement.as_ref());
    replacement.is_some_and(|replacement| replacement.new.is_some() && replacement.new == run.node)
}

/// What stays behind when a restore switches to `restored`. `None` if the volume stays on its node.
pub(super) fn left_copy(state: &State, row: &Backups, restored: &Volume, now: Timestamp) -> Option<LeftCopy> {
    let before = state.volume(restored.id).filter(|before| before.node != restored.node && !row.awaits_restore)?;
    let backup_time = row.last_run.as_ref()?.snapshot.as_ref()?.time;
    Some(LeftCopy { node: before.node, path: before.path()?.clone(), left_at: now, backup_time, was_lost: !is_up(state, before.node) })
}

/// The row as it will be when the controller has seen the newest block.
pub(super) fn current_row(state: &State, subject: BackupSubject, now: Timestamp) -> Option<Backups> {
    let stored = state.object::<Backups>(&subject).map(|row| Backups::clone(row));
    let BackupSubject::Volume(id) = subject else { return stored };
    let volume = state.volume(id)?;
    let Some(block) = state.backup_block(volume, None) else { return stored };
    let mut row = stored.unwrap_or_else(|| new_row(state, volume, now));
    row.schedule(row.guarded_policy(block, volume.create_time), now);
    Some(row)
}

pub(super) fn new_row(state: &State, volume: &Volume, now: Timestamp) -> Backups {
    let repository = scopes::new_repository(state, volume, &scopes::of_volume(state, volume));
    Backups::new(BackupSubject::Volume(volume.id), repository, format!("volume:{}", volume.id).into(), now)
}

/// The run of a backup by the row's policy.
pub(super) fn backup_run(row: &Backups, node: Option<NodeId>, verify: bool, force: bool, now: Timestamp) -> Option<BackupRun> {
    let policy = row.policy.clone()?;
    let expectation = match (force || row.starts_empty, row.snapshots.is_empty()) {
        (true, _) => Expectation::Anything,
        (false, true) => Expectation::Unused,
        (false, false) => Expectation::Existing,
    };
    let task = BackupTask::Save { tag: row.tag.clone(), expectation, verify: verify || row.needs_verification(&policy, now) };
    Some(BackupRun {
        started_at: now,
        node,
        policy,
        repository: row.repository.clone(),
        task,
        progress: BackupProgress::default(),
        needs_stopped_users: false,
        local: None,
    })
}

/// The writes of a row and of its volume, which gets the lock that the row needs. They fail if either has changed since `state`.
pub(in crate::volumes) fn writes(state: &State, row: Backups, volume: Option<Volume>, now: Timestamp) -> Vec<AnyWrite> {
    let mut writes = Vec::new();
    let is_ours = |volume: &Volume| matches!(volume.operation, None | Some(VolumeOperation::Backup | VolumeOperation::Restore));
    if let Some(mut volume) = volume.filter(is_ours) {
        volume.operation = match &row.run {
            Some(run) if !run.is_restore() => Some(VolumeOperation::Backup),
            Some(_) => Some(VolumeOperation::Restore),
            None => None,
        };
        volume.is_held = row.holds_volume() || volume.conflict.is_some();
        if state.volume(volume.id).is_none_or(|stored| **stored != volume) {
            let index = volume.modify_index;
            writes.push(Write::put(Volume { modify_time: now, ..volume }).if_index(Some(index)).into());
        }
    }
    let index = row.modify_index;
    writes.push(Write::put(row).if_index(Some(index)).into());
    writes
}

pub(in crate::volumes) fn volume_of<'a>(state: &'a State, row: &Backups) -> Option<&'a Arc<Volume>> {
    match row.subject {
        BackupSubject::Cluster => None,
        BackupSubject::Volume(id) => state.volume(id),
    }
}

pub(super) fn is_up(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|node| !matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected))
}
