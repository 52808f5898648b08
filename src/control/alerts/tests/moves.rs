//! The condition of a move that has failed.

use super::*;
use pannier_model::volume_move::{MovePhase, MoveProgress, MovedVolume, Trial, TrialStatus, VolumeMove};
use pannier_model::{JobKey, Volume, VolumeId};
use pannier_state::objects::Write;

fn record_move(state: &mut State, number: u32, phase: MovePhase, trial: Option<TrialStatus>) -> String {
    let row = VolumeMove {
        number,
        namespace: "default".into(),
        volumes: vec![MovedVolume { id: VolumeId(1), name: "data".into(), source_copy: 0 }],
        source: NodeId(1),
        target: NodeId(2),
        phase,
        progress: MoveProgress::default(),
        is_cleaned_up: true,
        started_at: at(0),
        held_at: None,
        updated_at: at(0),
        create_index: 0,
        modify_index: 0,
        into_images: false,
        waits_for_nodes: false,
        trial: trial.map(|status| Trial { status, awaited: vec![(JobKey::new("default", "db"), "g".into())] }),
    };
    state.must(Write::put(row).into());
    kinds(state, &Observations::default(), 1).concat()
}

#[test]
fn a_failed_move_is_a_condition_until_the_next_one_and_its_way_back_does_not_end_it() {
    let mut state = cluster(&[]);
    state.must(Write::put(Volume::new(VolumeId(1), "default".into(), "data".into(), NodeId(1), at(0))).into());
    assert_eq!(record_move(&mut state, 1, MovePhase::Failed("no room".into()), None), "move-failed");
    assert_eq!(record_move(&mut state, 2, MovePhase::Copying, None), "");
    assert_eq!(record_move(&mut state, 2, MovePhase::Cancelled, None), "");

    let cause = || "db has not started".into();
    record_move(&mut state, 3, MovePhase::Done, Some(TrialStatus::Returning { cause: cause(), number: 4 }));
    assert_eq!(record_move(&mut state, 4, MovePhase::Done, None), "move-failed");
    assert_eq!(record_move(&mut state, 3, MovePhase::Done, Some(TrialStatus::Returned { cause: cause() })), "move-failed");
    assert_eq!(record_move(&mut state, 5, MovePhase::Done, Some(TrialStatus::Passed)), "");
}
