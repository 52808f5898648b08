//! When old data is removed, and when the disks contradict the state.

use super::copies;
use super::purger::Kept;
use pannier_model::site::Site;
use pannier_model::standby::{RECEIVED, Readiness, Standby, StandbyNode, StandbyPolicy};
use pannier_model::volume::{RECOVERABLE_FOR, VolumeCreator, VolumeOperation, VolumeStatus};
use pannier_model::volume_backup::{BackupSubject, Backups, SavedBackup};
use pannier_model::volume_copy::{CopyRecord, NodeCopies, VolumeCopy};
use pannier_model::{NodeId, NodeStatus, Volume, VolumeId, fixtures};
use pannier_state::objects::Write;
use pannier_state::volume_copies::Conflict;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

const NOW: Timestamp = Timestamp(100);
const DB: VolumeId = VolumeId(1);

fn volume(node: u128, copy: u32) -> Volume {
    let status = VolumeStatus::Ready { path: format!("/{copy}").into(), size: 0 };
    Volume { status, copy, ..Volume::new(DB, "default".into(), "db".into(), NodeId(node), NOW) }
}

fn state_with(volume: Volume) -> State {
    let mut state = State::default();
    for id in [1, 2] {
        state.must(Command::RegisterNode { node: Box::new(fixtures::node(id)), evaluations: Vec::new(), at: NOW });
    }
    state.must(Write::put(volume).into());
    state
}

/// The node of `recorded` reports this one copy.
fn report(state: &mut State, recorded: Volume, retired_at: Option<Timestamp>, replaced_by: u32) {
    let (node, volume, number, path) = (recorded.node, recorded.id, recorded.copy, recorded.path().unwrap().clone());
    let record = Some(CopyRecord { volume: recorded.into(), seen_at: state.index() + 1, replaced_by, copied_at: None });
    let copies = vec![VolumeCopy { volume, number, path, retired_at, record }];
    state.must(Write::put(NodeCopies { copies, ..NodeCopies::new(node, "node".into()) }).into());
}

/// Checks that nothing is due after half a day, and applies what is due after a whole one.
async fn pass_a_day(state: &mut State) {
    let mut kept = Kept::new();
    for _ in 0..2 {
        assert_eq!(kept.due(state, NOW), []);
        tokio::time::advance(RECOVERABLE_FOR / 2).await;
    }
    for command in kept.due(state, NOW) {
        state.must(command);
    }
}

#[test]
fn a_purge_keeps_the_original_on_another_node_but_no_outdated_copy() {
    for (row, is_kept) in [(volume(1, 0), true), (volume(1, 7), false), (Volume { adopted_generation: 7, ..volume(1, 0) }, false)] {
        let mut state = state_with(Volume { deleted_at: Some(NOW), operation: Some(VolumeOperation::Purge), ..row });
        report(&mut state, volume(2, 0), None, 0);
        let forget = copies::forget_volume(&state, state.volume(DB).unwrap());
        state.must(forget);
        assert_eq!(copies::work(&state, NodeId(2)).unwrap().to_retire.is_empty(), is_kept);
        assert_eq!(state.listed_copies().any(|listed| state.is_unknown_volume(listed)), is_kept);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_volume_that_was_deleted_a_day_ago_is_due() {
    let deleted = Volume { deleted_at: Some(NOW), ..volume(1, 0) };
    for (row, on_disk, is_purged) in [
        (volume(1, 0), volume(1, 0), false),
        (deleted.clone(), deleted.clone(), true),
        (deleted.clone(), volume(1, 0), false),
        (deleted, volume(2, 7), false),
    ] {
        let mut state = state_with(row);
        report(&mut state, on_disk, None, 0);
        pass_a_day(&mut state).await;
        assert_eq!(state.volume(DB).unwrap().operation, is_purged.then_some(VolumeOperation::Purge));
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_volume_stays_while_its_box_is_retired() {
    let deleted = Volume { deleted_at: Some(NOW), ..volume(1, 0) };
    let mut state = state_with(deleted.clone());
    report(&mut state, deleted, None, 0);
    let mut site = Site::new("shop".into(), NOW);
    site.retire(NodeId(1), NOW);
    state.must(Write::put(site).into());
    pass_a_day(&mut state).await;
    assert_eq!(state.volume(DB).unwrap().operation, None);
}

#[tokio::test(start_paused = true)]
async fn a_retired_copy_stays_for_a_day_and_while_its_successor_cannot_be_used() {
    let missing = VolumeStatus::Unavailable { path: "/7".into(), size: 0, reason: "no disk".into() };
    for (row, status, is_removed) in [
        (volume(2, 7), NodeStatus::Ready, true),
        (volume(2, 7), NodeStatus::Down, false),
        (volume(1, 0), NodeStatus::Ready, false),
        (Volume { status: missing, ..volume(2, 7) }, NodeStatus::Ready, false),
        (Volume { id: VolumeId(2), ..volume(2, 7) }, NodeStatus::Ready, false),
    ] {
        let mut state = state_with(row);
        report(&mut state, volume(1, 0), Some(NOW), 7);
        report(&mut state, volume(2, 7), None, 0);
        state.must(Command::SetNodeStatus {
            node: NodeId(2),
            status,
            description: "".into(),
            evaluations: Vec::new(),
            at: NOW,
            event: None,
        });
        pass_a_day(&mut state).await;
        assert_eq!(copies::work(&state, NodeId(1)).unwrap().to_remove.len(), usize::from(is_removed));
    }
}

#[test]
fn a_replaced_copy_is_not_used_before_its_successor_is_reported_unless_it_is_adopted() {
    let mut state = state_with(volume(1, 0));
    report(&mut state, volume(1, 0), None, 700);
    assert!(copies::for_node(&state, state.volume(DB).unwrap()).is_held);
    let writes = state.adopt_copy(state.listed_copies().next().unwrap(), None, NOW).unwrap().writes;
    state.must(Command::WriteObjects { writes });
    report(&mut state, volume(2, 700), None, 0);
    assert!(!copies::for_node(&state, state.volume(DB).unwrap()).is_held);
}

#[test]
fn an_unknown_volume_stops_only_an_earlier_one_of_its_name_and_that_keeps_its_data() {
    let mut state = state_with(volume(1, 0));
    let unknown =
        |age: i64| Volume { id: VolumeId(2), create_time: Timestamp(NOW.0 - age), create_index: (3 - age) as u64, ..volume(1, 0) };
    report(&mut state, unknown(1), None, 0);
    assert!(state.volume_conflict(state.volume(DB).unwrap()).is_none());
    report(&mut state, unknown(-9), None, 0);
    let Some(Conflict::Namesake(copy)) = state.volume_conflict(state.volume(DB).unwrap()) else { panic!("no conflict") };
    let adoption = state.adopt_copy(copy, None, NOW).unwrap();
    state.must(Command::WriteObjects { writes: adoption.writes });
    assert_eq!(["db", &adoption.renamed[0]].map(|name| state.volume_named("default", name).unwrap().id), [VolumeId(2), DB]);
}

const STANDBY: StandbyNode = StandbyNode { node: NodeId(2), number: 9, assigned_at: NOW, readiness: Readiness::Unknown };

fn with_standby(volume: Volume) -> Volume {
    let standby = Standby { nodes: vec![STANDBY], ..Standby::new(StandbyPolicy::default(), DB) };
    Volume { standby: Some(standby.into()), ..volume }
}

/// The report of [`STANDBY`], with a copy of `original`.
fn standby_report(original: Volume, copied_at: Option<Timestamp>) -> NodeCopies {
    let path = format!("/images/{DB}/{RECEIVED}").into();
    let record = Some(CopyRecord { volume: original.into(), seen_at: 0, replaced_by: 0, copied_at });
    let copies = vec![VolumeCopy { volume: DB, number: STANDBY.number, path, retired_at: None, record }];
    NodeCopies { copies, ..NodeCopies::new(STANDBY.node, "standby".into()) }
}

#[test]
fn the_advice_names_the_newer_of_a_standby_copy_and_a_backup() {
    for (stored, copied_at, expected) in [
        (with_standby(volume(1, 0)), None, "failover"),
        (with_standby(volume(1, 0)), Some(Timestamp(NOW.0 + 1)), "failover"),
        (with_standby(volume(1, 0)), Some(Timestamp(NOW.0 - 1)), "restore"),
        (with_standby(volume(1, 20)), Some(Timestamp(NOW.0 + 1)), "adopt"),
        (volume(1, 0), Some(Timestamp(NOW.0 + 1)), "adopt"),
    ] {
        let mut state = state_with(stored);
        let snapshots = vec![SavedBackup { id: "0a".into(), time: NOW, files: 1, bytes: 1, added_bytes: 1 }];
        state.must(Write::put(Backups { snapshots, ..Backups::new(BackupSubject::Volume(DB), "".into(), "".into(), NOW) }).into());
        state.must(Write::put(standby_report(volume(1, 0), copied_at)).into());
        let command = state.recovery_command(state.volume(DB).unwrap()).unwrap();
        assert!(command.starts_with(&format!("pannier volume {expected} ")), "{command}");
    }
}

#[test]
fn a_standby_copy_that_is_newer_than_the_state_can_be_adopted_but_its_original_goes_first() {
    let mut state = state_with(with_standby(volume(1, 0)));
    state.must(Write::put(standby_report(volume(1, 20), Some(NOW))).into());
    let newest = state.volume_conflict(state.volume(DB).unwrap()).unwrap().copy();
    assert_eq!(state.adopt_copy(newest, None, NOW).unwrap().volume.node, STANDBY.node);

    report(&mut state, volume(1, 20), None, 0);
    assert_eq!(state.volume_conflict(state.volume(DB).unwrap()).unwrap().copy().list.node, NodeId(1));
}

#[tokio::test(start_paused = true)]
async fn the_retired_copy_of_a_former_standby_stays_while_its_volume_cannot_be_used() {
    let missing = VolumeStatus::Unavailable { path: "/0".into(), size: 0, reason: "no disk".into() };
    for (stored, is_removed) in [(volume(1, 0), true), (Volume { status: missing, ..volume(1, 0) }, false)] {
        let mut state = state_with(stored);
        report(&mut state, volume(1, 0), None, 0);
        let mut list = standby_report(volume(1, 0), Some(NOW));
        list.copies[0].path = "/9.retired-0".into();
        list.copies[0].retired_at = Some(NOW);
        list.discarded.push((DB, STANDBY.number));
        state.must(Write::put(list).into());
        pass_a_day(&mut state).await;
        assert_eq!(copies::work(&state, STANDBY.node).unwrap().to_remove.len(), usize::from(is_removed));
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_volume_of_a_site_stays_while_its_box_waits_or_works_for_another_site() {
    for (site, is_waiting, is_replaceable, stays) in [
        (Some("north"), true, false, true),
        (None, true, false, false),
        (Some("north"), false, true, false),
        (Some("south"), false, true, true),
        (Some("south"), false, false, false),
    ] {
        let creator = Some(VolumeCreator { job: "till".into(), group: "db".into(), is_per_node: true });
        let mut state = state_with(Volume { deleted_at: Some(NOW), site: site.map(Into::into), creator, is_replaceable, ..volume(1, 0) });
        let mut node = fixtures::node(1);
        node.meta.insert("site".into(), "north".into());
        state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: NOW });
        let mut north = Site::new("north".into(), NOW);
        north.waiting.extend(is_waiting.then_some(NodeId(1)));
        state.must(Write::put(north).into());
        pass_a_day(&mut state).await;
        assert_eq!(state.volume(DB).unwrap().operation.is_none(), stays, "{site:?} {is_waiting} {is_replaceable}");
    }
}
