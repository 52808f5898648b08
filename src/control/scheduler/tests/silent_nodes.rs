//! Nodes behind one broken link.

use std::time::Duration;

use super::*;
use pannier_model::NodeStatus;
use pannier_model::node::{NodeEvent, NodeEventKind};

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
