//! The restores and moves of volumes that have failed. Whoever has started them may not be watching any more.

use super::volumes::title_of;
use super::{Conditions, condition};
use pannier_model::Volume;
use pannier_model::condition::{Condition, ConditionKind, Subject};
use pannier_model::volume_backup::{BackupSubject, Backups, CANCELLED};
use pannier_model::volume_move::{MovePhase, TrialStatus, VolumeMove};
use pannier_state::State;
use pannier_state::problems::explanation::namespace_flag;
use pannier_util::clock::Timestamp;

pub(super) fn add(found: &mut Conditions, state: &State, now: Timestamp) {
    add_restores(found, state, now);
    add_moves(found, state);
}

/// A volume that has no data without its restore has the condition of its backups.
fn add_restores(found: &mut Conditions, state: &State, now: Timestamp) {
    for row in state.objects::<Backups>().filter(|row| !row.awaits_restore) {
        let BackupSubject::Volume(id) = row.subject else { continue };
        let Some(last) = row.recent_restore(now) else { continue };
        let Some(error) = last.error.as_deref().filter(|error| *error != CANCELLED) else { continue };
        if let Some(volume) = state.volume(id).filter(|volume| !volume.is_deleted()) {
            let title = format!("The restore of volume {} has failed", title_of(volume));
            found.add(about(volume, ConditionKind::RestoreFailed, &title, error, last.started_at));
        }
    }
}

/// Only the newest move of a volume counts, apart from the way back that undoes it.
fn add_moves(found: &mut Conditions, state: &State) {
    for row in state.objects::<VolumeMove>() {
        let Some(cause) = failure_of(row) else { continue };
        let ways_back = usize::from(matches!(row.trial_status(), Some(TrialStatus::Returning { .. } | TrialStatus::Returned { .. })));
        for volume in row.volumes.iter().filter_map(|moved| state.volume(moved.id)).filter(|volume| !volume.is_deleted()) {
            if state.moves_of_volume(volume.id).take_while(|later| later.number > row.number).count() <= ways_back {
                let title = format!("The move of volume {} has failed", title_of(volume));
                found.add(about(volume, ConditionKind::MoveFailed, &title, cause, row.updated_at));
            }
        }
    }
}

fn failure_of(row: &VolumeMove) -> Option<&str> {
    match (&row.phase, row.trial_status()) {
        (MovePhase::Failed(cause), _) => Some(cause),
        (_, Some(TrialStatus::Returning { cause, .. } | TrialStatus::Returned { cause } | TrialStatus::CannotReturn { cause, .. })) => {
            Some(cause)
        }
        _ => None,
    }
}

fn about(volume: &Volume, kind: ConditionKind, title: &str, cause: &str, since: Timestamp) -> Condition {
    let subject = Subject::Volume { namespace: volume.namespace.clone(), id: volume.id };
    let commands = [format!("pannier volume status{} {}", namespace_flag(&volume.namespace), volume.id.short())];
    Condition { since: Some(since), ..condition(kind, subject, &volume.name, title, cause, &commands) }
}
