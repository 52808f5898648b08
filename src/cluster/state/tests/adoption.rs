//! An operator brings a reported copy of a volume into use, or gives it up.

use std::sync::Arc;

use crate::objects::Write;
use crate::volume_adoption::{Adoption, CopyRefusal};
use crate::{Command, State};
use pannier_model::group::VolumeRequest;
use pannier_model::standby::{Standby, StandbyPolicy};
use pannier_model::volume::{MAX_NAME_LENGTH, VolumeCreator, VolumeOperation, VolumeStatus};
use pannier_model::volume_backup::{BackupSubject, Backups, LeftCopy};
use pannier_model::volume_copy::{CopyRecord, NodeCopies, VolumeCopy};
use pannier_model::{AllocClientStatus, AllocId, JobType, NodeId, NodeStatus, Volume, VolumeId, fixtures};
use pannier_util::clock::Timestamp;

const EARLIER: Timestamp = Timestamp(1);
const NOW: Timestamp = Timestamp(100);
const DB: VolumeId = VolumeId(1);
const RIVAL: VolumeId = VolumeId(2);

/// The number of the reported copy. It contradicts a row with a lower one.
const REPORTED: u32 = 70;

fn volume(node: u128, copy: u32) -> Volume {
    let status = VolumeStatus::Ready { path: format!("/{copy}").into(), size: 0 };
    Volume { status, copy, ..Volume::new(DB, "default".into(), "db".into(), NodeId(node), EARLIER) }
}

fn reported() -> Volume {
    volume(2, REPORTED)
}

fn rival(node: u128) -> Volume {
    Volume { id: RIVAL, ..volume(node, 0) }
}

fn made_by_job(volume: Volume, is_per_node: bool) -> Volume {
    Volume { creator: Some(VolumeCreator { job: "shop".into(), group: "db".into(), is_per_node }), ..volume }
}

fn report(state: &mut State, recorded: Volume) {
    let list = NodeCopies::new(recorded.node, "node".into());
    let (volume, number, path) = (recorded.id, recorded.copy, recorded.path().unwrap().clone());
    let record = Some(CopyRecord { volume: recorded.into(), seen_at: 1, replaced_by: 0, copied_at: None });
    let copies = vec![VolumeCopy { volume, number, path, retired_at: None, record }];
    state.must(Write::put(NodeCopies { copies, ..list }).into());
}

fn with_row(row: Volume) -> State {
    let mut state = State::default();
    state.add_node(1, EARLIER);
    state.add_node(2, EARLIER);
    state.must(Write::put(row).into());
    state
}

fn with_row_and_copy(row: Volume, recorded: Volume) -> State {
    let mut state = with_row(row);
    report(&mut state, recorded);
    state
}

/// A task on node 1 uses the volume, which has the number `copy`.
fn in_use(copy: u32) -> (State, AllocId) {
    let mut state = with_row(volume(1, copy));
    let mut job = fixtures::job("shop", JobType::Service, 1);
    let request = VolumeRequest { name: "db".into(), kind: "host".into(), source: "db".into(), ..VolumeRequest::default() };
    job.groups[0].volumes.insert("db".into(), request);
    let job = state.register(job, EARLIER);
    state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 7));
    let user = state.allocations().next().unwrap().id;
    state.report(user, AllocClientStatus::Running, EARLIER);
    report(&mut state, reported());
    (state, user)
}

fn lose(state: &mut State, node: u128) {
    let (node, status) = (NodeId(node), NodeStatus::Down);
    state.must(Command::SetNodeStatus { node, status, description: "".into(), evaluations: Vec::new(), at: EARLIER, event: None });
}

fn decide(state: &State, name: Option<&str>) -> Result<Adoption, CopyRefusal> {
    state.adopt_copy(state.copies_of_volume(DB).next().unwrap(), name.map(Into::into), NOW)
}

fn refusal(state: &State) -> Option<CopyRefusal> {
    decide(state, None).err()
}

fn adopt(state: &mut State) {
    let writes = decide(state, None).unwrap().writes;
    state.must(Command::WriteObjects { writes });
}

#[test]
fn an_adopted_copy_becomes_the_live_data_of_its_volume() {
    let fresh = Standby::new(StandbyPolicy::default(), DB);
    let row = Volume {
        deleted_at: Some(EARLIER),
        operation: Some(VolumeOperation::Purge),
        is_held: true,
        conflict: Some("newer data".into()),
        is_replaceable: true,
        standby: Some(Arc::new(Standby { unprotected_at: Some(EARLIER), ..fresh.clone() })),
        ..volume(1, 0)
    };
    let mut state = with_row_and_copy(row, reported());
    adopt(&mut state);
    let adopted = state.volume(DB).unwrap();
    assert_eq!((adopted.node, adopted.copy, &adopted.status), (NodeId(2), REPORTED, &reported().status));
    assert!(adopted.generation() > REPORTED);
    assert_eq!((adopted.deleted_at, adopted.operation, adopted.conflict.as_deref()), (None, None, None));
    assert!(!adopted.is_held && !adopted.is_replaceable);
    assert_eq!((adopted.standby.as_deref(), adopted.modify_time), (Some(&fresh), NOW));
}

#[test]
fn a_copy_on_a_lost_node_is_not_adopted() {
    let mut state = with_row_and_copy(volume(1, 0), reported());
    lose(&mut state, 2);
    assert_eq!(refusal(&state), Some(CopyRefusal::NodeAway("node".into())));
}

#[test]
fn only_a_volume_that_the_state_lacks_gets_another_name() {
    let known = with_row_and_copy(volume(1, 0), reported());
    assert_eq!(decide(&known, Some("other")).err(), Some(CopyRefusal::Named("db".into())));
    assert!(decide(&known, Some("db")).is_ok());
    let unknown = with_row_and_copy(rival(1), reported());
    assert_eq!(&*decide(&unknown, Some("other")).unwrap().volume.name, "other");
}

#[test]
fn an_operation_prevents_an_adoption_unless_it_is_a_purge_that_cannot_start() {
    use VolumeOperation::{Move, Purge};
    for (operation, copy, is_refused) in [(Move, 0, true), (Move, REPORTED + 1, true), (Purge, REPORTED + 1, true), (Purge, 0, false)] {
        let state = with_row_and_copy(Volume { operation: Some(operation), ..volume(1, copy) }, reported());
        assert_eq!(refusal(&state), is_refused.then_some(CopyRefusal::Busy(operation)), "{operation:?} {copy}");
    }
}

#[test]
fn a_volume_is_not_replaced_under_a_reachable_task() {
    let (with_conflict, _) = in_use(0);
    assert_eq!(refusal(&with_conflict), Some(CopyRefusal::Stopping));

    let (mut state, user) = in_use(REPORTED + 1);
    assert_eq!(refusal(&state), Some(CopyRefusal::Used("shop".into())));
    state.stop(user, NOW);
    assert_eq!(refusal(&state), Some(CopyRefusal::Stopping));
    lose(&mut state, 1);
    assert_eq!(refusal(&state), None);
}

#[test]
fn an_adoption_ends_the_wait_for_a_restore_and_forgets_the_copy_that_one_has_left() {
    let left = LeftCopy { node: NodeId(2), path: "/70".into(), left_at: EARLIER, backup_time: EARLIER, was_lost: true };
    let subject = BackupSubject::Volume(DB);
    for (awaits_restore, left_copy) in [(true, None), (false, Some(left))] {
        let mut state = with_row_and_copy(volume(1, 0), reported());
        let row = Backups { awaits_restore, left_copy, ..Backups::new(subject, "repository".into(), "tag".into(), EARLIER) };
        state.must(Write::put(row).into());
        adopt(&mut state);
        let after = state.object::<Backups>(&subject).unwrap();
        assert!(!after.awaits_restore && after.left_copy.is_none());
    }
}

#[test]
fn a_discarded_copy_is_wanted_again_after_its_adoption() {
    let mut state = with_row_and_copy(volume(1, 0), reported());
    let discard = state.discard_copy(state.copies_of_volume(DB).next().unwrap()).unwrap();
    state.must(discard.into());
    assert!(state.copies_of_volume(DB).all(|listed| listed.is_discarded()));
    adopt(&mut state);
    assert!(state.copies_of_volume(DB).all(|listed| !listed.is_discarded()));
}

#[test]
fn a_namesake_is_put_aside_only_if_it_is_in_the_way() {
    let waiting = |volume: Volume| Volume { conflict: Some("unknown data".into()), ..volume };
    let empty = Volume { status: VolumeStatus::Pending, ..rival(1) };
    for (case, other, recorded, is_put_aside) in [
        ("same node", rival(2), reported(), true),
        ("other node", rival(1), reported(), false),
        ("deleted", Volume { deleted_at: Some(EARLIER), ..rival(2) }, reported(), false),
        ("its name is unique", made_by_job(rival(1), false), reported(), true),
        ("the adopted name is unique", rival(1), made_by_job(reported(), false), true),
        ("empty and waiting", waiting(empty.clone()), reported(), true),
        ("empty", empty.clone(), reported(), false),
        ("waiting with data", waiting(rival(1)), reported(), false),
        ("one per node", made_by_job(waiting(empty), true), reported(), false),
    ] {
        let mut state = with_row_and_copy(other, recorded);
        adopt(&mut state);
        assert_eq!(state.volume(RIVAL).unwrap().modify_time == NOW, is_put_aside, "{case}");
    }
}

#[test]
fn a_namesake_with_data_keeps_it_under_a_valid_new_name() {
    let named = |volume: Volume| Volume { name: "d".repeat(MAX_NAME_LENGTH).into(), ..volume };
    let mut state = with_row_and_copy(named(rival(2)), named(reported()));
    let renamed = decide(&state, None).unwrap().renamed;
    adopt(&mut state);
    let aside = state.volume(RIVAL).unwrap();
    assert!(!aside.is_deleted() && aside.name.ends_with(&RIVAL.short()));
    assert_eq!(aside.name.len(), MAX_NAME_LENGTH);
    assert_eq!(renamed, std::slice::from_ref(&aside.name));
}

#[test]
fn a_namesake_that_never_had_data_is_purged() {
    let empty = Volume { status: VolumeStatus::Pending, conflict: Some("unknown data".into()), ..rival(2) };
    let mut state = with_row_and_copy(empty, reported());
    adopt(&mut state);
    let aside = state.volume(RIVAL).unwrap();
    assert_eq!((aside.deleted_at, aside.operation, aside.conflict.as_deref()), (Some(NOW), Some(VolumeOperation::Purge), None));
}

#[test]
fn a_namesake_of_another_plugin_is_not_renamed() {
    let state = with_row_and_copy(Volume { plugin: "zfs".into(), ..rival(2) }, reported());
    assert_eq!(refusal(&state), Some(CopyRefusal::NameTaken(RIVAL.short())));
}
