//! The output of all instances of a job, ordered by time.

use std::collections::BTreeSet;
use std::time::Duration;

use maud::{Markup, html};
use serde::Deserialize;

use crate::components::{self, Severity, encoded_segment, job_arguments};
use crate::layout;
use crate::log_window::{self, Line, Position, Query, Source};
use crate::page_context::PageContext;
use crate::pages::jobs::facts::Tab;
use crate::pages::jobs::job;
use pannier_auth::{Capability, Resource};
use pannier_model::{Allocation, TaskRunState};
use pannier_util::clock::Timestamp;

const MAX_STREAMS: usize = 100;
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// Part of a line.
    q: String,
    task: String,
    /// Only this instance.
    allocation: String,
    /// Lines around this time; empty: the newest. See [`time_of`].
    at: String,
    /// The key of a line that was written at `at`.
    line: String,
}

/// `None`: there is no such job.
pub async fn render(context: &PageContext, name: &str, filter: &Filter) -> Option<Markup> {
    let state = &context.state;
    let job = state.job(&job::key_of(name))?;
    let header = crate::pages::jobs::facts::header(context, job, &state.job_condition(job), Tab::Output);
    if !state.allows(Capability::ReadLogs, Resource::Job(&job.key)) {
        let content = html! {
            (header)
            (components::empty("You may not read the output of this job.", &html! { p { "That needs a token with the policy " code { "submit" } "." } }))
        };
        return Some(layout::still(context, &format!("Output of {}", job.key.id), "/ui/jobs", &content));
    }
    let at = time_of(&filter.at, Timestamp::now());
    let mut rows: Vec<_> = state.allocations_of_job(&job.key).filter(|row| row.job.modify_index >= job.create_index).collect();
    rows.retain(|row| filter.allocation.is_empty() || row.id.to_string() == filter.allocation);
    // First the instances that existed at that time, or that run now; then the others, newest first.
    rows.sort_by_key(|row| {
        let is_other = at.map_or(row.is_terminal(), |at| row.create_time > at);
        (is_other, std::cmp::Reverse(row.create_index), row.index)
    });
    let tasks: BTreeSet<&str> = rows.iter().flat_map(|row| row.task_states.iter().map(|(task, _)| &**task)).collect();
    let mut all_sources = rows.iter().flat_map(|row| sources_of(row, &filter.task));
    let sources: Vec<Source> = all_sources.by_ref().take(MAX_STREAMS).collect();
    let has_more_sources = all_sources.count() > 0;
    let query = Query { at, line: filter.line.clone(), text: filter.q.clone() };
    let window = log_window::read(context, &sources, &query).await;

    let address = format!("{}/logs", components::job_address(&job.key));
    let to = |position: &Position| {
        let line = if position.line.is_empty() { String::new() } else { format!("&line={}", encoded_segment(&position.line)) };
        format!(
            "?{}at={}{line}#here",
            components::query(&[("q", filter.q.as_str()), ("task", filter.task.as_str()), ("allocation", filter.allocation.as_str())]),
            time_parameter(position.at)
        )
    };
    let is_narrowed = at.is_some() || !filter.q.is_empty() || !filter.allocation.is_empty();
    let content = html! {
        (header)
        form class="filter stacked" action={ (address) "#here" } {
            label { "Contains " input type="search" name="q" value=(filter.q); }
            @if tasks.len() > 1 {
                label { "Task " select name="task" { option value="" { "all" } @for task in &tasks { option value=(task) selected[filter.task == **task] { (task) } } } }
            }
            label { "At (UTC) " input name="at" value=(filter.at) placeholder="03:12" size="20" autocomplete="off"; }
            @if !filter.allocation.is_empty() { input type="hidden" name="allocation" value=(filter.allocation); }
            button { "Show" }
            @if is_narrowed { a href=(address) { "Latest output" } }
        }
        @if at.is_none() && !filter.at.is_empty() { p role="alert" { "This is not a time. Examples: 03:12 (the most recent one), 2026-01-31 03:12." } }
        div class="card log" data-live[at.is_none()] {
            @if window.unreadable > 0 {
                p class="foot" { (Severity::Attention.label("Incomplete.")) " " (components::count(window.unreadable, "stream")) " cannot be read, because their node does not answer or their files were deleted." }
            }
            @if has_more_sources { p class="foot" { "This is the output of the newest " (MAX_STREAMS / 2) " tasks. The page of an instance leads to its own." } }
            @if window.lines.is_empty() { p class="empty" { @if filter.q.is_empty() { "There is no output." } @else { "No line contains this text." } } }
            @else {
                div class="output lines" {
                    @for (position, line) in window.lines.iter().enumerate() {
                        (render_line(line, &sources[line.source], tasks.len() > 1, window.selected == Some(position)))
                    }
                }
            }
            div class="foot row" {
                @if let Some(earlier) = &window.earlier { a class="button" href=(to(earlier)) { "Earlier" } }
                @if let Some(later) = &window.later { a class="button" href=(to(later)) { "Later" } }
                span { "Times are UTC, to the second. Each is a link to its line." }
            }
        }
        (components::command(&format!("pannier alloc logs -f -tail -job {}", job_arguments(&job.key))))
    };
    // A search reads whole logs, which is too much work to repeat every few seconds.
    let layout = if filter.q.is_empty() { layout::page } else { layout::still };
    Some(layout(context, &format!("Output of {}", job.key.id), "/ui/jobs", &content))
}

/// The streams of the tasks that have started.
fn sources_of<'a>(row: &'a Allocation, task: &'a str) -> impl Iterator<Item = Source> + 'a {
    // A task that waits for its restart is also pending, but it has output.
    let begun = row.task_states.iter().filter(|(_, state)| state.state != TaskRunState::Pending || state.restarts > 0);
    let wanted = begun.filter(move |(name, _)| task.is_empty() || task == &***name);
    wanted.flat_map(move |(name, _)| {
        ["stdout", "stderr"].map(|kind| Source {
            allocation: row.id,
            node: row.node_id,
            name: format!("{}[{}] {}", row.group, row.index, row.id.short()),
            task: name.to_string(),
            kind,
        })
    })
}

/// The link of a line drops the filter: it shows what the other instances wrote at that time.
fn render_line(line: &Line, source: &Source, has_tasks: bool, is_selected: bool) -> Markup {
    let is_timed = line.at.0 > 0;
    html! {
        div id=[is_selected.then_some("here")] {
            @if is_timed { a href={ "?at=" (time_parameter(line.at)) "&line=" (encoded_segment(&line.key)) "#here" } { (clock(line.at)) } " " }
            a class="source" href={ "/ui/allocations/" (source.allocation) } { (source.name) @if has_tasks { " " (source.task) } }
            @if source.kind == "stderr" { " " span class="err" { "err" } }
            " " (line.text)
        }
    }
}

/// `2026-01-31T10:20:30Z`.
pub fn time_parameter(at: Timestamp) -> String {
    Timestamp(at.seconds() * 1_000_000_000).rfc3339()
}

/// `10:20:30`.
fn clock(at: Timestamp) -> String {
    at.rfc3339().get(11..19).unwrap_or_default().to_owned()
}

/// Parses RFC 3339, or a short form in UTC: `2026-01-31 3:12`, or `03:12:30` for the most recent time of that kind.
fn time_of(text: &str, now: Timestamp) -> Option<Timestamp> {
    let text = text.trim();
    if let Some(at) = Timestamp::from_rfc3339(text) {
        return Some(at);
    }
    let (date, clock) = text.split_once(['T', ' ']).unwrap_or(("", text));
    let clock = match clock.matches(':').count() {
        1 => format!("{clock}:00"),
        2 => clock.to_owned(),
        _ => return None,
    };
    // The hour may have one digit.
    let clock = format!("{clock:0>8}");
    let on = |date: &str| Timestamp::from_rfc3339(&format!("{date}T{clock}Z"));
    if !date.is_empty() {
        return on(date);
    }
    [now, now - DAY].iter().find_map(|day| on(day.rfc3339().get(..10)?).filter(|at| *at <= now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_people_write_it() {
        let now = Timestamp::from_rfc3339("2026-03-01T08:30:00Z").unwrap();
        for (text, expected) in [
            ("2026-01-31T10:20:30Z", "2026-01-31T10:20:30Z"),
            ("2026-01-31T10:20:30+02:00", "2026-01-31T08:20:30Z"),
            ("2026-01-31 3:12", "2026-01-31T03:12:00Z"),
            ("2026-01-31T03:12:45", "2026-01-31T03:12:45Z"),
            (" 03:12 ", "2026-03-01T03:12:00Z"),
            ("8:30:01", "2026-02-28T08:30:01Z"),
            ("", ""),
            ("noon", ""),
            ("25:00", ""),
        ] {
            assert_eq!(time_of(text, now).map(Timestamp::rfc3339).unwrap_or_default(), expected, "{text}");
        }
    }

    #[test]
    fn an_address_has_a_time_to_the_second() {
        let at = Timestamp::from_rfc3339("2026-01-31T10:20:30.123456789Z").unwrap();
        assert_eq!((time_parameter(at).as_str(), clock(at).as_str()), ("2026-01-31T10:20:30Z", "10:20:30"));
    }
}
