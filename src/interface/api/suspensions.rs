//! Adds the suspended tasks of this agent's node to a stale read.
//!
//! A machine that is cut off suspends the tasks of its volumes, and cannot report that. So the state of its server has them as running.

use std::sync::Arc;

use crate::ApiContext;
use pannier_model::{Allocation, AllocationUpdate, TaskStates};
use pannier_state::command::Request;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;

/// The state as if the node had reported its suspensions. It is unchanged while there is a leader, which gets the real reports.
pub fn with_unreported(api: &ApiContext, state: Arc<State>) -> Arc<State> {
    let Some(node) = api.nodes.local() else { return state };
    if api.server.status().leader.is_some() {
        return state;
    }
    let at = Timestamp::now();
    let suspended = node.suspended().into_iter();
    let updates: Vec<_> = suspended.filter_map(|(id, tasks)| Some(report(state.allocation(id)?, tasks, at))).collect();
    if updates.is_empty() {
        return state;
    }
    let mut shown = State::clone(&state);
    let command = Command::UpdateAllocations { updates, evaluations: Vec::new(), at };
    shown.apply(state.index() + 1, &Request { id: 0, command }).0.map(drop).or_log();
    Arc::new(shown)
}

fn report(known: &Allocation, task_states: TaskStates, at: Timestamp) -> AllocationUpdate {
    AllocationUpdate {
        id: known.id,
        client_status: known.client_status,
        client_description: known.client_description.clone(),
        task_states,
        health: None,
        at,
        endpoints: (*known.endpoints).clone(),
        outputs: Default::default(),
    }
}
