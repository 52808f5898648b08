//! The steps of a workflow: a section of the job's page, and a page with all of them.

use maud::{Html, html};

use super::job::key_of;
use super::step_graph;
use crate::order::Order;
use crate::page_context::PageContext;
use crate::pages::jobs::facts::Tab;
use crate::{components, layout};
use pannier_api::VisibleState;
use pannier_model::Job;
use pannier_util::clock::Timestamp;
use pannier_wire::types::job::JobCondition;
use pannier_wire::types::step_rows::{self, StepRow};

/// Number of steps in the table on the job's page.
const MAX_SHOWN: usize = 20;

/// Empty for a job without steps.
pub fn of_job(state: &VisibleState, job: &Job, condition: &JobCondition) -> Html {
    let steps = state.job_steps(job);
    let rows = step_rows::rows(&steps, Some(condition));
    if rows.is_empty() {
        return html! {};
    }
    let all = html! { @if rows.len() > MAX_SHOWN { a href=(address(job)) { "All " (rows.len()) " steps" } } };
    let card = html! { div class="card" id="steps" { (step_graph::render(&rows)) (table(&step_rows::excerpt(&rows, MAX_SHOWN))) } };
    components::section("Steps", &step_rows::counts(&rows), &all, &card)
}

pub fn render(context: &PageContext, name: &str, page: usize) -> Option<Html> {
    let job = context.state.job(&key_of(name))?;
    let steps = context.state.job_steps(job);
    let condition = context.state.job_condition(job);
    let rows = step_rows::rows(&steps, Some(&condition));
    let (shown, parts) = Order::new(&address(job), &[], "").part(&rows, page);
    let content = html! {
        (crate::pages::jobs::facts::header(context, job, &condition, Tab::Steps))
        @if rows.is_empty() { (components::empty("The job has no steps.", &html! { a href="/ui/docs/runs" { "How to write a workflow" } })) }
        @else {
            (components::section("All steps", &step_rows::counts(&rows), &html! {}, &html! { div class="card" { (table(&shown.iter().collect::<Vec<_>>())) } }))
            (parts)
        }
    };
    Some(layout::page(context, &job.key.id, "/ui/jobs", &content))
}

fn address(job: &Job) -> String {
    format!("{}/steps", components::job_address(&job.key))
}

fn table(rows: &[&StepRow<'_>]) -> Html {
    html! {
        table {
            thead { tr { th { "Step" } th { "State" } th { "Instances" } th { "Duration" } th { "Dependencies" } } }
            tbody {
                @for row in rows {
                    tr {
                        td class="wraps" { b { (row.step.group) } }
                        td { (step_graph::severity(row).label(row.state())) }
                        td { (row.instances()) }
                        td {
                            // The script keeps a time up to date, but not a duration.
                            @if row.is_working() && row.step.started_at != 0 { "started " (components::time(Timestamp(row.step.started_at))) }
                            @else { (row.duration(Timestamp::now())) }
                        }
                        td class="text quiet" { (row.dependencies()) }
                    }
                }
            }
        }
    }
}
