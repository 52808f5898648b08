//! The page of a Compose project: each service with its charts and actions, then its variables, hosts, releases and volumes.

use futures_util::future::join_all;
use maud::{Markup, html};

use super::facts::{self, Tab};
use super::{details, job, version_history};
use crate::action::{Action, field};
use crate::charts::usage::{self, Usage};
use crate::charts::{Marker, Range};
use crate::components::{self, Severity, encoded_segment, job_arguments};
use crate::page_context::PageContext;
use crate::pages::{ingress, project_variables};
use crate::{Search, layout, terminal};
use pannier_auth::{Capability, Resource};
use pannier_compose::Project;
use pannier_model::verdict::{Failure, Verdict};
use pannier_model::{AllocClientStatus, Allocation, Job, TaskGroup};
use pannier_util::shell::quoted;
use pannier_wire::types::history::{HistoryRequest, Metric};
use pannier_wire::types::job::JobCondition;
use pannier_wire::types::status::ProblemKind;

/// Each chart is a request to all nodes of the project.
const MAX_CHARTED: usize = 12;

pub fn is_project(job: &Job) -> bool {
    job.meta.contains_key(Project::META_KEY)
}

pub async fn render(context: &PageContext, name: &str, search: &Search) -> Option<Markup> {
    let state = &context.state;
    let job = state.job(&job::key_of(name)).filter(|job| is_project(job))?;
    let (project, range) = (job.meta.get(Project::META_KEY)?, Range::of(&search.range));
    let (steps, services): (Vec<&TaskGroup>, Vec<_>) = job.groups.iter().partition(|group| group.run_once);
    let request = |group: &&TaskGroup| HistoryRequest {
        namespace: job.key.namespace.to_string(),
        job: job.key.id.to_string(),
        group: group.name.to_string(),
        metrics: usage::OF_WORKLOADS.to_vec(),
        range: range.duration(),
        step: range.step(),
        ..HistoryRequest::default()
    };
    let requests: Vec<HistoryRequest> = services.iter().take(MAX_CHARTED).map(request).collect();
    let histories = join_all(requests.iter().map(|request| usage::fetch(context, request)));
    let (histories, variables) = tokio::join!(histories, project_variables::section(context, &job.key.namespace, project));
    let (versions, condition) = (version_history::of(state, &job.key), state.job_condition(job));
    let (markers, address) = (version_history::markers(&versions), components::job_address(&job.key));
    let is_beside = |other: &Job| other.one_off_of() == Some(project) || other.meta.get(Project::META_KEY) == Some(project);
    let others = state.jobs().filter(|other| other.key.namespace == job.key.namespace && other.key != job.key && other.parent_id.is_none());
    let other_rows = html! {
        @for step in &steps {
            tr { td { a class="name" href={ (address) "/steps" } { (step.name) } } td { "runs once for each release" } }
        }
        @for other in others.filter(|other| is_beside(other) && !other.stop) {
            tr { td class="wraps" { (components::job_name(&other.key)) } td { (facts::status(state, other, &state.job_condition(other))) } }
        }
    };
    let content = html! {
        (facts::header(context, job, &condition, Tab::Services))
        (job::trouble(&condition))
        (crate::restarts::render(context, &job.key))
        div class="row ranges" { div class="end" { (range.links(&format!("{address}/project"))) } }
        @for (index, group) in services.iter().enumerate() { (service(context, job, group, &condition, histories.get(index), &markers)) }
        @if !other_rows.0.is_empty() {
            (components::section("Tasks", "", &html! {}, &components::table(&html! { th { "Service" } th { "State" } }, &other_rows)))
        }
        div class="split" { (variables) (ingress::hosts(context, job)) }
        div class="split" { (version_history::section(job, &versions)) div class="stack" { (details::volumes(state, job)) } }
    };
    Some(layout::page(context, &job.key.id, "/ui/jobs", &content))
}

fn service(
    context: &PageContext,
    job: &Job,
    group: &TaskGroup,
    condition: &JobCondition,
    usage: Option<&Usage>,
    markers: &[Marker],
) -> Markup {
    let live = context.state.allocations_of_job(&job.key).filter(|row| row.group == group.name && !row.is_terminal());
    let mut rows: Vec<&Allocation> = live.map(|row| &**row).collect();
    rows.sort_by_key(|row| row.index);
    let running = rows.iter().find(|row| row.client_status == AllocClientStatus::Running && !row.is_stopped_in_place());
    let (arguments, chosen) = (job_arguments(&job.key), format!("group:{}", group.name));
    let action = |name, label, effect: &str, command, group: &str, inputs, capability| {
        let hidden = [("namespace", &*job.key.namespace), ("job", &*job.key.id), ("group", group), ("tab", "project")];
        let needs = (capability, Resource::Job(&job.key));
        Action { name, target: group, label, effect: effect.to_owned(), command, hidden: &hidden, inputs, needs }.render(context)
    };
    let count = field("Containers", &html! { input type="number" name="count" min="0" value=(group.count) required; });
    let actions = html! {
        @if context.state.allows(Capability::ReadLogs, Resource::Job(&job.key)) {
            a class="button" href={ (components::job_address(&job.key)) "/logs?task=" (encoded_segment(&group.name)) } { "Logs" }
        }
        @if let Some(row) = running {
            (terminal::action(context, row))
            @let command = format!("pannier job restart -group {} {arguments}", quoted(&group.name));
            (action("restart-job", "Restart…", "Restarts the containers of this service, one at a time.", command, &chosen, None, Capability::AllocLifecycle))
        }
        @if !job.stop {
            @let command = format!("pannier job scale {arguments} {} COUNT", quoted(&group.name));
            (action("scale-job", "Scale…", "Changes the number of containers until the next `up`.", command, &group.name, Some(count), Capability::ScaleJob))
        }
    };
    let is_unreachable = |row: &Allocation| context.state.verdict(row) == Verdict::Failed(Failure::NodeUnreachable);
    let unplaced = condition.problems.iter().find(|problem| problem.kind == ProblemKind::Unplaced && *problem.group == *group.name);
    let containers = html! {
        p class="pad" {
            @if rows.is_empty() { (if group.count == 0 || job.stop { Severity::Over } else { Severity::Bad }.label("no container")) }
            @for row in &rows {
                span class="container" {
                    (components::allocation(row.id)) " "
                    @if is_unreachable(row) { (Severity::Bad.label("node down or unreachable")) } @else { (components::instance(&context.state, row)) }
                    span class="quiet" { " on " (row.node_name) }
                } " "
            }
        }
        @if let Some(problem) = unplaced { p class="foot" { (Severity::Bad.label("Waiting for a node.")) " " (problem.message) } }
    };
    let charts = usage.map(|usage| {
        let requests = usage.has(Metric::Requests).then(|| usage.requests(markers));
        usage.card(&[usage.cpu(markers), usage.memory(markers)].into_iter().chain(requests).collect::<Vec<_>>())
    });
    let image = group.tasks.first().map(facts::program).unwrap_or_default();
    let image = image.split('@').next().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
    components::section(
        &group.name,
        image,
        &actions,
        &html! { div class="stack" { div class="card" { (containers) } (charts.unwrap_or_default()) } },
    )
}
