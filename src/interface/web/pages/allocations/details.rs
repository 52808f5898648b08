//! Parts of an instance's page: its usage, its health checks, and the reasons for its placement.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};

use crate::charts::{self, Marker, Series, Style, Unit};
use crate::components;
use crate::page_context::PageContext;
use pannier_api::VisibleState;
use pannier_model::{AllocClientStatus, Allocation, TaskGroup};
use pannier_wire::types::check::CheckResult;
use pannier_wire::types::history::{HistoryRequest, Metric};

/// CPU and memory of the last hour; nodes keep no more of single instances.
pub async fn usage(context: &PageContext, row: &Allocation, group: Option<&TaskGroup>) -> Html {
    let request = HistoryRequest {
        namespace: row.job.key.namespace.to_string(),
        allocation: row.id.to_string(),
        metrics: vec![Metric::Cpu, Metric::Memory],
        step: Duration::from_secs(30),
        ..HistoryRequest::default()
    };
    let usage = charts::usage::fetch(context, &request).await;
    let restarts = row.task_states.values().filter_map(|task| task.last_restart);
    let markers: Vec<Marker> = restarts.map(|at| Marker { at, label: "restart".to_owned(), is_failure: false }).collect();
    let (cpu, memory) = (row.requested.cpu.0, row.requested.memory.0);
    let is_in_force = context.state.job(&row.job.key).is_some_and(|job| context.state.oversubscribes_memory_for(job));
    let limit = group.filter(|_| is_in_force).map(|group| group.memory_max().0).filter(|limit| *limit > memory);
    let chart = |title, unit, metric, reserved: u64, limit: Option<u64>| {
        let mut chart = usage.chart(title, unit, &[("used", Style::Used, metric)], &markers);
        let used = chart.series[0].values.clone();
        let level =
            |label, style, amount: u64| Series { label, style, values: used.iter().map(|used| used.map(|_| amount as f64)).collect() };
        chart.series.push(level("reserved", Style::Reserved, reserved));
        chart.series.extend(limit.map(|limit| level("limit", Style::Limit, limit)));
        chart.render()
    };
    let charts = [
        chart("CPU", Unit::Megahertz, Metric::Cpu, cpu, None),
        chart("Memory", Unit::Bytes, Metric::Memory, memory << 20, limit.map(|limit| limit << 20)),
    ];
    components::section("Usage", &format!("of {cpu} MHz and of {memory} MiB, in UTC"), &html! {}, &usage.card(&charts))
}

pub async fn checks(context: &PageContext, row: &Allocation) -> Html {
    if row.client_status != AllocClientStatus::Running {
        return html! {};
    }
    let checks: BTreeMap<String, CheckResult> =
        context.get_soon(&format!("/v1/client/allocation/{}/checks", row.id)).await.unwrap_or_default();
    let rows = html! {
        @for check in checks.values() { tr { td class="wraps" { b { (check.check) } } td { (components::state(check.health.as_str())) } td class="text" { (check.output) } } }
    };
    let table = components::table(&html! { th { "Check" } th { "State" } th { "Output" } }, &rows);
    html! { @if !checks.is_empty() { (components::section("Health checks", "", &html! {}, &table)) } }
}

/// The nodes that the scheduler excluded, and the scores of the best ones.
pub fn placement(state: &VisibleState, row: &Allocation) -> Html {
    let metrics = &row.metrics;
    html! {
        section class="card" {
            details class="fold" id="placement" {
                summary data-key="e" { "Why on this node: " (rank(row)) }
                ul class="foot" {
                    li { "Nodes considered: " (metrics.nodes_evaluated) }
                    @for (constraint, nodes) in &metrics.constraint_filtered { li { "Excluded by " code { (constraint) } ": " (nodes) } }
                    @for (resource, nodes) in &metrics.dimension_exhausted { li { "Without enough " (resource) ": " (nodes) } }
                }
                @if !metrics.scores.is_empty() {
                    table {
                        thead { tr { th { "Node" } th { "Score" } th { "Parts of the score" } } }
                        tbody {
                            @for score in &metrics.scores {
                                tr {
                                    td {
                                        @if let Some(node) = state.node(score.node) { (components::node(node)) } @else { (score.node.short()) }
                                        @if score.node == row.node_id { " " span class="tag" { "chosen" } }
                                    }
                                    td { (format!("{:.3}", score.total)) }
                                    td class="text" { (score.terms.iter().map(|(name, value)| format!("{name} {value:.3}")).collect::<Vec<_>>().join(", ")) }
                                }
                            }
                        }
                    }
                }
                div class="foot" { (components::command(&format!("pannier job explain {}", components::job_arguments(&row.job.key)))) }
            }
        }
    }
}

/// The node's rank among those that the scheduler compared.
fn rank(row: &Allocation) -> String {
    let metrics = &row.metrics;
    match metrics.scores.iter().position(|score| score.node == row.node_id) {
        Some(0) if metrics.nodes_evaluated > 1 => format!("best of {} nodes", metrics.nodes_evaluated),
        Some(position) if position > 0 => format!("number {} of {} nodes", position + 1, metrics.nodes_evaluated),
        _ => "only suitable node".to_owned(),
    }
}
