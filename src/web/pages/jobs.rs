//! The list of jobs with their states.

use std::cmp::Ordering;

use maud::{Markup, html};

use super::overview;
use crate::components::Severity;
use crate::order::Order;
use crate::page_context::PageContext;
use crate::{Search, components, layout};
use pannier_api::job_condition;
use pannier_api::types::job::JobCondition;
use pannier_auth::Capability;
use pannier_model::Job;

type Row<'a> = (&'a Job, JobCondition);

/// `search.q` is a part of the name, `search.status` a state of [`JobCondition`]. Both may be empty.
pub fn render(context: &PageContext, search: &Search) -> Markup {
    let state = &context.state;
    let (part, status) = (search.q.as_str(), search.status.as_str());
    let named = state.jobs().filter(|job| job.key.id.contains(part) || job.name.contains(part));
    let rows = named.map(|job| (&**job, job_condition(state, job)));
    let mut rows: Vec<Row<'_>> = rows.filter(|(_, condition)| status.is_empty() || condition.status.as_str() == status).collect();
    let order = Order::new("/ui/jobs", &[("q", part), ("status", status)], &search.sort);
    order.arrange(&mut rows, compare);
    let (shown, parts) = order.part(&rows, search.page);
    let is_filtered = !part.is_empty() || !status.is_empty();
    let content = html! {
        h1 { "Jobs" }
        @if rows.is_empty() && !is_filtered { (overview::first_job()) }
        @else { (filter(context, part, status)) }
        @if !status.is_empty() { p { "Filter: " (components::state(status)) } }
        @if shown.is_empty() && is_filtered { p { "No job matches." } }
        @else if !shown.is_empty() {
            table {
                thead class="sorts" {
                    tr {
                        (order.heading("job", "Job"))
                        (order.heading("state", "State"))
                        (order.amount("running", "Running"))
                        (order.heading("type", "Type"))
                        (order.amount("submitted", "Submitted"))
                    }
                }
                tbody {
                    @for (job, condition) in shown {
                        tr id={ (job.key.id) "@" (job.key.namespace) } {
                            td { (components::job(&job.key)) }
                            td { (components::state(condition.status.as_str())) }
                            td { @if condition.wanted > 0 { (condition.counts()) } }
                            td { (job.job_type.name()) }
                            td { (components::time(job.submit_time)) }
                        }
                    }
                }
            }
        }
        (parts)
    };
    layout::page(context, "Jobs", "/ui/jobs", &content)
}

fn filter(context: &PageContext, part: &str, status: &str) -> Markup {
    html! {
        form class="filter" action="/ui/jobs" {
            @if context.may(Capability::SubmitJob) { a class="button" href="/ui/jobs/run" { "Run a job" } }
            input type="search" name="q" value=(part) aria-label="Part of the name";
            @if !status.is_empty() { input type="hidden" name="status" value=(status); }
            button { "Find" }
            @if !part.is_empty() || !status.is_empty() { a href="/ui/jobs" { "all jobs" } }
        }
    }
}

/// States are ordered by severity.
fn compare(column: &str, one: &Row<'_>, other: &Row<'_>) -> Ordering {
    match column {
        "job" => one.0.key.id.cmp(&other.0.key.id),
        "state" => {
            let rank = |row: &Row<'_>| (Severity::of(row.1.status.as_str()), row.1.status.to_string());
            rank(one).cmp(&rank(other))
        }
        "running" => one.1.running.cmp(&other.1.running),
        "type" => one.0.job_type.name().cmp(other.0.job_type.name()),
        "submitted" => one.0.submit_time.cmp(&other.0.submit_time),
        _ => Ordering::Equal,
    }
}
