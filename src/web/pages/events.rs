//! The latest events of the whole cluster, newest first.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use maud::{Markup, html};

use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_model::event_kind;
use pannier_model::{AllocId, Allocation, JobKey, TaskEvent};
use pannier_util::clock::Timestamp;

const MAX_SHOWN: usize = 100;

/// An event. The newest sorts first, so the heap removes the oldest when it is full.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Happened<'a> {
    at: Reverse<Timestamp>,
    job: &'a JobKey,
    allocation: Option<AllocId>,
    what: String,
}

/// Keeps the newest events.
#[derive(Default)]
struct Newest<'a>(BinaryHeap<Happened<'a>>);

impl<'a> Newest<'a> {
    /// The text is only created for events that are kept, because a cluster has millions.
    fn add(&mut self, at: Timestamp, job: &'a JobKey, allocation: Option<AllocId>, what: impl FnOnce() -> String) {
        if self.0.len() == MAX_SHOWN {
            if self.0.peek().is_some_and(|oldest| oldest.at.0 >= at) {
                return;
            }
            self.0.pop();
        }
        self.0.push(Happened { at: Reverse(at), job, allocation, what: what() });
    }
}

/// Adds the events of a task, without the routine steps of each start. Equal events become one with a count: otherwise a task that cannot
/// start fills the page.
fn add_task<'a>(newest: &mut Newest<'a>, row: &'a Allocation, task: &str, events: &[TaskEvent]) {
    for (at, event) in events.iter().enumerate().filter(|(_, event)| !event_kind::is_preparation(&event.kind)) {
        let is_same = |other: &TaskEvent| other.kind == event.kind && other.message == event.message;
        if events[at + 1..].iter().any(is_same) {
            continue;
        }
        let what = || {
            let count = events[..=at].iter().filter(|other| is_same(other)).count();
            let message = if event.message.is_empty() { String::new() } else { format!(": {}", event.message) };
            format!("{task}: {}{message}{}", event.kind, if count > 1 { format!(" ({count} times)") } else { String::new() })
        };
        newest.add(event.time, &row.job.key, Some(row.id), what);
    }
}

pub fn render(context: &PageContext) -> Markup {
    let state = &context.state;
    let mut newest = Newest::default();
    for row in state.allocations() {
        for (task, task_state) in row.task_states.iter() {
            add_task(&mut newest, row, task, &task_state.events);
        }
    }
    for row in state.deployments() {
        newest
            .add(row.modify_time, &row.job.key, None, || format!("Deployment of version {}: {}", row.job.version, row.status_description));
    }
    for job in state.jobs() {
        newest.add(job.submit_time, &job.key, None, || format!("Version {} was submitted", job.version));
    }
    let newest = newest.0;
    let content = html! {
        h1 { "Events" }
        @if newest.is_empty() { p { "Nothing has happened yet." } }
        @else {
            table {
                thead { tr { th { "Time" } th { "Job" } th { "Instance" } th { "Description" } } }
                tbody {
                    // The key is the reversed time, so the newest event comes first.
                    @for event in newest.into_sorted_vec() {
                        tr {
                            td { (components::time(event.at.0)) }
                            td { (components::job(event.job)) }
                            td { @if let Some(id) = event.allocation { (components::allocation(id)) } }
                            td { (event.what) }
                        }
                    }
                }
            }
            p class="aside" { "To follow events in a terminal:" }
            (components::command("pannier operator api /v1/event/stream"))
        }
    };
    layout::page(context, "Events", "/ui/events", &content)
}
