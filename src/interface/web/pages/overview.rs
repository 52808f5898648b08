//! The start page: what is wrong with its cause first, what waits for the viewer, and how much of the cluster is used.

use futures_util::future::join3;
use maud::{Html, html};

use super::{jobs, namespaces, nodes, overview_figures, problems};
use crate::charts::usage::{self, Usage};
use crate::charts::{Marker, Range};
use crate::components::{self, Severity};
use crate::layout;
use crate::page_context::PageContext;
use pannier_auth::{Capability, Resource};
use pannier_model::Deployment;
use pannier_wire::types::alert::Condition;
use pannier_wire::types::history::Metric;
use pannier_wire::types::namespace::Namespace;

/// Rows in the list of jobs.
const MAX_JOBS: usize = 12;
/// Deployments that wait for promotion, and nodes that charts mark as down.
const MAX_SHOWN: usize = 5;

pub async fn render(context: &PageContext) -> Html {
    let range = Range::of(context.parameter("range"));
    let measure = async {
        let is_allowed = context.state.allows(Capability::NodeRead, Resource::Any) && context.state.nodes().next().is_some();
        if is_allowed { Some(usage::fetch(context, &crate::pages::nodes::resources::over(range, String::new())).await) } else { None }
    };
    let (context, usage, of_jobs) = join3(context.with_conditions(), measure, jobs::fetch_usage(context)).await;
    let jobs = jobs::summary(&context, &of_jobs, MAX_JOBS);
    layout::page(&context, "Overview", "/ui/", &content(&context, &context.conditions, usage.as_ref(), range, &jobs))
}

fn content(context: &PageContext, conditions: &[Condition], usage: Option<&Usage>, range: Range, jobs: &Html) -> Html {
    let state = &context.state;
    let has_jobs = state.jobs().next().is_some();
    let waiting: Vec<&Deployment> =
        state.deployments().filter(|row| crate::pages::jobs::actions::is_ready(row)).map(|row| &**row).collect();
    html! {
        (components::title("Overview", &html! {}, &html! { @if has_jobs { (run_button(context, "")) } }))
        (problems::of_cluster(context, conditions))
        @for deployment in waiting.iter().take(MAX_SHOWN) { (promotion(context, deployment)) }
        @if waiting.len() > MAX_SHOWN { p { a href="/ui/jobs?status=deploying" { (waiting.len() - MAX_SHOWN) " more deployments wait for promotion" } } }
        @if conditions.is_empty() && waiting.is_empty() && has_jobs && context.lost_contact.is_none() {
            (components::lead(Severity::Good, "No problems", &html! { "Nothing fails, and no deployment waits for you." }, &html! {}, &html! {}))
        }
        @if !state.allows(Capability::ReadJob, Resource::Cluster) { (own_part(context, has_jobs)) }
        @else if !has_jobs { (first_job(context)) }
        (overview_figures::figures(context, conditions, usage.unwrap_or(&Usage::default())))
        @if let Some(usage) = usage { (charts(context, usage, range)) }
        (jobs)
        div class="split" { (overview_figures::recent_deployments(context)) (overview_figures::recent_backups(state)) }
    }
}

fn promotion(context: &PageContext, deployment: &Deployment) -> Html {
    let key = &deployment.job.key;
    let name = context.state.version_name(key, deployment.job.version).to_string();
    let note = html! { "The canaries of " a href=(components::job_address(key)) { (name) } " are healthy." };
    let actions = crate::pages::jobs::actions::of_deployment(context, deployment);
    components::lead(Severity::Busy, &format!("Job {} waits for promotion", key.id), &note, &actions, &html! {})
}

fn charts(context: &PageContext, usage: &Usage, range: Range) -> Html {
    let down = context.state.nodes().filter(|node| nodes::is_silent(node) && !node.is_suspect).take(MAX_SHOWN);
    let markers: Vec<Marker> =
        down.map(|node| Marker { at: node.status_updated_at, label: format!("{} down", node.name), is_failure: true }).collect();
    let third = if usage.has(Metric::Requests) { usage.requests(&markers) } else { usage.disk(&markers) };
    usage.section("Cluster", range, "/ui/", &[usage.cpu(&markers), usage.memory(&markers), third])
}

/// For a viewer who may not read all jobs.
fn own_part(context: &PageContext, has_jobs: bool) -> Html {
    let names = context.state.objects::<Namespace>();
    html! {
        @if !names.is_empty() { p { "You have rights in: " @for name in names.keys() { (namespaces::link(context, name)) " " } } }
        @if !context.state.allows(Capability::ReadJob, Resource::Any) {
            (components::empty("You may not read jobs.", &html! { p { "The menu has the pages that you may open." } }))
        } @else if !has_jobs { (components::empty("There are no jobs that you may see.", &run_button(context, ""))) }
    }
}

/// `namespace` is the one that the viewer has chosen, or empty.
pub fn run_button(context: &PageContext, namespace: &str) -> Html {
    let query = if namespace.is_empty() { String::new() } else { format!("?namespace={}", components::encoded_segment(namespace)) };
    html! { @if context.state.allows(Capability::RegisterJob, Resource::Any) { a class="button" href={ "/ui/jobs/run" (query) } { "Run a job" } } }
}

pub fn first_job(context: &PageContext) -> Html {
    let help = html! {
        p { "Run an example here, or in a terminal." }
        (run_button(context, ""))
        (components::command("pannier job init && pannier job run example.nomad.hcl"))
    };
    components::empty("There are no jobs yet.", &help)
}
