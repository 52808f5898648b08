//! Tests of `apply`: the effects of single commands, invariants under random sequences, and the bytes on disk.

mod adoption;
mod allocation_table;
mod condition;
mod deletion;
mod deployments;
mod golden;
mod ingress;
mod jobs;
mod namespaces;
mod node_pools;
mod nodes;
pub(crate) mod objects;
mod plans;
mod projects;
mod quotas;
mod replicas;
mod restore;
mod services;
mod variables;
mod volume_indexes;

use crate::command::{Command, Rejection, Reply, Request};
use crate::{Changes, State};

/// Applies a command at the next index.
fn apply(state: &mut State, command: Command) -> (Result<Reply, Rejection>, Changes) {
    state.apply(state.index() + 1, &Request { id: 0, command })
}

/// Applies a command that must work.
fn must(state: &mut State, command: Command) -> Changes {
    let (outcome, changes) = apply(state, command);
    outcome.unwrap();
    changes
}
