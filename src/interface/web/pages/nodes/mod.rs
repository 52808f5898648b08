//! The list of nodes, with what is used and what is reserved.

pub(crate) mod details;
pub(crate) mod node;
pub(crate) mod resources;
pub(crate) mod topology;

use std::cmp::Ordering;

use maud::{Html, html};

use crate::charts::usage::{self, Usage};
use crate::order::Order;
use crate::order::has_part;
use crate::page_context::PageContext;
use crate::pages::nodes::resources::Amount;
use crate::{Search, components, layout};
use pannier_auth::{Capability, Resource};
use pannier_model::{Node, NodeId, NodeStatus};
use pannier_wire::types::history::GroupBy;

pub const ADDRESS: &str = "/ui/clients";

/// With more nodes than this, the page has a filter.
const MAX_UNFILTERED: usize = 10;

struct Row<'a> {
    node: &'a Node,
    amounts: [Amount; 3],
}

/// `search.q` is a part of the name.
pub async fn render(context: &PageContext, search: &Search) -> Html {
    list(context, search, &usage::fetch(context, &crate::pages::nodes::resources::present(GroupBy::Node, String::new())).await)
}

fn list(context: &PageContext, search: &Search, usage: &Usage) -> Html {
    let (state, history, part) = (&context.state, &usage.history, search.q.as_str());
    let total = state.nodes().count();
    let measured: Vec<Option<NodeId>> = history.series.iter().map(|series| series.node_id.parse().ok()).collect();
    let series_of = |node: &Node| history.series.get(measured.iter().position(|id| *id == Some(node.id))?);
    let mut found: Vec<&Node> = state.nodes().map(|node| &**node).filter(|node| has_part(&node.name, part)).collect();
    // Nodes with problems come first.
    found.sort_by_key(|node| (rank(node), &node.name));
    let mut rows: Vec<Row<'_>> = found
        .into_iter()
        .map(|node| Row { node, amounts: crate::pages::nodes::resources::amounts(state, node, series_of(node)) })
        .collect();
    let order = Order::new(ADDRESS, &[("q", part)], &search.sort);
    order.arrange(&mut rows, compare);
    let (shown, parts) = order.part(&rows, search.page);
    let add = html! { @if state.allows(Capability::OperatorRead, Resource::Any) { a class="button" href="/ui/servers" { "Add a node" } } };
    let content = html! {
        (components::title("Nodes", &html! {}, &add))
        @if total > MAX_UNFILTERED || !part.is_empty() {
            form class="filter" action=(ADDRESS) {
                input type="search" name="q" value=(part) placeholder="Part of the name" aria-label="Part of the name";
                button { "Find" }
            }
        }
        @if total == 0 { (components::empty("No node has joined.", &components::command("pannier token join create -role client"))) }
        @else if shown.is_empty() { (components::empty("No node matches.", &html! {})) }
        @else {
            div class="card" {
                table class="machines" {
                    thead {
                        tr {
                            (order.heading("node", "Node"))
                            (order.heading("state", "State"))
                            th class="wide number" { "Instances" }
                            (order.amount("cpu", "CPU"))
                            (order.amount("memory", "Memory"))
                            (order.amount("disk", "Disk"))
                            (order.heading("datacenter", "Datacenter"))
                            (order.heading("pool", "Pool"))
                        }
                    }
                    tbody { @for found in shown { (row(context, found)) } }
                }
                (usage.gaps())
            }
            p class="quiet" { "Used is measured on the whole machine. New instances are placed by what is reserved." }
        }
        (parts)
    };
    layout::page(context, "Nodes", ADDRESS, &content)
}

fn rank(node: &Node) -> (bool, bool) {
    (!is_silent(node), node.is_placeable())
}

/// Resources are ordered by the share in use, and then by the reserved one.
fn compare(column: &str, one: &Row<'_>, other: &Row<'_>) -> Ordering {
    let by_load = |at: usize| {
        let load = |row: &Row<'_>| (row.amounts[at].used_percent(), row.amounts[at].reserved_percent());
        load(one).cmp(&load(other))
    };
    match column {
        "node" => one.node.name.cmp(&other.node.name),
        "state" => rank(one.node).cmp(&rank(other.node)),
        "datacenter" => one.node.datacenter.cmp(&other.node.datacenter),
        "pool" => one.node.pool.cmp(&other.node.pool),
        "cpu" => by_load(0),
        "memory" => by_load(1),
        "disk" => by_load(2),
        _ => Ordering::Equal,
    }
}

fn row(context: &PageContext, Row { node, amounts }: &Row<'_>) -> Html {
    let state = &context.state;
    html! {
        tr id=(node.id) {
            td { (name(node)) small { (host(node)) } }
            td { (status(context, node)) }
            td class="wide number" { (state.load_of(node).instances) }
            @for amount in amounts { td data-label=(amount.name) { (amount.cell()) } }
            td class="quiet" { (node.datacenter) }
            td class="quiet" { (node.pool) }
        }
    }
}

/// The address without its port.
fn host(node: &Node) -> &str {
    node.http_address.rsplit_once(':').map_or("", |(host, _)| host)
}

pub fn name(node: &Node) -> Html {
    html! { a class="name" href={ (ADDRESS) "/" (node.id) } { (node.name) } }
}

/// Whether its heartbeats are missing.
pub fn is_silent(node: &Node) -> bool {
    node.is_suspect || matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected)
}

pub fn status(context: &PageContext, node: &Node) -> Html {
    components::state(match node.status {
        NodeStatus::Ready if context.lost_contact.is_some() => "unknown",
        NodeStatus::Ready if node.is_suspect => "suspect",
        NodeStatus::Ready if context.unfiltered.is_in_maintenance(node) => "maintenance",
        NodeStatus::Ready if node.drain.is_some() => "draining",
        NodeStatus::Ready if node.is_outdated() => "outdated",
        NodeStatus::Ready if !node.is_placeable() => "ineligible",
        status => status.name(),
    })
}
