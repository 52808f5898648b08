//! The data of a site on its way to a box, and the data that a restore has left on another one.

use std::collections::BTreeSet;

use super::waits::without_fraction;
use pannier_model::NodeId;
use pannier_model::volume::{Volume, VolumeOperation};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_state::State;
use pannier_util::shell::namespace_flag;
use pannier_wire::types::fleet::Transfer;
use pannier_wire::types::site::{SiteHealth, SiteProblem};

fn backups_of<'a>(state: &'a State, volume: &Volume) -> Option<&'a Backups> {
    state.object::<Backups>(&BackupSubject::Volume(volume.id)).map(|row| &**row)
}

/// The sum of the running moves and restores of these volumes to the node.
pub(super) fn transfer_to(state: &State, node: NodeId, volumes: &[&Volume]) -> Option<Transfer> {
    let mut sum: Option<Transfer> = None;
    let mut add = |bytes: u64, total: u64, has_source: bool| {
        let transfer = sum.get_or_insert_default();
        transfer.bytes = transfer.bytes.saturating_add(bytes);
        transfer.total = transfer.total.saturating_add(total);
        transfer.paused |= !has_source || !state.is_box_ready(node);
    };
    // The progress of a move is that of all its volumes.
    let mut counted_moves = BTreeSet::new();
    for volume in volumes {
        if volume.operation == Some(VolumeOperation::Move)
            && let Some(row) = state.moves_of_volume(volume.id).find(|row| row.is_active() && row.target == node)
            && counted_moves.insert(row.number)
        {
            add(row.progress.done_bytes, row.progress.total_bytes, state.is_box_ready(row.source));
        }
        if let Some(run) = backups_of(state, volume).and_then(|row| row.run.as_ref())
            && run.is_restore()
            && run.node == Some(node)
        {
            add(run.progress.bytes, run.progress.total_bytes, true);
        }
    }
    sum
}

/// A note for each copy that was in use before a restore on another node, for as long as its node lists it.
pub(super) fn left_copies(state: &State, volume: &Volume) -> Vec<SiteProblem> {
    let Some(last) = backups_of(state, volume).and_then(|row| row.left_copy.as_ref()) else { return Vec::new() };
    let mut notes = Vec::new();
    for listed in state.copies_of_volume(volume.id) {
        let node = listed.list.node;
        let is_kept = !listed.is_discarded() && listed.copy.retired_at.is_none() && !listed.copy.is_from_standby();
        let is_of_move = state.moves_of_volume(volume.id).any(|row| row.node_to_clean() == Some(node));
        let is_last = node == last.node && listed.copy.path == last.path;
        let is_earlier = listed.copy.record.is_some() && !is_of_move;
        if !is_kept || listed.is_named_by(volume) || !(is_last || is_earlier) {
            continue;
        }
        let backup =
            if is_last { format!("the backup of {}", without_fraction(&last.backup_time.rfc3339())) } else { "a backup".to_owned() };
        let message = format!(
            "{} was restored from {backup}. What the node {} wrote after that backup is only in its unused copy {}",
            volume.name,
            listed.list.node_name,
            listed.id()
        );
        let command = format!("pannier volume copies{} {}", namespace_flag(&volume.namespace), state.volume_argument(volume));
        notes.push(SiteProblem { health: SiteHealth::Healthy, message, command });
    }
    notes
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use pannier_model::VolumeId;
    use pannier_model::backup_policy::{BackupPolicy, BackupTarget};
    use pannier_model::volume_backup::{BackupProgress, BackupRun, BackupTask, LeftCopy};
    use pannier_model::volume_copy::{NodeCopies, VolumeCopy};
    use pannier_state::Command;
    use pannier_state::objects::Write;
    use pannier_util::clock::Timestamp;

    const AT: Timestamp = Timestamp(1);
    const OLD: NodeId = NodeId(1);
    const NEW: NodeId = NodeId(2);

    fn shop() -> (State, Volume, Backups) {
        let mut state = State::default();
        state.add_node(OLD.0, AT);
        state.add_node(NEW.0, AT);
        let volume = Volume { copy: 7, ..Volume::new(VolumeId(1), "default".into(), "data".into(), NEW, AT) };
        state.must(Write::put(volume.clone()).into());
        let backups = Backups::new(BackupSubject::Volume(volume.id), "repository".into(), "tag".into(), AT);
        (state, volume, backups)
    }

    #[test]
    fn a_restore_is_a_transfer_to_its_box() {
        let (mut state, volume, mut backups) = shop();
        backups.run = Some(BackupRun {
            started_at: AT,
            node: Some(NEW),
            policy: Arc::new(BackupPolicy::new(BackupTarget::of("/backups"))),
            repository: backups.repository.clone(),
            task: BackupTask::Restore { snapshot: "".into(), copy: 8 },
            progress: BackupProgress { bytes: 1_000_000, total_bytes: 5_000_000, ..BackupProgress::default() },
            needs_stopped_users: false,
            local: None,
        });
        state.must(Write::put(backups).into());
        assert_eq!(transfer_to(&state, OLD, &[&volume]), None);
        assert_eq!(transfer_to(&state, NEW, &[&volume]).unwrap().to_string(), "1 of 5 MB");
        state.must(Command::SetSuspectNodes { suspect: vec![NEW], recovered: Vec::new() });
        assert_eq!(transfer_to(&state, NEW, &[&volume]).unwrap().to_string(), "1 of 5 MB, paused");
    }

    #[test]
    fn the_copy_that_a_restore_has_left_is_noted_until_it_is_discarded() {
        let (mut state, volume, mut backups) = shop();
        backups.left_copy = Some(LeftCopy { node: OLD, path: "/old".into(), left_at: AT, backup_time: AT, was_lost: true });
        state.must(Write::put(backups).into());
        let mut list = NodeCopies::new(OLD, "m1".into());
        list.copies.push(VolumeCopy { volume: volume.id, number: 0, path: "/old".into(), retired_at: None, record: None });
        state.must(Write::put(list.clone()).into());
        let [note] = &left_copies(&state, &volume)[..] else { panic!("one note is due") };
        assert!(note.message.contains("the node m1") && note.command.starts_with("pannier volume copies"));

        list.discarded.push((volume.id, 0));
        state.must(Write::put(list).into());
        assert!(left_copies(&state, &volume).is_empty());
    }
}
