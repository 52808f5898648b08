//! A node that fails to start the runs of a batch.

use super::{at, cluster, fail, key, kinds, place, recover, report};
use crate::conditions::{Conditions, Observations};
use pannier_model::condition::ConditionKind;
use pannier_model::{AllocClientStatus, Job, TaskRunState, TaskState};
use pannier_state::State;

fn place_run(state: &mut State, number: u32) -> String {
    let id = format!("sweep/{number}");
    let job = Job::clone(state.job(&key(&id)).unwrap());
    place(state, &job);
    id
}

fn fail_start(state: &mut State, number: u32) {
    let id = place_run(state, number);
    report(state, &id, AllocClientStatus::Failed, TaskState { state: TaskRunState::Dead, failed: true, ..TaskState::default() });
}

fn is_listed(state: &State, seconds: u64) -> bool {
    kinds(state, &Observations::default(), seconds).iter().any(|kind| kind == "starts-failing")
}

#[test]
fn three_failed_starts_in_a_row_are_listed_for_ten_minutes() {
    let mut state = cluster(&[]);
    state.add_to_sweep("batch-1", 0..4, None, at(0));
    (0..3).for_each(|number| fail_start(&mut state, number));
    assert!(!is_listed(&state, 1), "there is no other node");
    state.add_node(2, at(0));
    let conditions = Conditions::list(&state, &Observations::default(), at(1));
    let condition = conditions.iter().find(|condition| condition.kind == ConditionKind::StartsFailing).unwrap();
    assert!(condition.title.starts_with("Job sweep cannot start on node "), "{}", condition.title);
    assert!(condition.cause.starts_with("3 starts of batch-1 in a row"), "{}", condition.cause);
    assert!(!is_listed(&state, 600));

    let id = place_run(&mut state, 3);
    recover(&mut state, &id);
    assert!(!is_listed(&state, 1), "a start has succeeded");
}

#[test]
fn a_program_that_exits_with_an_error_has_started() {
    let mut state = cluster(&[]);
    state.add_node(2, at(0));
    state.add_to_sweep("batch-1", 0..3, None, at(0));
    for number in 0..3 {
        let id = place_run(&mut state, number);
        fail(&mut state, &id);
    }
    assert!(!is_listed(&state, 1));
}
