//! The list of jobs with their states and their usage.

pub(crate) mod actions;
pub(crate) mod batch;
mod batches;
pub(crate) mod deployment;
pub(crate) mod details;
pub(crate) mod difference;
pub(crate) mod facts;
pub(crate) mod fleet;
pub(crate) mod instances;
pub(crate) mod job;
mod job_text;
mod records;
pub(crate) mod run;
pub(crate) mod step_graph;
pub(crate) mod steps;
pub(crate) mod version_history;
pub(crate) mod versions;

use std::cell::OnceCell;
use std::cmp::Ordering;
use std::time::Duration;

use maud::{Html, html};

use super::{ingress, overview};
use crate::charts::Unit;
use crate::charts::usage::{self, Usage};
use crate::components::Severity;
use crate::order::Order;
use crate::order::has_part;
use crate::page_context::PageContext;
use crate::{Search, components, layout};
use pannier_api::VisibleState;
use pannier_model::{Job, JobStatus};
use pannier_wire::types::history::{GroupBy, HistoryRequest, Metric};
use pannier_wire::types::job::JobCondition;
use pannier_wire::types::namespace::Namespace;

/// With more jobs, lists show no usage: every update of the page would read the history of all of them.
const MAX_MEASURED: usize = 500;

/// The states that the filter offers.
const STATES: [&str; 10] =
    ["running", "deploying", "starting", "failed", "restarting", "unplaced", "unhealthy", "scheduled", "completed", "stopped"];

/// The condition is the costly part. It is only computed for rows that are shown, or that are filtered or sorted by it.
struct Row<'a> {
    job: &'a Job,
    condition: OnceCell<Box<JobCondition>>,
    severity: OnceCell<Severity>,
}

impl<'a> Row<'a> {
    fn new(job: &'a Job) -> Self {
        Self { job, condition: OnceCell::new(), severity: OnceCell::new() }
    }

    fn condition(&self, state: &VisibleState) -> &JobCondition {
        self.condition.get_or_init(|| Box::new(state.job_condition(self.job)))
    }
}

/// `search.q` is a part of the name, `search.status` a state as the page or the API has it. Both may be empty.
pub async fn render(context: &PageContext, search: &Search) -> Html {
    let has_routes = context.state.jobs().any(|job| job.is_routed());
    let (usage, context) = tokio::join!(fetch_usage(context), context.for_states(has_routes));
    let context = &context;
    let state = &context.state;
    let (part, status, namespace) = (search.q.as_str(), search.status.as_str(), search.namespace.as_str());
    let named = state.jobs().filter(|job| has_part(&job.key.id, part) || has_part(&job.name, part));
    let named = named.filter(|job| context.shows(&job.key.namespace));
    let has_status = |row: &Row<'_>| {
        [row.condition(state).status.as_str(), crate::pages::jobs::facts::word(state, row.job, row.condition(state))].contains(&status)
    };
    let mut rows: Vec<Row<'_>> = named.map(|job| Row::new(job)).filter(|row| status.is_empty() || has_status(row)).collect();
    let order = Order::new("/ui/jobs", &[("q", part), ("status", status), ("namespace", namespace)], &search.sort);
    arrange(context, &order, &mut rows);
    let (shown, parts) = order.part(&rows, search.page);
    let is_filtered = !part.is_empty() || !status.is_empty() || !namespace.is_empty();
    // Batches come first, because their runs can fill many pages of the list.
    let batches = html! { @if status.is_empty() { (batches::matching(context, part)) } };
    let list = if shown.is_empty() { components::empty("No job matches.", &html! {}) } else { table(context, &order, shown, &usage) };
    let content = html! {
        (components::title("Jobs", &html! {}, &html! { @if !rows.is_empty() || is_filtered { (overview::run_button(context, namespace)) } }))
        @if rows.is_empty() && !is_filtered { (batches) (overview::first_job(context)) }
        @else {
            (filter(context, part, status, namespace))
            @if components::is_empty(&batches) { (list) } @else { (batches) (components::section("Jobs and runs", "", &html! {}, &list)) }
        }
        (parts)
    };
    layout::page(context, "Jobs", "/ui/jobs", &content)
}

/// The section of the overview, with at most `limit` jobs. Empty if there is none.
pub fn summary(context: &PageContext, usage: &Usage, limit: usize) -> Html {
    let state = &context.state;
    // Parents say how their last run went, and a condition does so for images.
    let is_listed = |job: &Job| job.parent_id.is_none() && (job.status != JobStatus::Dead || !job.is_image_run());
    let mut rows: Vec<Row<'_>> =
        state.jobs().filter(|job| is_listed(job) && context.shows(&job.key.namespace)).map(|job| Row::new(job)).collect();
    arrange(context, &Order::new("", &[], "state"), &mut rows);
    let table = table(context, &Order::new("/ui/jobs", &[], ""), &rows[..rows.len().min(limit)], usage);
    let note = format!("{}, problems first", rows.len());
    html! { @if !rows.is_empty() { (components::section("Jobs", &note, &html! { a href="/ui/jobs" { "All jobs" } }, &table)) } }
}

/// The last hour of each job.
pub async fn fetch_usage(context: &PageContext) -> Usage {
    if context.state.jobs().nth(MAX_MEASURED).is_some() {
        return Usage::default();
    }
    let metrics = vec![Metric::Cpu, Metric::Memory, Metric::Requests];
    let request = HistoryRequest {
        namespace: "*".to_owned(),
        by: GroupBy::Job,
        metrics,
        step: Duration::from_secs(120),
        ..HistoryRequest::default()
    };
    usage::fetch(context, &request).await
}

fn table(context: &PageContext, order: &Order<'_>, rows: &[Row<'_>], usage: &Usage) -> Html {
    let state = &context.state;
    let all = &usage.history.series;
    let columns = [
        ("CPU, MHz", "wide", Metric::Cpu, Unit::Megahertz),
        ("Memory", "wide", Metric::Memory, Unit::Bytes),
        ("Requests/s", "extra", Metric::Requests, Unit::PerSecond),
    ];
    let columns: Vec<_> =
        columns.into_iter().filter(|(_, _, metric, _)| all.iter().any(|series| !series.values(*metric).is_empty())).collect();
    let has_routes = rows.iter().any(|row| state.job(&row.job.key).is_some_and(|job| job.is_routed()));
    html! {
        div class="card jobs" {
            table {
                thead {
                    tr {
                        (order.heading("job", "Job")) (order.heading("state", "State")) (order.amount("running", "Instances"))
                        th { "Image" } @if has_routes { th { "Address" } }
                        @for (name, class, ..) in &columns { th class={ "number " (class) } { (name) } }
                        (order.amount_with("number extra", "submitted", "Changed"))
                    }
                }
                tbody {
                    @for row in rows {
                        @let (job, condition) = (row.job, row.condition(state));
                        @let series = all.iter().find(|series| *series.job_id == *job.key.id && *series.namespace == *job.key.namespace);
                        tr id={ (job.key.id) "@" (job.key.namespace) } {
                            td class="wraps" { (components::job_name(&job.key)) }
                            td { (facts::served_status(context, job, condition).1) }
                            td { (crate::pages::jobs::facts::instances(state, job, condition)) }
                            td class="text brief" { (image(state, job)) }
                            @if has_routes { td class="text brief" { @if let Some(route) = ingress::of_job(state, job).first() { (ingress::address(route)) } } }
                            @for (_, class, metric, unit) in &columns { td class={ "number " (class) } { (usage::trend(series, *metric, *unit)) } }
                            td class="number extra quiet" { (components::time(job.submit_time)) }
                        }
                    }
                }
            }
            (usage.gaps())
        }
    }
}

/// Only for viewers who may read the job. The image is shown without its registry.
fn image(state: &VisibleState, job: &Job) -> Html {
    let program = state.job(&job.key).and_then(|job| crate::pages::jobs::facts::programs(job).first().copied());
    program.and_then(|program| program.rsplit('/').next()).map(crate::pages::jobs::facts::image).unwrap_or_default()
}

fn filter(context: &PageContext, part: &str, status: &str, namespace: &str) -> Html {
    let namespaces = context.state.objects::<Namespace>();
    html! {
        form class="filter" action="/ui/jobs" {
            input type="search" name="q" value=(part) placeholder="Part of the name" aria-label="Part of the name";
            @if namespaces.len() > 1 {
                select name="namespace" aria-label="Namespace" {
                    option value="" { "all namespaces" }
                    @for name in namespaces.keys() { option value=(name) selected[name == namespace] { (name) } }
                }
            }
            select name="status" aria-label="State" {
                option value="" { "all states" }
                @for word in STATES { option selected[word == status] { (word) } }
                @if !status.is_empty() && !STATES.contains(&status) { option selected { (status) } }
            }
            button { "Find" }
            @if !part.is_empty() || !status.is_empty() || !namespace.is_empty() { a href="/ui/jobs" { "all jobs" } }
        }
    }
}

fn arrange(context: &PageContext, order: &Order<'_>, rows: &mut [Row<'_>]) {
    order.arrange(rows, |column, one, other| compare(context, column, one, other));
}

/// States are ordered by severity.
fn compare(context: &PageContext, column: &str, one: &Row<'_>, other: &Row<'_>) -> Ordering {
    let state = &context.state;
    match column {
        "job" => one.job.key.id.cmp(&other.job.key.id),
        "state" => {
            let rank = |row: &Row<'_>| *row.severity.get_or_init(|| facts::served_status(context, row.job, row.condition(state)).0);
            rank(one).cmp(&rank(other)).then_with(|| one.condition(state).status.as_str().cmp(other.condition(state).status.as_str()))
        }
        "running" => one.condition(state).running.cmp(&other.condition(state).running),
        "type" => one.job.job_type.name().cmp(other.job.job_type.name()),
        "submitted" => one.job.submit_time.cmp(&other.job.submit_time),
        _ => Ordering::Equal,
    }
}
