//! What is wrong with a job or with the cluster: the cause, its effects, and commands that help.

use std::collections::BTreeSet;

use maud::{Html, html};

use super::alerts;
use super::jobs::details::is_volume_of;
use crate::components::{self, Severity};
use crate::page_context::PageContext;
use pannier_auth::{Capability, Resource};
use pannier_model::condition::ConditionKind;
use pannier_model::{Job, JobKey, JobType};
use pannier_util::clock::Timestamp;
use pannier_wire::types::alert::{AffectedJob, Condition};
use pannier_wire::types::job::JobCondition;
use pannier_wire::types::status::ProblemKind;

/// Number of lines of a failing task's error output that are shown.
const LINES: usize = 5;
/// Number of a job's problems for which that output is read.
const MAX_READ: usize = 2;
/// Number of problems that are shown. A workflow may have one for each step.
const MAX_SHOWN: usize = 20;
/// The first conditions of the cluster get a card each, and the others a row.
const MAX_CARDS: usize = 3;
/// Number of affected jobs in a card.
const MAX_AFFECTED: usize = 8;

/// The page of a job or project shows these with its instances, runs, deployments, releases or restarts.
const SHOWN_ELSEWHERE: [ConditionKind; 8] = [
    ConditionKind::OutOfMemory,
    ConditionKind::RestartLoop,
    ConditionKind::JobFailed,
    ConditionKind::RunFailed,
    ConditionKind::NoCapacity,
    ConditionKind::ChecksFailing,
    ConditionKind::RolledBack,
    ConditionKind::RestartHalted,
];

/// The problems of a job.
pub fn render(condition: &JobCondition) -> Html {
    html! {
        ul class="problems" {
            @for (number, problem) in condition.problems.iter().take(MAX_SHOWN).enumerate() {
                li class="remedy" {
                    p {
                        @if !problem.group.is_empty() { strong { (problem.group) } ": " }
                        @if problem.count > 1 { (problem.count) " instances " }
                        (problem.message)
                        // The message of a failure has the time.
                        @if problem.kind != ProblemKind::Failed {
                            @if let Some(next) = Timestamp::from_rfc3339(&problem.next_try) { ", next try " (components::future_time(next)) }
                        }
                        (instance_link(&problem.alloc_id))
                    }
                    @if number < MAX_READ && matches!(problem.kind, ProblemKind::Failed | ProblemKind::Restarting) {
                        (error_output(&problem.alloc_id, &problem.task))
                    }
                    div class="row" { @for command in &problem.commands { (components::command(command)) } }
                }
            }
            @if condition.problems.len() > MAX_SHOWN { li { (condition.problems.len() - MAX_SHOWN) " more" } }
        }
    }
}

fn instance_link(id: &str) -> Html {
    html! { @if !id.is_empty() { " · " a href={ "/ui/allocations/" (id) } { "events and output" } } }
}

/// The script fills this in. It stays hidden if there is no output.
fn error_output(id: &str, task: &str) -> Html {
    let address = format!("/ui/output/{id}?task={}&type=stderr&lines={LINES}", components::encoded_segment(task));
    html! { @if !task.is_empty() { pre class="output tail" tabindex="0" data-source=(address) data-quiet {} } }
}

/// The conditions of the cluster, causes first. What follows from a dead node is part of that node's card.
pub fn of_cluster(context: &PageContext, all: &[Condition]) -> Html {
    let dead: Vec<&Condition> = all.iter().filter(|condition| is(condition, ConditionKind::NodeDown)).take(MAX_CARDS).collect();
    let own = all.iter().filter(|condition| !dead.iter().any(|cause| follows(condition, cause, all)));
    let (mut cards, mut rest) = (Vec::new(), Vec::new());
    for condition in own {
        // Warnings must not push failures off the screen.
        let is_urgent = cards.is_empty() || severity(condition) == Severity::Bad || is(condition, ConditionKind::NodeDown);
        if is_urgent && cards.len() < MAX_CARDS { cards.push(condition) } else { rest.push(condition) }
    }
    let rows = html! {
        @for condition in rest.iter().take(MAX_SHOWN) {
            tr {
                td { (severity(condition).label(&condition.title)) }
                td class="text" { (condition.cause) }
                td class="number" { (open(context, condition)) }
            }
        }
    };
    let note = if rest.len() > MAX_SHOWN { format!("{MAX_SHOWN} of {}", rest.len()) } else { String::new() };
    html! {
        @for condition in cards { (card(context, condition, all)) }
        @if !rest.is_empty() {
            @let headings = html! { th { "Problem" } th { "Cause" } th class="number" { "Page" } };
            (components::section("More problems", &note, &html! {}, &components::table(&headings, &rows)))
        }
    }
}

/// The conditions of these jobs and of the volumes that they ask for, apart from those that have their own part of the page.
pub fn of_jobs(context: &PageContext, jobs: &[&Job]) -> Html {
    if context.conditions.is_empty() {
        return html! {};
    }
    let volumes: BTreeSet<String> =
        context.state.volumes().filter(|volume| is_volume_of(volume, jobs)).map(|volume| volume.id.to_string()).collect();
    let is_of_job = |condition: &Condition| {
        jobs.iter().any(|job| *condition.job_id == *job.key.id && *condition.namespace == *job.key.namespace)
            && !SHOWN_ELSEWHERE.into_iter().any(|kind| is(condition, kind))
    };
    let own = context.conditions.iter().filter(|condition| volumes.contains(&condition.volume_id) || is_of_job(condition));
    of_cluster(context, &own.cloned().collect::<Vec<_>>())
}

fn is(condition: &Condition, kind: ConditionKind) -> bool {
    condition.kind == kind.name()
}

fn is_about(condition: &Condition, job: &AffectedJob) -> bool {
    condition.job_id == job.id && condition.namespace == job.namespace
}

/// Whether the dead node of `cause` explains the condition.
fn follows(condition: &Condition, cause: &Condition, all: &[Condition]) -> bool {
    let is_same_machine = |other: &Condition| is(other, ConditionKind::ServerDown) && other.name == cause.name;
    is_same_machine(condition)
        || (is(condition, ConditionKind::QuorumAtRisk) && all.iter().any(is_same_machine))
        || (condition.minor && cause.jobs.iter().any(|job| is_about(condition, job)))
}

fn severity(condition: &Condition) -> Severity {
    if condition.critical && !condition.minor { Severity::Bad } else { Severity::Attention }
}

fn open(context: &PageContext, condition: &Condition) -> Html {
    let is_denied = !condition.node_id.is_empty() && !context.state.allows(Capability::NodeRead, Resource::Any);
    let kind = if is(condition, ConditionKind::ChannelFailing) { "the channel " } else { "" };
    let name = if condition.batch_id.is_empty() { &condition.name } else { &condition.batch_id };
    html! { @if !is_denied { a href=(alerts::link(condition)) { "Open " (kind) (name) } } }
}

fn card(context: &PageContext, condition: &Condition, all: &[Condition]) -> Html {
    let note = html! {
        @if condition.since > 0 { "Noticed " (components::time(Timestamp(condition.since))) ". " }
        @if !condition.jobs.is_empty() { "It affects " (components::count(condition.jobs.len(), "job")) "." }
    };
    let effects = if is(condition, ConditionKind::NodeDown) {
        effects(context, condition, all)
    } else {
        html! {}
    };
    let crashes =
        [ConditionKind::RestartLoop, ConditionKind::JobFailed, ConditionKind::RunFailed].into_iter().any(|kind| is(condition, kind));
    let content = html! {
        div class="cells two" {
            @if components::is_empty(&effects) {
                div class="remedy" {
                    h3 { "Cause" }
                    p { (condition.cause) (instance_link(&condition.alloc_id)) }
                    @if crashes { (error_output(&condition.alloc_id, &condition.task)) }
                }
            } @else {
                div { h3 { "What it affects" } ul class="effects" { (effects) } }
            }
            div class="remedy" {
                h3 { "What you can do" }
                @if !components::is_empty(&effects) { p class="sentence" { (condition.cause) "." } }
                @for command in &condition.commands { (components::command(command)) }
                @if !components::is_empty(&effects) { (volumes_of(context, condition)) }
            }
        }
    };
    components::lead(severity(condition), &condition.title, &note, &open(context, condition), &content)
}

/// The way out for the data on a node that is down.
fn volumes_of(context: &PageContext, cause: &Condition) -> Html {
    let node = cause.node_id.parse().ok().filter(|_| cause.since > 0);
    let mut volumes = node.into_iter().flat_map(|id| context.state.volumes_of_node(id));
    html! {
        @if let Some(first) = volumes.next() {
            @let volume = context.state.describe_volume(first);
            p {
                b { "If it is lost," } " so is the volume " a href={ (super::volumes::ADDRESS) "/" (first.id) } { (first.name) }
                @if volumes.next().is_some() { ", among others" }
                @if volume.fallback.is_empty() && first.site.is_some() { ". Replace the node: " code { "pannier site replace " (volume.site) } }
                @else if volume.fallback.is_empty() { ". " a href="/ui/docs/backup" { "Restore a backup" } " on a node that works." }
                @else { ". Then " (volume.fallback) "." }
            }
            div class="row" { (super::volume_actions::render(context, &volume)) }
        }
    }
}

/// The jobs and the servers that a dead node affects, with their present states. Jobs with problems come first.
fn effects(context: &PageContext, cause: &Condition, all: &[Condition]) -> Html {
    let state = &context.state;
    let is_down = cause.since > 0;
    let (mut troubled, mut well) = (Vec::new(), Vec::new());
    for affected in &cause.jobs {
        let key = JobKey::new(affected.namespace.as_str(), affected.id.as_str());
        let Some(job) = state.job_for(Capability::ListJobs, &key) else { continue };
        // Such a job has an instance for each node, so its state on the others says nothing about this one.
        if matches!(job.job_type, JobType::System | JobType::SysBatch) {
            troubled.push(html! {
                li {
                    span { (components::job_name(&key)) }
                    (Severity::Attention.label("unknown"))
                    p class="sentence" { "It may still run on this node. No other node takes over its work there." }
                }
            });
            continue;
        }
        let condition = state.job_condition(job);
        let problem = condition.problems.first();
        let row = html! {
            li {
                span { (components::job_name(&key)) }
                (crate::pages::jobs::facts::status(state, job, &condition))
                @if let Some(problem) = problem { p class="sentence" { (problem.message) } }
                @else { span class="quiet" { @if is_down { "Has no instances on this node" } @else { "Has instances on this node" } } }
            }
        };
        let rows: &mut Vec<Html> = if problem.is_some() { &mut troubled } else { &mut well };
        rows.push(row);
    }
    let count = troubled.len() + well.len();
    html! {
        @for row in troubled.iter().chain(&well).take(MAX_AFFECTED) { (row) }
        @if count > MAX_AFFECTED { li class="quiet" { (count - MAX_AFFECTED) " more jobs" } }
        @if all.iter().any(|other| is(other, ConditionKind::ServerDown) && other.name == cause.name) {
            li {
                a class="name" href="/ui/servers" { "Servers" }
                (Severity::Attention.label("one is down"))
                p { (all.iter().find(|other| is(other, ConditionKind::QuorumAtRisk)).map_or("The cluster tolerates it", |quorum| &quorum.cause)) }
            }
        }
    }
}
