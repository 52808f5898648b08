//! The next step of a replacement, as a function of the state and the time.

use std::sync::Arc;
use std::time::Duration;

use super::wait::{Obstacle, Wait, WayOut};
use super::{is_assigned, name_of, plan, write_of};
use crate::volumes::moves::cancellation;
use crate::volumes::moves::decision::{absent_node, awaits_download};
use crate::volumes::moves::start::move_together;
use crate::volumes::restore_cancellation;
use pannier_model::site::{Replacement, Site};
use pannier_model::volume::VolumeOperation;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::volume_move::{MovePhase, VolumeMove};
use pannier_model::{AllocClientStatus, Allocation, Job, JobType, NodeId, Volume};
use pannier_state::State;
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::requests::sites::{DataSource, ReplacementPlan};
use pannier_util::backoff;
use pannier_util::clock::Timestamp;

/// The pause after a failed move. It doubles with each further one, because a move may stop the site's work before it fails.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(30 * 60);

/// The least time between the starts of two restores of a volume.
const RESTORE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Write(Vec<AnyWrite>),
    Move(Box<VolumeMove>),
    /// Restores the newest backup on this node.
    Restore(Arc<Volume>, NodeId),
    Wait(Wait),
    Blocked(Obstacle),
}

pub(super) fn next(state: &State, site: &Site, replacement: &Replacement, now: Timestamp) -> Step {
    let Some(new) = replacement.new else {
        let joined = site.waiting.iter().copied().find(|id| *id != replacement.old && is_assigned(state, *id, site));
        let Some(new) = joined else { return Step::Wait(Wait::NewBox) };
        let replacement = Some(Replacement { new: Some(new), ..replacement.clone() });
        return Step::Write(vec![write_of(Site { replacement, ..site.clone() }, now)]);
    };
    if !state.serves_site(new, &site.name) {
        return Step::Blocked(Obstacle::NewBoxAway(name_of(state, new).to_string()));
    }
    let plan = plan::between(state, site, replacement.old, Some(new));
    let mut latest_moves = plan.volumes.iter().filter_map(|(volume, _)| state.moves_of_volume(volume.id).next());
    if let Some(row) = latest_moves.find(|row| row.is_active() && absent_node(state, row) == Some(replacement.old)) {
        if has_other_sources(replacement, row) {
            return Step::Write(cancellation(state, row.number, now));
        }
        return Step::Blocked(Obstacle::OldBoxAway(way_out(state, site, replacement)));
    }
    if let Some(volume) = needless_restore(state, replacement, &plan) {
        return Step::Write(restore_cancellation(state, volume, now));
    }
    if let Some((busy, _)) =
        plan.volumes.iter().find(|(volume, _)| matches!(volume.operation, Some(VolumeOperation::Move | VolumeOperation::Restore)))
    {
        let failure = plan.volumes.iter().find_map(|(volume, _)| failed_restore(state, replacement, volume));
        let of_download = || plan.volumes.iter().find_map(|(volume, _)| failure_before_download(state, replacement, volume));
        return failure.map(|(_, problem)| problem).or_else(of_download).map_or(Step::Wait(Wait::Operation(busy.id)), Step::Blocked);
    }
    if let Some(own) = plan.displaced.first() {
        return Step::Blocked(Obstacle::OwnVolume(own.name.clone()));
    }
    let sources = match accepted_sources(state, site, replacement, &plan) {
        Ok(sources) => sources,
        Err(problem) => return Step::Blocked(problem),
    };
    if let Some(busy) = sources.moved.iter().chain(&sources.restored).find(|volume| volume.operation.is_some()) {
        return Step::Wait(Wait::Operation(busy.id));
    }
    if let Some(volume) = sources.restored.first() {
        let failure = failed_restore(state, replacement, volume).filter(|(began, _)| now.waited_since(*began) < RESTORE_INTERVAL);
        return failure.map_or_else(|| Step::Restore(Arc::clone(volume), new), |(_, problem)| Step::Blocked(problem));
    }
    let Some(first) = sources.moved.first() else {
        return wait_for_successors(state, &plan, new).unwrap_or_else(|| finish(state, site, &plan, now));
    };
    let together: Vec<&Arc<Volume>> = sources.moved.iter().copied().filter(|volume| volume.namespace == first.namespace).collect();
    if let Some(problem) = recent_failure(state, replacement, first, now) {
        return Step::Blocked(problem);
    }
    match move_together(state, &together, new, now) {
        Ok(row) => Step::Move(Box::new(VolumeMove { waits_for_nodes: !has_other_sources(replacement, &row), ..row })),
        Err(problem) => Step::Blocked(Obstacle::RefusedMove(problem)),
    }
}

fn way_out(state: &State, site: &Site, replacement: &Replacement) -> WayOut {
    if state.is_node_revoked(replacement.old) { WayOut::Revoked(site.name.clone()) } else { WayOut::MayReturn(site.name.clone()) }
}

/// Whether the operator has agreed to do without the old box for all volumes of a move. Otherwise the move waits for that box.
fn has_other_sources(replacement: &Replacement, row: &VolumeMove) -> bool {
    row.volumes.iter().all(|moved| replacement.from_backups.contains(&moved.id) || replacement.given_up.contains(&moved.id))
}

#[derive(Default)]
struct Sources<'a> {
    moved: Vec<&'a Arc<Volume>>,
    restored: Vec<&'a Arc<Volume>>,
}

/// Whether the accepted backups are used even if the old box returns: the new box has some of them, or a copy from the old one has failed.
fn keeps_to_backups(state: &State, replacement: &Replacement) -> bool {
    replacement.from_backups.iter().filter_map(|id| state.volume(*id)).any(|volume| {
        if Some(volume.node) == replacement.new {
            return was_restored(state, replacement, volume);
        }
        state.moves_of_volume(volume.id).next().is_some_and(|row| row.started_at >= replacement.started_at)
    })
}

/// The volume whose restore gives way to the newer data of an old box that has returned. Only the first restore of a replacement does, so
/// that a box that comes and goes does not keep the site closed.
fn needless_restore<'a>(state: &State, replacement: &Replacement, plan: &'a ReplacementPlan) -> Option<&'a Arc<Volume>> {
    let (volume, source) = plan.volumes.iter().find(|(volume, _)| volume.operation == Some(VolumeOperation::Restore))?;
    let is_first = plan.volumes.iter().all(|(other, _)| failed_restore(state, replacement, other).is_none());
    let has_returned = *source == DataSource::OldBox && replacement.from_backups.contains(&volume.id);
    (has_returned && is_first && !keeps_to_backups(state, replacement)).then_some(volume)
}

/// No volume gets a worse source than the operator has accepted.
fn accepted_sources<'a>(state: &State, site: &Site, replacement: &Replacement, plan: &'a ReplacementPlan) -> Result<Sources<'a>, Obstacle> {
    let prefers_backups = keeps_to_backups(state, replacement);
    let mut sources = Sources::default();
    for (volume, source) in &plan.volumes {
        let accepts_backup = replacement.from_backups.contains(&volume.id);
        match source {
            DataSource::OldBox if !(accepts_backup && prefers_backups) => sources.moved.push(volume),
            DataSource::OldBox | DataSource::Backup(_) if accepts_backup => sources.restored.push(volume),
            _ if replacement.given_up.contains(&volume.id) => {}
            _ => return Err(Obstacle::UnreadableVolume(volume.name.clone(), way_out(state, site, replacement))),
        }
    }
    Ok(sources)
}

fn was_restored(state: &State, replacement: &Replacement, volume: &Volume) -> bool {
    let restored_at = state.object::<Backups>(&BackupSubject::Volume(volume.id)).and_then(|row| row.restored_at);
    restored_at.is_some_and(|at| at >= replacement.started_at)
}

/// The start and the cause of the volume's last restore, if that belongs to the replacement and has failed.
fn failed_restore(state: &State, replacement: &Replacement, volume: &Volume) -> Option<(Timestamp, Obstacle)> {
    let last = state.object::<Backups>(&BackupSubject::Volume(volume.id))?.last_run.as_ref()?;
    if !last.is_restore || last.started_at < replacement.started_at {
        return None;
    }
    let error = last.error.as_ref()?;
    Some((last.started_at, Obstacle::FailedRestore { volume: volume.name.clone(), cause: error.to_string() }))
}

/// The cause of the last move's end, during the pause after it.
fn recent_failure(state: &State, replacement: &Replacement, volume: &Volume, now: Timestamp) -> Option<Obstacle> {
    let mut moves = state.moves_of_volume(volume.id).filter(|row| row.started_at >= replacement.started_at);
    let last = moves.next()?;
    let earlier_stops = moves.filter(|row| row.held_at.is_some()).count();
    let pause = backoff::doubled(FIRST_PAUSE, LONGEST_PAUSE, u32::try_from(earlier_stops).unwrap_or(u32::MAX));
    let cause = if let MovePhase::Failed(reason) = &last.phase { &**reason } else { "it was cancelled" };
    (now.waited_since(last.updated_at) < pause).then(|| Obstacle::FailedCopy(cause.to_owned()))
}

/// The cause of the failure of the move before the running one. It stays the problem until the new box has its images.
fn failure_before_download(state: &State, replacement: &Replacement, volume: &Volume) -> Option<Obstacle> {
    let mut moves = state.moves_of_volume(volume.id).filter(|row| row.started_at >= replacement.started_at);
    moves.next().filter(|row| row.is_active() && awaits_download(state, row))?;
    let MovePhase::Failed(cause) = &moves.next()?.phase else { return None };
    Some(Obstacle::RepeatedCopy(cause.to_string()))
}

/// A system job without volumes has no move that would wait for its images. It runs on the old box until it has started on the new one.
fn wait_for_successors(state: &State, plan: &ReplacementPlan, new: NodeId) -> Option<Step> {
    if !plan.retires_old || state.is_retired(plan.old) || !state.is_box_ready(plan.old) {
        return None;
    }
    let has_no_move = |job: &Job| job.job_type == JobType::System && job.groups.iter().all(|group| group.volumes.is_empty());
    let has_predecessor = |row: &Allocation| {
        let mut running = state.allocations_on_node(plan.old).filter(|old| old.client_status == AllocClientStatus::Running);
        running.any(|old| !old.is_terminal() && old.job.key == row.job.key && old.group == row.group)
    };
    let mut starting = state.allocations_on_node(new).filter(|row| !row.is_terminal() && row.client_status == AllocClientStatus::Pending);
    let awaited = starting.find(|row| state.job(&row.job.key).is_some_and(|job| has_no_move(job)) && has_predecessor(row))?;
    if awaited.task_states.values().all(|task| task.restarts == 0) && !awaited.is_retrying() {
        return Some(Step::Wait(Wait::Successor(awaited.id)));
    }
    Some(Step::Blocked(Obstacle::FailingSuccessor { job: awaited.job.key.id.clone(), allocation: awaited.id }))
}

/// Retires the old box first, because a volume can only be deleted when its users are stopped. A retired box keeps the data.
fn finish(state: &State, site: &Site, plan: &ReplacementPlan, now: Timestamp) -> Step {
    let mut next = site.clone();
    if plan.retires_old && !state.is_retired(plan.old) {
        next.retire(plan.old, now);
        return Step::Write(vec![write_of(next, now)]);
    }
    let mut writes: Vec<AnyWrite> = Vec::new();
    for volume in state.volumes_of_site(&site.name).filter(|volume| volume.node == plan.old && !volume.is_deleted()) {
        if volume.path().is_none() || plan.volumes.iter().any(|(left, _)| left.id == volume.id) {
            let deleted = Volume { deleted_at: Some(now), is_replaceable: true, modify_time: now, ..Volume::clone(volume) };
            writes.push(Write::put(deleted).if_index(Some(volume.modify_index)).into());
        }
    }
    next.waiting.retain(|id| Some(*id) != plan.new);
    next.replacement = None;
    writes.push(write_of(next, now));
    Step::Write(writes)
}
