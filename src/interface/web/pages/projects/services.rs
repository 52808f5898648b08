//! The containers of each service of a project, with their actions and charts.

use futures_util::future::join_all;
use maud::{Html, html};

use crate::action::{Action, field};
use crate::charts::usage::{self, Usage};
use crate::charts::{Marker, Range};
use crate::command_line::CommandLine;
use crate::components::{self, Severity, encoded_segment, job_arguments};
use crate::page_context::PageContext;
use crate::pages::jobs::{facts, version_history};
use crate::subject::Subject;
use crate::terminal;
use pannier_auth::{Capability, Resource};
use pannier_model::verdict::{Failure, Verdict};
use pannier_model::{AllocClientStatus, Allocation, Job, JobType, TaskGroup};
use pannier_util::shell::quoted;
use pannier_wire::types::history::{HistoryRequest, Metric};
use pannier_wire::types::job::JobCondition;
use pannier_wire::types::status::ProblemKind;

/// Each chart is a request to all nodes of the project.
const MAX_CHARTED: usize = 12;

/// Steps and scheduled services are left out. `address` is that of the page.
pub async fn render(context: &PageContext, jobs: &[&Job], range: Range, address: &str) -> Html {
    let requests = history_requests(jobs, range);
    let histories = join_all(requests.iter().map(|request| usage::fetch(context, request))).await;
    let mut remaining = histories.iter();
    html! {
        @if !histories.is_empty() { div class="row ranges" { div class="end" { (range.links(address)) } } }
        @for job in jobs {
            @let condition = context.state.job_condition(job);
            @let markers = version_history::markers(&version_history::of(&context.state, &job.key));
            @for group in long_running(job) {
                // The id keeps an open form when a release adds a card above it.
                div class="service" id={ "service " (job.key.id) " " (group.name) } {
                    (service(context, job, group, &condition, remaining.next(), &markers))
                }
            }
        }
    }
}

fn long_running(job: &Job) -> impl Iterator<Item = &TaskGroup> {
    job.groups.iter().filter(move |group| !group.run_once && !job.is_template())
}

fn history_requests(jobs: &[&Job], range: Range) -> Vec<HistoryRequest> {
    let services = jobs.iter().flat_map(|job| long_running(job).map(move |group| (job, group)));
    let requests = services.take(MAX_CHARTED).map(|(job, group)| HistoryRequest {
        namespace: job.key.namespace.to_string(),
        job: job.key.id.to_string(),
        group: group.name.to_string(),
        metrics: usage::OF_WORKLOADS.to_vec(),
        range: range.duration(),
        step: range.step(),
        ..HistoryRequest::default()
    });
    requests.collect()
}

fn service(
    context: &PageContext,
    job: &Job,
    group: &TaskGroup,
    condition: &JobCondition,
    usage: Option<&Usage>,
    markers: &[Marker],
) -> Html {
    let live = context.state.allocations_of_job(&job.key).filter(|row| row.group == group.name && !row.is_terminal());
    let mut rows: Vec<&Allocation> = live.map(|row| &**row).collect();
    rows.sort_by_key(|row| row.index);
    let running = rows.iter().find(|row| row.client_status == AllocClientStatus::Running && !row.is_stopped_in_place());
    let arguments = job_arguments(&job.key);
    let action = |name, label, effect: &str, command, inputs, capability| {
        let group = &*group.name;
        let subject = Subject::Job(job.key.clone());
        let hidden = [("namespace", &*job.key.namespace), ("job", &*job.key.id), ("group", group), ("tab", "project")];
        let needs = (capability, Resource::Job(&job.key));
        Action { name, target: group, label, effect: effect.to_owned(), command, subject, hidden: &hidden, inputs, needs }.render(context)
    };
    let count = field("Containers", &html! { input type="number" name="count" min="0" value=(group.count) required; });
    let actions = html! {
        @if context.state.allows(Capability::ReadLogs, Resource::Job(&job.key)) {
            a class="button" href={ (components::job_address(&job.key)) "/logs?task=" (encoded_segment(&group.name)) } { "Logs" }
        }
        @if let Some(row) = running {
            (terminal::action(context, row))
            @let command = CommandLine::new(format!("pannier job restart -group {} {arguments}", quoted(&group.name)));
            (action("restart-job", "Restart…", "Restarts the containers of this service, one at a time.", command, None, Capability::AllocLifecycle))
        }
        @if !job.stop && job.job_type != JobType::System {
            @let command = CommandLine::new(format!("pannier job scale {arguments} {}", quoted(&group.name))).required("", "count", "COUNT");
            (action("scale-job", "Scale…", "Changes the number of containers until the next `up`.", command, Some(count), Capability::ScaleJob))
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
