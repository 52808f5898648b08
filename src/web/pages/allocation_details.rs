//! Parts of an instance's page: its resources, its health checks, and the reasons for its placement.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Markup, html};
use serde::de::DeserializeOwned;

use crate::components;
use crate::page_context::PageContext;
use pannier_api::VisibleState;
use pannier_api::types::check::CheckResult;
use pannier_api::types::stats::AllocResourceUsage;
use pannier_model::{AllocClientStatus, Allocation};

/// A node that does not answer must not hold up the page.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// `None` if the instance does not run, or its node does not respond.
async fn ask_node<T: DeserializeOwned>(context: &PageContext, row: &Allocation, what: &str) -> Option<T> {
    if row.client_status != AllocClientStatus::Running {
        return None;
    }
    tokio::time::timeout(NODE_TIMEOUT, context.get(&format!("/v1/client/allocation/{}/{what}", row.id))).await.ok()?.ok()
}

/// The usage of CPU and memory, and the ports.
pub async fn resources(context: &PageContext, row: &Allocation) -> Markup {
    let usage = ask_node::<AllocResourceUsage>(context, row, "stats").await.map(|usage| usage.resource_usage);
    let cpu = usage.as_ref().map(|usage| usage.cpu_stats.total_ticks.round() as u64);
    let memory = usage.map(|usage| usage.memory_stats.usage.max(usage.memory_stats.rss).div_ceil(1 << 20));
    html! {
        table class="pairs" {
            tbody {
                @for (name, used, reserved, unit) in [("CPU", cpu, row.requested.cpu.0, "MHz"), ("Memory", memory, row.requested.memory.0, "MiB")] {
                    tr {
                        th scope="row" { (name) }
                        td { @if let Some(used) = used { (components::share(used, reserved, unit)) } @else { (reserved) " " (unit) " requested" } }
                    }
                }
                @for port in row.ports.iter() {
                    tr {
                        th scope="row" { "Port " (port.label) }
                        td class="id" {
                            @if port.host_ip.contains(':') { "[" (port.host_ip) "]" } @else { (port.host_ip) } ":" (port.value)
                            @if port.to != 0 && port.to != port.value { " → " (port.to) }
                        }
                    }
                }
            }
        }
    }
}

pub async fn checks(context: &PageContext, row: &Allocation) -> Markup {
    let checks: BTreeMap<String, CheckResult> = ask_node(context, row, "checks").await.unwrap_or_default();
    html! {
        @if !checks.is_empty() {
            section id="checks" {
                h2 { "Health checks" }
                table {
                    thead { tr { th { "Check" } th { "State" } th { "Output" } } }
                    tbody { @for check in checks.values() { tr { td { (check.check) } td { (components::state(check.health.as_str())) } td { (check.output) } } } }
                }
            }
        }
    }
}

/// The nodes that the scheduler excluded, and the scores of the best ones.
pub fn placement(state: &VisibleState, row: &Allocation) -> Markup {
    let metrics = &row.metrics;
    html! {
        details id="placement" {
            summary data-key="e" { "Why on this node" }
            ul {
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
                                    @if let Some(node) = state.node(score.node) { a href={ "/ui/clients/" (node.id) } { (node.name) } } @else { (score.node.short()) }
                                    @if score.node == row.node_id { span class="aside" { " chosen" } }
                                }
                                td { (format!("{:.3}", score.total)) }
                                td { (score.terms.iter().map(|(name, value)| format!("{name} {value:.3}")).collect::<Vec<_>>().join(", ")) }
                            }
                        }
                    }
                }
            }
            (components::command(&format!("pannier job explain {}", components::job_arguments(&row.job.key))))
        }
    }
}
