//! A recovered cluster takes no backups until it is told to take over.
//!
//! Otherwise the rehearsal of a recovery would prune the backups of the cluster in service, and its own would become the newest.

use super::decision::{self, volume_of};
use pannier_model::Volume;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_state::command::Request;
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{Command, State};
use pannier_util::errors::OrLog as _;

/// Pauses the backups of `saved`, a state that replaces `current`. Returns whether that has changed it.
///
/// A state of this cluster gets the pause that holds now, because the takeover does not go back in time.
pub(crate) fn pause_backups(saved: &mut State, current: &State, is_own: bool) -> bool {
    let writes = if is_own && !current.are_backups_paused() { resume_backups(saved) } else { pause(saved) };
    if writes.is_empty() {
        return false;
    }
    saved.apply(saved.index() + 1, &Request { id: 0, command: Command::WriteObjects { writes } }).0.map(drop).or_log();
    true
}

/// The writes with which the cluster takes over the backups.
pub(crate) fn resume_backups(state: &State) -> Vec<AnyWrite> {
    let Some(row) = state.object::<Backups>(&BackupSubject::Cluster).filter(|row| row.is_paused) else { return Vec::new() };
    vec![Write::put(Backups { is_paused: false, ..Backups::clone(row) }).if_index(Some(row.modify_index)).into()]
}

/// It also ends the backups that were in progress when the state was saved, because their nodes would repeat them.
fn pause(state: &State) -> Vec<AnyWrite> {
    let stored = state.object::<Backups>(&BackupSubject::Cluster);
    let paused = stored.map_or_else(Backups::paused, |row| Backups { is_paused: true, run: None, ..Backups::clone(row) });
    let mut writes = vec![Write::put(paused).into()];
    for row in state.objects::<Backups>().filter(|row| row.run.is_some()) {
        let Some(volume) = volume_of(state, row) else { continue };
        let ended = Backups { run: None, ..Backups::clone(row) };
        writes.extend(decision::writes(state, ended, Some(Volume::clone(volume)), volume.modify_time));
    }
    writes
}
