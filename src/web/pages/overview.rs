//! The start page: jobs with problems, failing backups, deployments that wait for promotion, and nodes that are down.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::{backups, job_actions, namespaces, problems};
use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_api::types::job::JobCondition;
use pannier_api::types::namespace::Namespace;
use pannier_api::types::status::ConditionStatus;
use pannier_auth::{Capability, Resource};
use pannier_model::{Deployment, Job, Node, NodeStatus};

/// More jobs with problems than this are only counted.
const MAX_SHOWN: usize = 20;

pub fn render(context: &PageContext) -> Markup {
    let state = &context.state;
    let jobs: Vec<(&Job, JobCondition)> = state.jobs().map(|job| (&**job, state.job_condition(job))).collect();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    jobs.iter().for_each(|(_, condition)| *counts.entry(condition.status.as_str()).or_default() += 1);
    let troubled: Vec<_> = jobs
        .iter()
        .filter(|(_, condition)| {
            !condition.problems.is_empty() && !matches!(condition.status, ConditionStatus::Starting | ConditionStatus::Waiting)
        })
        .collect();
    let waiting: Vec<&Deployment> = state.deployments().filter(|row| job_actions::is_ready(row)).map(|row| &**row).collect();
    let nodes: Vec<&Node> = state.nodes().filter(|node| node.status != NodeStatus::Ready).map(|node| &**node).collect();
    let failing_backups = backups::problems(context);
    let is_calm = troubled.is_empty() && failing_backups.is_empty() && waiting.is_empty() && nodes.is_empty();
    let content = html! {
        h1 { "Overview" }
        p class="counts" {
            @for (status, count) in &counts { a href={ "/ui/jobs?status=" (status) } { (count) " " (components::state(status)) } " " }
            @if state.allows(Capability::NodeRead, Resource::Any) {
                @let total = state.nodes().count();
                a href="/ui/clients" { (total) @if total == 1 { " node" } @else { " nodes" } }
            }
        }
        @if !state.allows(Capability::ReadJob, Resource::Cluster) { (own_part(context, &jobs)) }
        @else if jobs.is_empty() { (first_job(context)) }
        @if is_calm && !jobs.is_empty() { p { "No problems, and no deployment waits for promotion." } }
        @for (job, condition) in troubled.iter().take(MAX_SHOWN) {
            section { h2 { (components::job(&job.key)) " " (components::state(condition.status.as_str())) } (problems::render(condition)) }
        }
        @if troubled.len() > MAX_SHOWN { p { a href="/ui/jobs" { "and " (troubled.len() - MAX_SHOWN) " more jobs" } } }
        @if !failing_backups.is_empty() {
            section { h2 { "Backups with problems" } ul { @for line in &failing_backups { li { (line) } } } }
        }
        @for deployment in waiting {
            section {
                h2 { (components::job(&deployment.job.key)) " waits for promotion" }
                p { "The canaries of version " (deployment.job.version) " are healthy." }
                (job_actions::of_deployment(context, deployment))
            }
        }
        @if !nodes.is_empty() {
            section {
                h2 { "Nodes that do not answer" }
                ul { @for node in nodes { li { a href={ "/ui/clients/" (node.id) } { (node.name) } " " (components::state(node.status.name())) " since " (components::time(node.status_updated_at)) } } }
            }
        }
    };
    layout::page(context, "Overview", "/ui/", &content)
}

/// The namespaces and, if they are few, the jobs of a viewer who may not read all jobs.
fn own_part(context: &PageContext, jobs: &[(&Job, JobCondition)]) -> Markup {
    let names = context.state.objects::<Namespace>();
    html! {
        @if !names.is_empty() { p { "You have rights in: " @for name in names.keys() { (namespaces::link(context, name)) " " } } }
        @if !context.state.allows(Capability::ReadJob, Resource::Any) { p { "You may not read jobs. The menu has the pages that you may open." } }
        @else if jobs.is_empty() { p { "There are no jobs that you may see. " (run_button(context, "")) } }
        @else if jobs.len() <= MAX_SHOWN {
            ul { @for (job, condition) in jobs { li { (components::job(&job.key)) " " (components::state(condition.status.as_str())) } } }
        }
    }
}

/// `namespace` is the one that the viewer has chosen, or empty.
pub fn run_button(context: &PageContext, namespace: &str) -> Markup {
    let query = if namespace.is_empty() { String::new() } else { format!("?namespace={}", components::encoded_segment(namespace)) };
    html! { @if context.state.allows(Capability::RegisterJob, Resource::Any) { a class="button" href={ "/ui/jobs/run" (query) } { "Run a job" } } }
}

pub fn first_job(context: &PageContext) -> Markup {
    html! {
        p { "There are no jobs yet. " (run_button(context, "")) }
        p { "In a terminal:" }
        (components::command("pannier job init && pannier job run example.nomad.hcl"))
    }
}
