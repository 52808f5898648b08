//! The list of nodes with their utilization.

use std::cmp::Ordering;

use maud::{Markup, html};

use crate::order::Order;
use crate::page_context::PageContext;
use crate::{Search, components, layout};
use pannier_api::VisibleState;
use pannier_model::{Node, NodeStatus};

/// `search.q` is a part of the name.
pub fn render(context: &PageContext, search: &Search) -> Markup {
    let (state, part) = (&context.state, search.q.as_str());
    let mut nodes: Vec<&Node> = state.nodes().map(|node| &**node).collect();
    // Nodes with problems come first.
    nodes.sort_by_key(|node| (node.status == NodeStatus::Ready, node.is_placeable(), &node.name));
    let mut found: Vec<&Node> = nodes.iter().copied().filter(|node| node.name.contains(part)).collect();
    let order = Order::new("/ui/clients", &[("q", part)], &search.sort);
    order.arrange(&mut found, |column, one, other| compare(state, column, one, other));
    let (shown, parts) = order.part(&found, search.page);
    let content = html! {
        h1 { "Nodes" }
        @if nodes.is_empty() {
            p { "No node has joined. " a href="/ui/servers" { "Add a node" } }
        } @else {
            @if nodes.len() > shown.len() || !part.is_empty() {
                form class="filter" action="/ui/clients" { input type="search" name="q" value=(part) aria-label="Part of the name"; " " button { "Find" } }
            }
            table {
                thead class="sorts" {
                    tr {
                        (order.heading("node", "Node"))
                        (order.heading("state", "State"))
                        th { "Instances" }
                        (order.amount("cpu", "CPU"))
                        (order.amount("memory", "Memory"))
                        (order.heading("datacenter", "Datacenter"))
                        (order.heading("pool", "Pool"))
                    }
                }
                tbody { @for node in shown { (row(state, node)) } }
            }
            @if found.is_empty() { p { "No node matches." } }
            (parts)
        }
    };
    layout::page(context, "Nodes", "/ui/clients", &content)
}

/// CPU and memory are ordered by the amount in use.
fn compare(state: &VisibleState, column: &str, one: &Node, other: &Node) -> Ordering {
    match column {
        "node" => one.name.cmp(&other.name),
        "state" => (one.status == NodeStatus::Ready, one.is_placeable()).cmp(&(other.status == NodeStatus::Ready, other.is_placeable())),
        "datacenter" => one.datacenter.cmp(&other.datacenter),
        "pool" => one.pool.cmp(&other.pool),
        "cpu" => used_cpu(state, one).cmp(&used_cpu(state, other)),
        "memory" => used_memory(state, one).cmp(&used_memory(state, other)),
        _ => Ordering::Equal,
    }
}

fn row(state: &VisibleState, node: &Node) -> Markup {
    let live = state.allocations_on_node(node.id).filter(|row| !row.is_terminal()).count();
    html! {
        tr id=(node.id) {
            td { a href={ "/ui/clients/" (node.id) } { (node.name) } }
            td { (status(node)) }
            td { (live) @if live == 1 { " instance" } @else { " instances" } }
            td { (cpu(state, node)) }
            td { (memory(state, node)) }
            td { (node.datacenter) }
            td { (node.pool) }
        }
    }
}

pub fn status(node: &Node) -> Markup {
    components::state(match node.status {
        NodeStatus::Ready if node.is_suspect => "suspect",
        NodeStatus::Ready if node.drain.is_some() => "draining",
        NodeStatus::Ready if !node.is_placeable() => "ineligible",
        status => status.name(),
    })
}

fn used_cpu(state: &VisibleState, node: &Node) -> u64 {
    state.usage_of(node).map_or(0, |usage| usage.requested.cpu.0)
}

fn used_memory(state: &VisibleState, node: &Node) -> u64 {
    state.usage_of(node).map_or(0, |usage| usage.requested.memory.0)
}

pub fn cpu(state: &VisibleState, node: &Node) -> Markup {
    components::share(used_cpu(state, node), node.resources.cpu.0.saturating_sub(node.resources.reserved_cpu.0), "MHz")
}

pub fn memory(state: &VisibleState, node: &Node) -> Markup {
    components::share(used_memory(state, node), node.resources.memory.0.saturating_sub(node.resources.reserved_memory.0), "MiB")
}
