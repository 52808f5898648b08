//! A picture of the cluster: where there is capacity, and where a job runs. Larger clusters get less detail.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};

use super::{job, nodes};
use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_api::VisibleState;
use pannier_auth::Capability;
use pannier_model::{JobKey, Node, NodeId, NodeStatus};

/// Up to this many nodes, each has its name and bars with its jobs.
const MAX_DETAILED: usize = 60;
/// Jobs that a bar shows. The others share one segment.
const MAX_SEGMENTS: usize = 12;
/// Cells per row. A cell is ten units wide.
const COLUMNS: usize = 60;
/// With more nodes than this, cells have no names and links, which would be most of the page.
const MAX_LINKED: usize = 500;
const MAX_SHOWN: usize = 10_000;

/// `name` is the job to mark, or empty.
pub fn render(context: &PageContext, name: &str) -> Markup {
    let state = &context.state;
    let selected = state.job_for(Capability::ListJobs, &job::key_of(name.trim())).map(|job| &job.key);
    let instances = selected.into_iter().flat_map(|key| state.allocations_of_job(key)).filter(|row| !row.is_terminal());
    let marked: BTreeSet<NodeId> = instances.map(|row| row.node_id).collect();
    let mut nodes: Vec<&Node> = state.nodes().map(|node| &**node).collect();
    nodes.sort_by_key(|node| &node.name);
    let mut places: BTreeMap<(&str, &str), Vec<&Node>> = BTreeMap::new();
    nodes.iter().take(MAX_SHOWN).for_each(|node| places.entry((&node.datacenter, &node.pool)).or_default().push(node));
    let (is_detailed, is_linked) = (nodes.len() <= MAX_DETAILED, nodes.len() <= MAX_LINKED);
    let content = html! {
        h1 { "Topology" }
        p class="aside" {
            @if nodes.is_empty() { "No node has joined. " }
            @else if is_detailed { "The bars show what jobs have reserved of each node. Click a job to mark it on all nodes. " }
            @else { "Each cell is a node. The more of its scarcest resource is reserved, the stronger its colour is. Red nodes do not answer. " }
            a href="/ui/clients" { "The nodes as a table" }
        }
        form class="filter" action="/ui/topology" { label { "Job " input type="search" name="job" value=(name); } button { "Mark" } }
        @if let Some(key) = selected { p { (components::job(key)) " has instances on " (marked.len()) " of " (nodes.len()) " nodes." } }
        @else if !name.is_empty() { p class="bad" { "There is no such job. Write NAME, or NAME@NAMESPACE." } }
        @for ((datacenter, pool), nodes) in &places {
            h2 { "Datacenter " (datacenter) ", pool " (pool) }
            @if is_detailed { div class="nodes" { @for node in nodes { (details(state, node, selected)) } } }
            @else {
                @let rows = nodes.len().div_ceil(COLUMNS);
                svg class="room" viewBox={ "0 0 " (COLUMNS * 10) " " (rows * 10) } role=(if is_linked { "group" } else { "img" }) aria-label={ "Nodes of " (datacenter) } {
                    @if is_linked { @for (at, node) in nodes.iter().enumerate() { (cell(state, node, at, &marked)) } }
                    @else { (cells(state, nodes, &marked)) }
                }
            }
        }
        @if nodes.len() > MAX_SHOWN { p { "and " (nodes.len() - MAX_SHOWN) " more" } }
    };
    layout::page(context, "Topology", "/ui/topology", &content)
}

fn details(state: &VisibleState, node: &Node, selected: Option<&JobKey>) -> Markup {
    let (mut cpu, mut memory) = (BTreeMap::new(), BTreeMap::new());
    for row in state.allocations_on_node(node.id).filter(|row| !row.is_terminal()) {
        *cpu.entry(&row.job.key).or_default() += row.requested.cpu.0;
        *memory.entry(&row.job.key).or_default() += row.requested.memory.0;
    }
    let (load, resources) = (state.load_of(node), &node.resources);
    html! {
        div id=(node.id) {
            a href={ "/ui/clients/" (node.id) } { (node.name) } " " (nodes::status(node))
            (bar(cpu, load.cpu, resources.cpu.0.saturating_sub(resources.reserved_cpu.0), "MHz", selected))
            (bar(memory, load.memory, resources.memory.0.saturating_sub(resources.reserved_memory.0), "MiB", selected))
        }
    }
}

/// One resource of a node, with a segment for each job: first the selected one, then the largest. `used` includes hidden jobs.
fn bar(jobs: BTreeMap<&JobKey, u64>, used: u64, total: u64, unit: &str, selected: Option<&JobKey>) -> Markup {
    let mut jobs: Vec<_> = jobs.into_iter().collect();
    jobs.sort_by_key(|(key, amount)| (Some(*key) != selected, std::cmp::Reverse(*amount)));
    let segments = jobs.into_iter().take(MAX_SEGMENTS).scan(0, |end, (key, amount)| {
        *end += amount;
        Some((key, *end - amount, amount))
    });
    html! {
        svg class="bar" viewBox={ "0 0 " (total.max(1)) " 1" } preserveAspectRatio="none" role="group" aria-label={ "Reserved " (unit) } {
            rect class="cell half" width=(used) height="1" {}
            @for (key, start, amount) in segments {
                a href={ "/ui/topology?job=" (components::encoded_segment(&format!("{}@{}", key.id, key.namespace))) } aria-label=(key.id) {
                    rect class=(if Some(key) == selected { "cell marked" } else { "cell" }) x=(start) width=(amount) height="1" {
                        title { (key.id) ": " (amount) " " (unit) }
                    }
                }
            }
        }
        span class="numbers" { (total.saturating_sub(used)) " of " (total) " " (unit) " free" }
    }
}

fn cell(state: &VisibleState, node: &Node, at: usize, marked: &BTreeSet<NodeId>) -> Markup {
    let percent = fullness(state, node);
    html! {
        a href={ "/ui/clients/" (node.id) } {
            rect x=(at % COLUMNS * 10) y=(at / COLUMNS * 10) width="9" height="9" class=(class(node, percent, marked)) {
                title { (node.name) ": " (node.status.name()) ", " (percent) " % in use" }
            }
        }
    }
}

/// All cells of a colour as one path. Relative moves compress much better than absolute ones.
fn cells(state: &VisibleState, nodes: &[&Node], marked: &BTreeSet<NodeId>) -> Markup {
    #[derive(Default)]
    struct Path {
        last: (i64, i64),
        text: String,
    }
    let mut paths: BTreeMap<&str, Path> = BTreeMap::new();
    for (at, node) in (0_i64..).zip(nodes) {
        let path = paths.entry(class(node, fullness(state, node), marked)).or_default();
        let (x, y) = (at % COLUMNS as i64 * 10, at / COLUMNS as i64 * 10);
        path.text.push_str(&format!("m{} {}h9v9h-9z", x - path.last.0, y - path.last.1));
        path.last = (x, y);
    }
    html! { @for (class, path) in &paths { path class=(class) d=(path.text) {} } }
}

/// The used share of the scarcest resource in percent.
fn fullness(state: &VisibleState, node: &Node) -> u64 {
    let (cpu, memory) = state.usage_of(node).map_or((0, 0), |usage| (usage.requested.cpu.0, usage.requested.memory.0));
    let resources = &node.resources;
    let part = |used: u64, total: u64, reserved: u64| (used * 100).checked_div(total.saturating_sub(reserved)).unwrap_or(100).min(100);
    part(cpu, resources.cpu.0, resources.reserved_cpu.0).max(part(memory, resources.memory.0, resources.reserved_memory.0))
}

fn class(node: &Node, percent: u64, marked: &BTreeSet<NodeId>) -> &'static str {
    match percent {
        _ if node.status == NodeStatus::Down => "cell down",
        _ if marked.contains(&node.id) => "cell marked",
        0..20 => "cell",
        20..50 => "cell low",
        50..80 => "cell half",
        _ => "cell full",
    }
}
