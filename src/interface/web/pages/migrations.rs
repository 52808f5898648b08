//! The instances that were moved away from a node because it was drained or did not respond, and where they are now.

use std::sync::Arc;

use maud::{Html, html};

use crate::components;
use pannier_api::VisibleState;
use pannier_model::{Allocation, JobType, Node};

/// Only the newest are shown.
const MAX_SHOWN: usize = 100;

pub fn render(state: &VisibleState, node: &Node) -> Html {
    let mut left: Vec<&Arc<Allocation>> =
        state.allocations_on_node(node.id).filter(|row| row.desired_transition.migrate && row.is_server_terminal()).collect();
    // No other node takes over the instance of a system job.
    left.retain(|row| state.job(&row.job.key).is_none_or(|job| !matches!(job.job_type, JobType::System | JobType::SysBatch)));
    left.sort_by_key(|row| (std::cmp::Reverse(row.modify_index), row.index));
    if left.is_empty() {
        return html! {};
    }
    let headings = html! { th { "Instance" } th class="wide" { "Here" } th { "Now on" } th { "State" } };
    let rows = html! {
        @for row in left.iter().take(MAX_SHOWN) {
            tr {
                td { (components::job_name(&row.job.key)) span class="quiet" { " " (row.group) "[" (row.index) "]" } }
                td class="wide" { (components::allocation(row.id)) " " (components::instance(state, row)) }
                @match successor(state, row) {
                    Some(next) => {
                        td { a href={ "/ui/clients/" (next.node_id) } { (next.node_name) } }
                        td { (components::allocation(next.id)) " " (components::instance(state, next)) }
                    }
                    None if state.job(&row.job.key).is_none_or(|job| job.stop) => { td { "its job is stopped" } td {} }
                    None => { td { "not placed yet" } td {} }
                }
            }
        }
    };
    let note = if left.len() > MAX_SHOWN { format!("the newest {MAX_SHOWN} of {}", left.len()) } else { String::new() };
    components::section("Moved instances", &note, &html! {}, &components::table(&headings, &rows))
}

/// The last in the chain of replacements.
fn successor<'a>(state: &'a VisibleState, row: &Allocation) -> Option<&'a Arc<Allocation>> {
    let mut next = state.listed_allocation(row.history.next?)?;
    while let Some(newer) = next.history.next.and_then(|id| state.listed_allocation(id)) {
        next = newer;
    }
    Some(next)
}
