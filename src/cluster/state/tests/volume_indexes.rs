//! The indexes of volumes and copies give the results of a scan.

use std::sync::Arc;

use proptest::prelude::*;

use crate::objects::Write;
use crate::{Command, State, VolumeFeature, snapshot};
use pannier_model::volume::VolumeStatus;
use pannier_model::volume_copy::{CopyRecord, NodeCopies, VolumeCopy};
use pannier_model::{NodeId, Volume, VolumeId};
use pannier_util::clock::Timestamp;

#[derive(Clone, Debug)]
enum Step {
    Put(Box<Volume>),
    Purge(VolumeId),
    Report(NodeId, Vec<VolumeCopy>),
}

/// The volumes 0 and 3, 1 and 4, and 2 and 5 have the same name.
fn volume(id: u128) -> Volume {
    Volume::new(VolumeId(id), "default".into(), format!("data-{}", id % 3).into(), NodeId(1), Timestamp(1))
}

fn any_volume() -> impl Strategy<Value = Volume> {
    (0..6_u128, any::<bool>(), any::<bool>()).prop_map(|(id, is_deleted, has_conflict)| Volume {
        deleted_at: is_deleted.then_some(Timestamp(2)),
        conflict: has_conflict.then(|| "newer data".into()),
        ..volume(id)
    })
}

fn any_copy() -> impl Strategy<Value = VolumeCopy> {
    (0..6_u128, 0..2_u32, any::<bool>()).prop_map(|(id, number, is_retired)| {
        let status = VolumeStatus::Ready { path: "/data".into(), size: 0 };
        let recorded = Arc::new(Volume { copy: number, status, ..volume(id) });
        let record = CopyRecord { volume: recorded, seen_at: 1, replaced_by: 0, copied_at: None };
        VolumeCopy {
            volume: VolumeId(id),
            number,
            path: "/data".into(),
            retired_at: is_retired.then_some(Timestamp(3)),
            record: Some(record),
        }
    })
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        any_volume().prop_map(|volume| Step::Put(Box::new(volume))),
        (0..6_u128).prop_map(|id| Step::Purge(VolumeId(id))),
        (1..3_u128, prop::collection::vec(any_copy(), 0..5)).prop_map(|(node, copies)| Step::Report(NodeId(node), copies)),
    ]
}

fn command(step: Step) -> Command {
    match step {
        Step::Put(volume) => Write::put(*volume).into(),
        Step::Purge(id) => Write::<Volume>::delete(id).into(),
        Step::Report(node, copies) if copies.is_empty() => Write::<NodeCopies>::delete(node).into(),
        Step::Report(node, mut copies) => {
            copies.sort_by_key(|copy| copy.volume);
            Write::put(NodeCopies { copies, ..NodeCopies::new(node, "node".into()) }).into()
        }
    }
}

fn assert_indexes_agree_with_scans(state: &State) {
    let restarted = snapshot::decode(&snapshot::encode(state).unwrap()).unwrap();
    assert!(state.volume_index == restarted.volume_index);

    assert!(state.volumes_with(VolumeFeature::Deleted).eq(state.volumes().filter(|volume| volume.is_deleted())));

    let has_retired_copy = |list: &&Arc<NodeCopies>| list.copies.iter().any(|copy| copy.retired_at.is_some());
    assert!(state.lists_with_retired_copies().eq(state.objects::<NodeCopies>().filter(has_retired_copy)));

    let has_conflict =
        |volume: &&Arc<Volume>| volume.conflict.is_some() || (!volume.is_deleted() && state.volume_conflict(volume).is_some());
    assert!(state.conflict_candidates().filter(has_conflict).eq(state.volumes().filter(has_conflict)));
}

proptest! {
    #[test]
    fn the_indexes_follow_volumes_and_reports(steps in prop::collection::vec(any_step(), 1..20)) {
        let mut state = State::default();
        state.add_node(1, Timestamp(1));
        for step in steps {
            // Some steps are rejected, which must leave the indexes intact too.
            let _ = super::apply(&mut state, command(step));
            assert_indexes_agree_with_scans(&state);
        }
    }
}

#[test]
fn a_volume_that_reserves_no_disk_is_added_without_reading_the_others() {
    let mut state = State::default();
    state.add_node(1, Timestamp(1));
    let mut visited = Vec::new();
    for id in 0..20 {
        let before = State::visited_rows();
        state.must(Write::put(Volume { name: format!("volume-{id:02}").into(), ..volume(id) }).into());
        visited.push(State::visited_rows() - before);
    }
    assert_eq!(visited[19], visited[1]);
}
