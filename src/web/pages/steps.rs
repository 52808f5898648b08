//! The steps of a workflow: a section of the job's page, and a page with all of them.

use maud::{Markup, html};

use super::job::key_of;
use super::step_graph;
use crate::order::Order;
use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_api::VisibleState;
use pannier_api::types::job::JobCondition;
use pannier_api::types::step_rows::{self, StepRow};
use pannier_model::Job;
use pannier_util::clock::Timestamp;

/// Number of steps in the table on the job's page.
const MAX_SHOWN: usize = 20;

/// Empty for a job without steps.
pub fn of_job(state: &VisibleState, job: &Job, condition: &JobCondition) -> Markup {
    let steps = state.job_steps(job);
    let rows = step_rows::rows(&steps, Some(condition));
    html! {
        @if !rows.is_empty() {
            section id="steps" {
                h2 { "Steps" }
                p class="facts" { (step_rows::counts(&rows)) }
                (step_graph::render(&rows))
                (table(&step_rows::excerpt(&rows, MAX_SHOWN)))
                @if rows.len() > MAX_SHOWN { p { a href=(address(job)) { "All " (rows.len()) " steps" } } }
            }
        }
    }
}

pub fn render(context: &PageContext, name: &str, page: usize) -> Option<Markup> {
    let job = context.state.job(&key_of(name))?;
    let steps = context.state.job_steps(job);
    let rows = step_rows::rows(&steps, Some(&context.state.job_condition(job)));
    let (shown, parts) = Order::new(&address(job), &[], "").part(&rows, page);
    let content = html! {
        h1 { "Steps of " (components::job(&job.key)) }
        @if rows.is_empty() { p { "The job has no steps." } }
        @else {
            p class="facts" { (step_rows::counts(&rows)) }
            (table(&shown.iter().collect::<Vec<_>>()))
            (parts)
        }
    };
    Some(layout::page(context, &job.key.id, "/ui/jobs", &content))
}

fn address(job: &Job) -> String {
    format!("{}/steps", components::job_address(&job.key))
}

fn table(rows: &[&StepRow<'_>]) -> Markup {
    html! {
        table {
            thead { tr { th { "Step" } th { "State" } th { "Instances" } th { "Duration" } th { "Dependencies" } } }
            tbody {
                @for row in rows {
                    tr {
                        td { strong { (row.step.group) } }
                        td { (components::state(row.state())) }
                        td { (row.instances()) }
                        td {
                            // The script keeps a time up to date, but not a duration.
                            @if row.is_working() && row.step.started_at != 0 { "started " (components::time(Timestamp(row.step.started_at))) }
                            @else { (row.duration(Timestamp::now())) }
                        }
                        td class="aside" { (row.dependencies()) }
                    }
                }
            }
        }
    }
}
