//! Nodes behind one broken link, and machines that reboot.

use std::time::Duration;

use super::*;
use crate::testing::{group, node};
use pannier_model::event_cause::{CAUSE_DETAIL, EventCause};
use pannier_model::node::{NodeEvent, NodeEventKind};
use pannier_model::task_event::EventBody;
use pannier_model::{AllocClientStatus, ConfigValue, NodeStatus, TaskEvent, TaskState};

#[test]
fn nodes_that_fall_silent_or_return_together_do_not_replace_each_other() {
    let mut state = FakeState::new(2);
    let registered = state.register(job("j", 2));
    run(&mut state, &registered);
    state.edit_node(1, |node| (node.status, node.status_updated_at) = (NodeStatus::Down, NOW));
    state.edit_node(2, |node| node.is_suspect = true);
    let plan = run(&mut state, &registered);
    assert_eq!((plan.stops.len(), placed(&plan)), (0, 0));

    let events = [NodeEventKind::HeartbeatMissed, NodeEventKind::Registered].map(|kind| NodeEvent { kind, at: NOW, index: 0 });
    state.edit_node(2, |node| (node.is_suspect, node.events) = (false, events.to_vec()));
    let plan = run(&mut state, &registered);
    assert_eq!((plan.stops.len(), placed(&plan)), (0, 0));

    let later = NOW + Duration::from_secs(20);
    let follow_up = state.evaluations.values().find(|row| row.wait_until == Some(later)).cloned().unwrap();
    let plan = plan_of(&state, &[follow_up], later);
    assert_eq!((plan.stops.len(), placed(&plan)), (1, 1), "the other node has not returned");
}

#[test]
fn a_stopped_instance_on_a_disconnected_node_is_unknown() {
    for is_stopped_first in [false, true] {
        let mut state = FakeState::new(1);
        let registered = state.register(job("j", 1));
        run(&mut state, &registered);
        let instance = first(&state, &registered).id;
        let stopped = state.register(Job { stop: true, ..job("j", 1) });
        if is_stopped_first {
            let plan = plan_for(&mut state, &stopped);
            state.apply(&plan);
        }
        state.edit_node(1, |node| node.status = NodeStatus::Disconnected);
        let plan = plan_for(&mut state, &stopped);
        state.apply(&plan);
        assert_eq!(state.allocations[&instance].client_status, AllocClientStatus::Unknown);
        assert!(plan_for(&mut state, &stopped).stops.is_empty());
    }
}

/// Two groups have run on node 1, which is down with the data of `db`. Node 2 is free.
fn with_absent_data(same_node: bool, cause: EventCause) -> (FakeState, Arc<Job>) {
    let mut state = FakeState::new(1);
    let mut db = group("db", 1);
    db.tasks[0].config = ConfigValue::Map([("keep_volumes".to_owned(), ConfigValue::Bool(true))].into());
    let registered = state.register(Job { same_node, groups: vec![group("web", 1), db].into(), ..job("j", 1) });
    run(&mut state, &registered);
    let details = [(CAUSE_DETAIL.into(), cause.code().into())].into();
    let body = Arc::new(EventBody { kind: "Killing".into(), message: "".into(), details, fails_task: false });
    let task = TaskState { events: vec![TaskEvent { time: NOW, body }], ..TaskState::default() };
    let writer = state.live(&registered.key).into_iter().find(|allocation| *allocation.group == *"db").unwrap();
    state.edit(writer.id, |allocation| allocation.task_states = [("t".into(), task)].into_iter().collect());
    state.set_node(node(2));
    state.edit_node(1, |node| {
        node.status = NodeStatus::Down;
        node.status_updated_at = NOW;
    });
    (state, registered)
}

#[test]
fn data_in_the_volume_of_an_image_is_awaited_without_a_limit() {
    use EventCause::{ImageVolumeWritten, ShutdownWithData};
    for (same_node, cause, waiting) in [(true, ImageVolumeWritten, 2), (false, ImageVolumeWritten, 1), (true, ShutdownWithData, 2)] {
        let (mut state, registered) = with_absent_data(same_node, cause);
        let plan = run(&mut state, &registered);
        assert_eq!(placed(&plan), 2 - waiting);
        assert_eq!(plan.stops.len(), placed(&plan) as usize);
        assert!(blocked(&state)[0].failed_groups["db"].missing[0].what.contains("VOLUME of db"));

        let waiting_evaluation = Arc::new(pannier_model::Evaluation::clone(&blocked(&state)[0]));
        assert_eq!(placed(&plan_of(&state, &[waiting_evaluation], NOW + Duration::from_secs(30 * 24 * 3600))), 0);

        state.edit_node(1, |node| node.status = NodeStatus::Ready);
        assert_eq!(placed(&run(&mut state, &registered)), 0, "the old instances go on");
    }
}

#[test]
fn an_untouched_volume_of_an_image_holds_nothing() {
    let (mut state, registered) = with_absent_data(true, EventCause::ImageVolumeUnmounted);
    assert_eq!(placed(&run(&mut state, &registered)), 2);
}

#[test]
fn a_drain_ends_the_wait_for_the_volume_of_an_image() {
    let (mut state, registered) = with_absent_data(true, EventCause::ImageVolumeWritten);
    for allocation in state.live(&registered.key) {
        state.edit(allocation.id, |allocation| allocation.desired_transition.migrate = true);
    }
    assert_eq!(placed(&run(&mut state, &registered)), 2);
}
