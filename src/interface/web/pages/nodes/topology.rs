//! A picture of the cluster: where there is capacity, and where a job runs. Larger clusters get less detail.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};

use crate::page_context::PageContext;
use crate::pages::jobs::job;
use crate::pages::nodes;
use crate::pages::nodes::resources::Amount;
use crate::{components, layout};
use pannier_api::VisibleState;
use pannier_auth::Capability;
use pannier_model::{JobKey, Node, NodeId, NodeStatus};

/// Up to this many nodes, each has a card with its jobs.
const MAX_DETAILED: usize = 60;
/// Rows of jobs in all cards together, and in one. The smaller jobs of a node share one row.
const MAX_ROWS: usize = 240;
const MAX_JOBS: usize = 10;
/// Cells per row. A cell is ten units wide.
const COLUMNS: usize = 60;
/// With more nodes than this, cells have no names and links, which would be most of the page.
const MAX_LINKED: usize = 500;
const MAX_SHOWN: usize = 10_000;

/// `name` is the job to mark, or empty.
pub fn render(context: &PageContext, name: &str) -> Html {
    let state = &context.state;
    let selected = state.job_for(Capability::ListJobs, &job::key_of(name.trim())).map(|job| &job.key);
    let instances = selected.into_iter().flat_map(|key| state.allocations_of_job(key)).filter(|row| !row.is_terminal());
    let marked: BTreeSet<NodeId> = instances.map(|row| row.node_id).collect();
    let mut nodes: Vec<&Node> = state.nodes().map(|node| &**node).collect();
    nodes.sort_by_key(|node| &node.name);
    let mut places: BTreeMap<(&str, &str), Vec<&Node>> = BTreeMap::new();
    nodes.iter().take(MAX_SHOWN).for_each(|node| places.entry((&node.datacenter, &node.pool)).or_default().push(node));
    let (is_detailed, is_linked) = (nodes.len() <= MAX_DETAILED, nodes.len() <= MAX_LINKED);
    let max_jobs = (MAX_ROWS / nodes.len().max(1)).min(MAX_JOBS);
    let content = html! {
        (components::title("Topology", &html! {}, &html! { a class="button" href=(nodes::ADDRESS) { "Show as a table" } }))
        p class="quiet" {
            @if is_detailed { "What each job has reserved on each node. Click a job to mark it on all nodes." }
            @else { "Each cell is a node. Its colour shows how much of its scarcest resource is reserved." }
        }
        form class="filter" action="/ui/topology" {
            input type="search" name="job" value=(name) placeholder="Job" aria-label="Job";
            button { "Mark" }
            @if let Some(key) = selected { p { (components::job(key)) " has instances on " (marked.len()) " of " (nodes.len()) " nodes." } }
            @else if !name.is_empty() { p class="bad" { "There is no such job. Write NAME, or NAME@NAMESPACE." } }
        }
        @if nodes.is_empty() { (components::empty("No node has joined.", &html! {})) }
        @for ((datacenter, pool), nodes) in &places {
            @let picture = html! {
                @if is_detailed { div class="nodes" { @for node in nodes { (card(context, node, selected, max_jobs)) } } }
                @else {
                    @let rows = nodes.len().div_ceil(COLUMNS);
                    div class="card" {
                        svg class="room pad" viewBox={ "0 0 " (COLUMNS * 10) " " (rows * 10) } role=(if is_linked { "group" } else { "img" }) aria-label={ "Nodes of " (datacenter) } {
                            @if is_linked { @for (at, node) in nodes.iter().enumerate() { (cell(state, node, at, &marked)) } }
                            @else { (cells(state, nodes, &marked)) }
                        }
                        (legend(selected))
                    }
                }
            };
            (components::section(&format!("Datacenter {datacenter}, pool {pool}"), &components::count(nodes.len(), "node"), &html! {}, &picture))
        }
        @if nodes.len() > MAX_SHOWN { p { "and " (nodes.len() - MAX_SHOWN) " more" } }
    };
    layout::page(context, "Topology", "/ui/topology", &content)
}

/// What instances on a node have reserved.
#[derive(Clone, Copy, Default)]
struct Share {
    instances: usize,
    /// MHz, and bytes of memory.
    amounts: [u64; 2],
}

/// A row for each job: first the selected one, then the largest. The bar of each row begins where the one above ends.
fn card(context: &PageContext, node: &Node, selected: Option<&JobKey>, max_jobs: usize) -> Html {
    let state = &context.state;
    let mut by_job: BTreeMap<&JobKey, Share> = BTreeMap::new();
    for row in state.allocations_on_node(node.id).filter(|row| !row.is_terminal()) {
        let share = by_job.entry(&row.job.key).or_default();
        share.instances += 1;
        share.amounts = [share.amounts[0] + row.requested.cpu.0, share.amounts[1] + (row.requested.memory.0 << 20)];
    }
    let mut jobs: Vec<_> = by_job.into_iter().collect();
    jobs.sort_by_key(|(key, share)| (Some(*key) != selected, std::cmp::Reverse(share.amounts[1])));
    let [cpu, memory, _] = crate::pages::nodes::resources::amounts(state, node, None);
    let resources = [cpu, memory];
    let bars = |class: &str, before: &Share, amounts: [u64; 2]| {
        html! { @for (at, resource) in resources.iter().enumerate() { (bar(resource, class, before.amounts[at], amounts[at])) } }
    };
    let mut rows = Vec::new();
    let mut shown = Share::default();
    for (key, share) in jobs.into_iter().take(max_jobs) {
        let (is_marked, name) = (Some(key) == selected, format!("{}@{}", key.id, key.namespace));
        let row = html! {
            tr aria-current=[is_marked.then_some("true")] {
                td {
                    a class="name" href={ "/ui/topology?job=" (components::encoded_segment(&name)) } title=(name) { (key.id) }
                    @if share.instances > 1 { span class="quiet" { " × " (share.instances) } }
                }
                (bars(if is_marked { "cell marked" } else { "cell full" }, &shown, share.amounts))
            }
        };
        rows.push(row);
        shown.instances += share.instances;
        shown.amounts = [0, 1].map(|at| shown.amounts[at] + share.amounts[at]);
    }
    // This includes the instances that the viewer may not see.
    let rest = state.load_of(node).instances.saturating_sub(shown.instances);
    html! {
        div class="card" id=(node.id) {
            header class="row" { (nodes::name(node)) span class="end" { (nodes::status(context, node)) } }
            table {
                thead { tr { th { "Job" } @for resource in &resources { th { (resource.name) } } } }
                tbody {
                    @for row in &rows { (row) }
                    @if rest > 0 {
                        tr { td { (rest) " more" } (bars("cell half", &shown, [0, 1].map(|at| resources[at].reserved.saturating_sub(shown.amounts[at])))) }
                    }
                    tr {
                        td class="quiet" { @if node.is_placeable() { "free" } @else { "not offered" } }
                        @for resource in &resources {
                            td { b class="numbers" { (resource.text(resource.offered.saturating_sub(resource.reserved))) } small { "of " (resource.text(resource.offered)) } }
                        }
                    }
                }
            }
        }
    }
}

fn bar(resource: &Amount, class: &str, start: u64, amount: u64) -> Html {
    let x = components::percent(start, resource.offered).min(98);
    html! {
        td {
            (resource.text(amount))
            svg class="meter" width="100%" height="6" aria-hidden="true" {
                rect class="cell" width="100%" height="6" {}
                rect class=(class) x={ (x) "%" } width={ (components::percent(amount, resource.offered).clamp(2, 100 - x)) "%" } height="6" {}
            }
        }
    }
}

fn legend(selected: Option<&JobKey>) -> Html {
    let shades = [("", "below 20 %"), ("low", "20 %"), ("half", "50 %"), ("full", "80 % and more"), ("down", "down")];
    html! {
        div class="foot row" {
            @for (class, label) in shades.into_iter().chain(selected.map(|key| ("chosen", &*key.id))) {
                svg width="10" height="10" aria-hidden="true" { rect class={ "cell " (class) } width="10" height="10" {} }
                small { (label) }
            }
        }
    }
}

fn cell(state: &VisibleState, node: &Node, at: usize, marked: &BTreeSet<NodeId>) -> Html {
    let percent = fullness(state, node);
    html! {
        a href={ "/ui/clients/" (node.id) } {
            rect x=(at % COLUMNS * 10) y=(at / COLUMNS * 10) width="9" height="9" class=(class(node, percent, marked)) {
                title { (node.name) ": " (node.status.name()) ", " (percent) " % reserved" }
            }
        }
    }
}

/// All cells of a colour as one path. Relative moves compress much better than absolute ones.
fn cells(state: &VisibleState, nodes: &[&Node], marked: &BTreeSet<NodeId>) -> Html {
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

/// The reserved share of the scarcest resource in percent.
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
