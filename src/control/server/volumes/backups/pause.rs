//! A recovered cluster writes nothing to the backup targets of the lost one until it is told to take over.
//!
//! Otherwise the rehearsal of a recovery would prune the backups of the cluster in service, and its own would become the newest.

use std::sync::Arc;

use super::decision::{self, volume_of};
use pannier_model::Volume;
use pannier_model::backup_policy::BackupTarget;
use pannier_model::volume_backup::Backups;
use pannier_state::command::Request;
use pannier_state::objects::AnyWrite;
use pannier_state::{Command, State};
use pannier_util::errors::OrLog as _;

pub(super) fn is_paused(state: &State, target: &BackupTarget) -> bool {
    state.objects::<Backups>().any(|row| row.is_paused && row.target() == Some(target))
}

/// Pauses the backups of `saved`, a state that replaces `current`. Returns whether that has changed it.
///
/// A state of this cluster gets the pauses that hold now, because the takeover does not go back in time.
pub(crate) fn pause_backups(saved: &mut State, current: &State, is_own: bool) -> bool {
    let paused: Vec<&BackupTarget> = current.objects::<Backups>().filter(|row| row.is_paused).filter_map(|row| row.target()).collect();
    let writes = writes(saved, |target| !is_own || paused.contains(&target));
    if writes.is_empty() {
        return false;
    }
    saved.apply(saved.index() + 1, &Request { id: 0, command: Command::WriteObjects { writes } }).0.map(drop).or_log();
    true
}

/// The writes with which the cluster takes over all backups.
pub(crate) fn resume_backups(state: &State) -> Vec<AnyWrite> {
    writes(state, |_| false)
}

fn writes(state: &State, pauses: impl Fn(&BackupTarget) -> bool) -> Vec<AnyWrite> {
    let changed = |row: &&Arc<Backups>| row.target().is_some_and(&pauses) != row.is_paused;
    let mut writes = Vec::new();
    for stored in state.objects::<Backups>().filter(changed) {
        let mut row = Backups { is_paused: !stored.is_paused, ..Backups::clone(stored) };
        // A node would repeat the backup that was in progress when the state was saved.
        if row.is_paused {
            row.run = None;
        }
        let volume = volume_of(state, &row).map(|volume| Volume::clone(volume));
        let time = volume.as_ref().map(|volume| volume.modify_time).unwrap_or_default();
        writes.extend(decision::writes(state, row, volume, time));
    }
    writes
}
