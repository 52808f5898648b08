//! The events of a node.

use super::*;
use pannier_model::node::{NodeEvent, NodeEventKind};
use pannier_model::{Eligibility, Node, NodeId, NodeStatus, fixtures};
use pannier_util::clock::Timestamp;

#[test]
fn the_latest_events_are_kept_and_only_those_of_real_changes() {
    use NodeEventKind::{Eligible, HeartbeatMissed, Ineligible, Registered};
    let (mut state, at) = (State::default(), Timestamp(5));
    let register = |state: &mut State, memory: u64| {
        let mut node = Node { events: vec![NodeEvent { kind: Registered, at, index: 0 }], ..fixtures::node(1) };
        node.resources.memory.0 = memory;
        must(state, Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at });
    };
    let set = |state: &mut State, eligibility: Eligibility, event: Option<NodeEventKind>| {
        must(state, Command::SetNodeEligibility { node: NodeId(1), eligibility, evaluations: Vec::new(), at, event });
    };
    let kinds = |state: &State| state.node(NodeId(1)).unwrap().events.iter().map(|event| event.kind).collect::<Vec<_>>();

    register(&mut state, 1000);
    // A changed registration of a node that is ready adds no event.
    register(&mut state, 2000);
    assert_eq!(state.node(NodeId(1)).unwrap().events, [NodeEvent { kind: Registered, at, index: 1 }]);
    let status = NodeStatus::Down;
    let event = Some(HeartbeatMissed);
    must(&mut state, Command::SetNodeStatus { node: NodeId(1), status, description: "".into(), evaluations: Vec::new(), at, event });
    register(&mut state, 2000);
    set(&mut state, Eligibility::Eligible, Some(Eligible));
    assert_eq!(kinds(&state), [Registered, HeartbeatMissed, Registered]);
    // An older leader proposes no event.
    set(&mut state, Eligibility::Ineligible, None);
    assert_eq!(kinds(&state).len(), 3);
    for _ in 0..5 {
        set(&mut state, Eligibility::Eligible, Some(Eligible));
        set(&mut state, Eligibility::Ineligible, Some(Ineligible));
    }
    assert_eq!(kinds(&state), [Eligible, Ineligible].repeat(5));

    let again = crate::snapshot::decode(&crate::snapshot::encode(&state).unwrap()).unwrap();
    assert_eq!(again.node(NodeId(1)), state.node(NodeId(1)));
}
