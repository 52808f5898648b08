//! The page of a job: its state, its deployment, its instances and where they were placed.

use std::cmp::Ordering;
use std::sync::Arc;

use maud::{Markup, html};

use super::{ingress, job_actions, problems, steps};
use crate::components::Severity;
use crate::order::Order;
use crate::page_context::PageContext;
use crate::restarts::Restart;
use crate::{Search, components, layout};
use pannier_api::VisibleState;
use pannier_model::actor::ActorKind;
use pannier_model::plan::PlacementMetrics;
use pannier_model::{Allocation, Deployment, EvalStatus, Job, JobKey, Text};

const MAX_LAUNCHES: usize = 20;

/// Parses `web@default`, or an id without a namespace.
pub fn key_of(name: &str) -> JobKey {
    let (id, namespace) = name.rsplit_once('@').unwrap_or((name, "default"));
    JobKey { id: id.into(), namespace: namespace.into() }
}

/// `search` has the order and the page of the table of instances.
pub fn render(context: &PageContext, name: &str, search: &Search) -> Option<Markup> {
    let state = &context.state;
    let job = state.job(&key_of(name))?;
    let condition = state.job_condition(job);
    let mut rows: Vec<&Arc<Allocation>> =
        state.allocations_of_job(&job.key).filter(|row| row.job.modify_index >= job.create_index).collect();
    // Instances that should run come first. Within each part, the newest come first.
    rows.sort_unstable_by_key(|row| {
        (row.is_server_terminal() || row.history.next.is_some(), std::cmp::Reverse(row.create_index), row.index)
    });
    let order = Order::new(&components::job_address(&job.key), &[], &search.sort);
    order.arrange(&mut rows, |column, one, other| compare(column, one, other));
    let content = html! {
        h1 { (job.key.id) " " (components::state(condition.status.as_str())) }
        p class="facts" {
            @if condition.wanted > 0 { (condition.running_without_canaries()) " of " (condition.wanted) " instances" (condition.and_canaries()) " are running. " }
            "Type " (job.job_type.name()) ", version " (job.version) ", priority " (job.priority) ", submitted " (components::time(job.submit_time))
        }
        (ingress::of_job(context, job))
        (rollback(state, job))
        @if let Some(restart) = context.restart_of(&job.key) { (progress_of(&restart)) }
        (job_actions::of_job(context, job, &condition))
        (problems::render(&condition))
        (unplaced(state, job))
        (steps::of_job(state, job, &condition))
        @if let Some(deployment) = state.latest_deployment(&job.key) { (render_deployment(context, job, deployment)) }
        h2 { "Instances" }
        @if rows.is_empty() { p { "There are no instances." } }
        @else { (instances(job, &rows, &order, search.page)) }
        (children(state, job))
        (evaluations(state, job))
    };
    Some(layout::page(context, &job.key.id, "/ui/jobs", &content))
}

fn compare(column: &str, one: &Allocation, other: &Allocation) -> Ordering {
    let state = |row: &Allocation| (Severity::of(components::instance_state(row)), components::instance_state(row));
    match column {
        "instance" => (&one.group, one.index).cmp(&(&other.group, other.index)),
        "state" => state(one).cmp(&state(other)),
        "node" => one.node_name.cmp(&other.node_name),
        "placed" => one.create_time.cmp(&other.create_time),
        _ => Ordering::Equal,
    }
}

fn instances(job: &Job, rows: &[&Arc<Allocation>], order: &Order<'_>, page: usize) -> Markup {
    let (shown, parts) = order.part(rows, page);
    html! {
        table {
            thead class="sorts" {
                tr {
                    (order.heading("instance", "Instance"))
                    th { "ID" }
                    (order.heading("state", "State"))
                    (order.heading("node", "Node"))
                    th { "Placement" }
                    (order.amount("placed", "Placed"))
                }
            }
            tbody {
                @for row in shown {
                    tr id=(row.id) class=[row.is_terminal().then_some("past")] {
                        td {
                            (row.group) "[" (row.index) "]"
                            @if row.is_canary() { span class="aside" { " canary" } }
                            @else if row.job.version != job.version { span class="aside" { " version " (row.job.version) } }
                        }
                        td { (components::allocation(row.id)) }
                        td { (components::instance(row)) }
                        td { a href={ "/ui/clients/" (row.node_id) } { (row.node_name) } }
                        td { (reason(row)) }
                        td { (components::time(row.create_time)) }
                    }
                }
            }
        }
        (parts)
    }
}

/// The node's rank among those that the scheduler compared.
fn reason(row: &Allocation) -> String {
    let metrics = &row.metrics;
    let position = metrics.scores.iter().position(|score| score.node == row.node_id);
    match position {
        Some(0) if metrics.nodes_evaluated > 1 => format!("best of {} nodes", metrics.nodes_evaluated),
        Some(position) if position > 0 => format!("number {} of {} nodes", position + 1, metrics.nodes_evaluated),
        _ => "only suitable node".to_owned(),
    }
}

/// Why instances of the job cannot be placed, and which changes would help.
fn unplaced(state: &VisibleState, job: &Job) -> Markup {
    let blocked = state.evaluations_of_job(&job.key).filter(|evaluation| evaluation.status == EvalStatus::Blocked);
    let evaluation = blocked.max_by_key(|evaluation| evaluation.create_index);
    let groups: Vec<(&Text, &Arc<PlacementMetrics>)> = evaluation.into_iter().flat_map(|evaluation| &evaluation.failed_groups).collect();
    html! {
        @for (group, metrics) in groups {
            section {
                h2 { "Group " (group) " cannot be placed" }
                @if let Some(quota) = &metrics.quota { p { "The " (quota.to_string()) "." } }
                @if !metrics.missing.is_empty() {
                    table {
                        thead { tr { th { "Nodes" } th { "Class" } th { "Reason" } } }
                        tbody {
                            @for missing in &metrics.missing {
                                tr { td data-unit=(if missing.nodes == 1 { "node" } else { "nodes" }) { (missing.nodes) } td { (missing.class) } td { (missing.what) } }
                            }
                        }
                    }
                }
                @if !metrics.changes.is_empty() { p { "Any of these changes would help:" } ul { @for change in &metrics.changes { li { (change) } } } }
            }
        }
    }
}

/// Which version the current one has replaced automatically, and why.
fn rollback(state: &VisibleState, job: &Job) -> Markup {
    let version = job.version.saturating_sub(1);
    let is_its = |row: &&Arc<Deployment>| row.job.version == version && row.job_create_index == job.create_index;
    html! {
        @if job.submitter.as_ref().is_some_and(|submitter| submitter.kind == ActorKind::AutoRevert) {
            p {
                "Version " (version) " was rolled back"
                @if let Some(failed) = state.deployments_of_job(&job.key).find(is_its) { ": " (failed.status_description) }
                "."
            }
        }
    }
}

/// The canaries' percentage of a group's requests while it applies: that of the deployment, or the one on which its blocks agree.
fn canary_weight(job: &Job, deployment: &Deployment, group: &str) -> Option<u8> {
    let is_current = deployment.status.is_active() && deployment.job == job.reference();
    deployment.groups.get(group).filter(|group| is_current && group.awaits_promotion())?.canary_weight.or_else(|| {
        let mut weights = job.group(group)?.ingresses().filter_map(|routed| Some(routed.ingress.canary.as_ref()?.weight));
        let first = weights.next()?;
        weights.all(|weight| weight == first).then_some(first)
    })
}

fn render_deployment(context: &PageContext, job: &Job, deployment: &Deployment) -> Markup {
    let is_troubled = deployment.groups.values().any(|group| group.unhealthy > 0);
    let status = match deployment.status {
        _ if job_actions::is_ready(deployment) => "waits for promotion",
        status if status.is_active() && is_troubled => "unhealthy",
        status => status.name(),
    };
    html! {
        section {
            h2 { "Deployment of version " (deployment.job.version) " " (components::state(status)) }
            p { (deployment.status_description) }
            @for name in deployment.groups.keys() {
                @if let Some(weight) = canary_weight(job, deployment, name) {
                    p { "The canaries of " (name) " get " (weight) "% of the requests." }
                }
            }
            table {
                thead { tr { th { "Group" } th { "Desired" } th { "Placed" } th { "Healthy" } th { "Unhealthy" } th { "Canaries" } } }
                tbody {
                    @for (name, group) in &deployment.groups {
                        tr {
                            td { (name) }
                            @for (count, unit) in [
                                (group.desired_total, "desired"),
                                (group.placed, "placed"),
                                (group.healthy, "healthy"),
                                (group.unhealthy, "unhealthy"),
                                (group.desired_canaries, if group.desired_canaries == 1 { "canary" } else { "canaries" }),
                            ] { td data-unit=(unit) { (count) } }
                        }
                    }
                }
            }
            (job_actions::of_deployment(context, deployment))
        }
    }
}

fn progress_of(restart: &Restart) -> Markup {
    html! {
        p role="status" {
            @match &restart.problem {
                Some(problem) => { (components::state("failed")) " The restart stopped after " (restart.done) " of " (restart.of) " instances: " (problem) }
                None => { (restart.done) " of " (restart.of) " instances have been restarted." }
            }
        }
    }
}

/// The jobs that a periodic or parameterized job has launched.
fn children(state: &VisibleState, job: &Job) -> Markup {
    let mut launched: Vec<_> = state.children(&job.key).collect();
    launched.sort_unstable_by_key(|child| std::cmp::Reverse(child.create_index));
    html! {
        @if !launched.is_empty() {
            h2 { "Launches" }
            table {
                thead { tr { th { "Job" } th { "State" } th { "Launched" } } }
                tbody {
                    @for child in launched.iter().take(MAX_LAUNCHES) {
                        tr { td { (components::job(&child.key)) } td { (components::state(state.job_condition(child).status.as_str())) } td { (components::time(child.submit_time)) } }
                    }
                }
            }
        }
    }
}

/// The job's evaluations, newest first.
fn evaluations(state: &VisibleState, job: &Job) -> Markup {
    let mut rows: Vec<_> = state.evaluations_of_job(&job.key).collect();
    rows.sort_unstable_by_key(|row| std::cmp::Reverse(row.create_index));
    html! {
        @if !rows.is_empty() {
            details id="evaluations" {
                summary data-key="e" { "Evaluations" }
                table {
                    thead { tr { th { "ID" } th { "Trigger" } th { "State" } th { "Not placed" } th { "Created" } } }
                    tbody {
                        @for row in rows.iter().take(MAX_LAUNCHES) {
                            tr {
                                td class="id" { (row.id.short()) }
                                td { (row.trigger.name()) }
                                td { (components::state(row.status.name())) " " (row.status_description) }
                                td { @for (group, metrics) in &row.failed_groups { (group) ": " (summary(metrics)) " " } }
                                td { (components::time(row.create_time)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn summary(metrics: &PlacementMetrics) -> String {
    let missing = metrics.missing.iter().map(|missing| format!("{} × {}", missing.nodes, missing.what));
    let missing: Vec<String> = missing.chain(metrics.quota.iter().map(ToString::to_string)).collect();
    if missing.is_empty() { "no node".to_owned() } else { missing.join(", ") }
}
