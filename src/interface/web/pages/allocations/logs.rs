//! The logs of all instances, versions and runs of a job, ordered by time.

use std::collections::BTreeSet;
use std::time::Duration;

use maud::{Html, html};
use serde::Deserialize;

use crate::components::{self, Severity, encoded_segment, job_arguments};
use crate::layout;
use crate::log_window::{self, Query};
use crate::page_context::PageContext;
use crate::pages::jobs::facts::Tab;
use crate::pages::jobs::job;
use pannier_auth::{Capability, Resource};
use pannier_util::clock::Timestamp;
use pannier_wire::types::logs::JobLogLine;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The first one is the default.
const RANGES: [(&str, &str); 4] = [("8d", "8 days"), ("24h", "24 hours"), ("6h", "6 hours"), ("1h", "1 hour")];

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// Part of a line.
    q: String,
    task: String,
    /// Only this instance.
    allocation: String,
    /// How far back the page looks, such as `6h`.
    range: String,
    /// Lines around this time; empty: the newest. See [`time_of`].
    at: String,
    /// The id of a line that was written at `at`.
    line: String,
}

/// `None`: there is no such job.
pub async fn render(context: &PageContext, name: &str, filter: &Filter) -> Option<Html> {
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
    let now = Timestamp::now();
    let (at, range) = (time_of(&filter.at, now), pannier_wire::days::parse(&filter.range).unwrap_or(DAY * 8).min(DAY * 366));
    let narrowed = [("task", filter.task.as_str()), ("allocation", filter.allocation.as_str())];
    let named = [("namespace", &*job.key.namespace), ("job", &*job.key.id), ("text", filter.q.as_str())];
    let selection = (components::query(&named) + &components::query(&narrowed)).trim_end_matches('&').to_owned();
    let query = Query { selection, is_search: !filter.q.is_empty(), since: now - range, at, line: &filter.line };
    let window = Box::pin(log_window::read(context, &query)).await;
    let specified = job.groups.iter().flat_map(|group| &group.tasks).map(|task| &*task.name);
    let tasks: BTreeSet<&str> = specified.chain(window.lines.iter().map(|line| &*line.task)).collect();

    let address = format!("{}/logs", components::job_address(&job.key));
    let kept = components::query(&[("q", filter.q.as_str()), ("range", filter.range.as_str())]) + &components::query(&narrowed);
    let is_narrowed = at.is_some() || !filter.q.is_empty() || !filter.allocation.is_empty();
    let day_of = |position: usize| window.lines.get(position).and_then(|line| line.line.time.get(..10));
    let content = html! {
        (header)
        form class="filter stacked" action={ (address) "#here" } {
            label { "Contains " input type="search" name="q" value=(filter.q); }
            @if tasks.len() > 1 {
                label { "Task " select name="task" { option value="" { "all" } @for task in &tasks { option value=(task) selected[filter.task == **task] { (task) } } } }
            }
            label { "Last " select name="range" { @for (value, text) in RANGES { option value=(value) selected[filter.range == value] { (text) } } } }
            label { "At (UTC) " input name="at" value=(filter.at) placeholder="03:12" size="20" autocomplete="off"; }
            @if !filter.allocation.is_empty() {
                label { input type="checkbox" name="allocation" value=(filter.allocation) checked; " Only instance " (filter.allocation.get(..8).unwrap_or_default()) }
            }
            button { "Show" }
            @if is_narrowed { a href=(address) { "Latest output" } }
        }
        @if at.is_none() && !filter.at.is_empty() { p role="alert" { "This is not a time. Examples: 03:12 (the most recent one), 2026-01-31 03:12." } }
        div class="card log" data-live[at.is_none()] {
            @if !window.gaps.is_empty() {
                p class="foot" { (Severity::Attention.label("Incomplete.")) @for gap in &window.gaps { " " (gap) } }
            }
            (histogram(&window.counts, query.since, range, &kept))
            @if window.lines.is_empty() { p class="empty" { @if filter.q.is_empty() { "There is no output." } @else { "No line contains this text." } } }
            @else {
                div class="output lines" {
                    @for (position, line) in window.lines.iter().enumerate() {
                        @if day_of(position) != position.checked_sub(1).and_then(day_of) { p class="day" { (day_of(position).unwrap_or_default()) } }
                        @let exists = line.origin.alloc_id.parse().is_ok_and(|id| state.allocation(id).is_some());
                        (render_line(line, exists, tasks.len() > 1, window.selected == Some(position)))
                    }
                }
            }
            div class="foot row" {
                @if let Some(first) = window.lines.first().filter(|_| window.has_earlier) { a class="button" href=(link(&kept, first)) { "Earlier" } }
                @if let Some(last) = window.lines.last().filter(|_| window.has_later) { a class="button" href=(link(&kept, last)) { "Later" } }
                span { "Times are UTC, to the second. Each is a link to its line." }
            }
        }
        (components::command(&format!("pannier job logs -f -tail 10 {}", job_arguments(&job.key))))
    };
    // A search reads whole logs, which is too much work to repeat every few seconds.
    let layout = if filter.q.is_empty() { layout::page } else { layout::still };
    Some(layout(context, &format!("Output of {}", job.key.id), "/ui/jobs", &content))
}

/// Each bar leads to the first match of its span. `kept` are the parameters that stay.
fn histogram(counts: &[u64], since: Timestamp, range: Duration, kept: &str) -> Html {
    const HEIGHT: u64 = 40;
    let Some(largest) = counts.iter().copied().max().filter(|largest| *largest > 0) else { return html! {} };
    html! {
        figure class="matches" {
            svg viewBox={ "0 0 " (counts.len()) " " (HEIGHT) } preserveAspectRatio="none" role="group" aria-label="Matches by time" {
                @for (position, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
                    @let (at, height) = (time_parameter(since + range / counts.len() as u32 * position as u32), (count * HEIGHT / largest).max(3));
                    a href={ "?" (kept) "at=" (at) "#here" } {
                        title { (count) " from " (at) " on" }
                        rect x=(position) y=(HEIGHT - height) width="0.85" height=(height) {}
                    }
                }
            }
            figcaption { span { (time_parameter(since)) } span { (components::count(counts.iter().sum::<u64>() as usize, "matching line")) } span { "now" } }
        }
    }
}

fn written_at(line: &JobLogLine) -> Timestamp {
    Timestamp::from_rfc3339(&line.line.time).unwrap_or_default()
}

fn link(kept: &str, line: &JobLogLine) -> String {
    format!("?{kept}at={}&line={}#here", time_parameter(written_at(line)), encoded_segment(&line.line.id))
}

/// The link of a line drops the filter: it shows what the other instances wrote at that time. An instance that no longer `exists` has no
/// page, and leads to its own lines.
fn render_line(line: &JobLogLine, exists: bool, has_tasks: bool, is_selected: bool) -> Html {
    let origin = &line.origin;
    let target = format!("{}{}", if exists { "/ui/allocations/" } else { "?allocation=" }, encoded_segment(&origin.alloc_id));
    html! {
        div id=[is_selected.then_some("here")] {
            a href=(link("", line)) { (clock(written_at(line))) } " "
            a class="source" href=(target) {
                (origin.group) "[" (origin.index) "] " (origin.alloc_id.get(..8).unwrap_or_default()) @if has_tasks { " " (line.task) }
            }
            @if line.stream == "stderr" { " " span class="err" { "err" } }
            " " (line.line.text)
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
