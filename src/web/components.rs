//! Parts that pages share: states, times, amounts and links.

use maud::{Markup, html};

use pannier_model::{AllocId, Allocation, JobKey, TaskState};
use pannier_state::condition;
use pannier_util::clock::Timestamp;
use pannier_util::percent;
use pannier_util::shell::quoted;

/// The severity of a state, highest first. Each has its own colour and shape, so that it does not depend on colour vision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Bad,
    Attention,
    Good,
    Over,
}

impl Severity {
    /// The severity of a job's state, or of the status of an allocation, deployment or node.
    pub fn of(status: &str) -> Self {
        match status {
            "running" | "ready" | "successful" | "passing" | "stable" | "ok" | "valid" => Self::Good,
            "failed" | "lost" | "down" | "restarting" | "unplaced" | "disconnected" | "critical" | "denied" | "unavailable" => Self::Bad,
            "complete" | "succeeded" | "skipped" | "asleep" | "stopped" | "template" | "cancelled" | "dead" | "deleted" => Self::Over,
            _ => Self::Attention,
        }
    }

    pub fn class_and_shape(self) -> (&'static str, &'static str) {
        match self {
            Self::Good => ("good", "●"),
            Self::Attention => ("attention", "▲"),
            Self::Bad => ("bad", "✕"),
            Self::Over => ("over", "○"),
        }
    }
}

pub fn state(word: &str) -> Markup {
    let (class, shape) = Severity::of(word).class_and_shape();
    html! { span class={ "state " (class) } { span aria-hidden="true" { (shape) } " " (word) } }
}

/// The state of an instance, as in the condition of its job.
pub fn instance_state(row: &Allocation) -> &'static str {
    condition::of_instance(row, Timestamp::now())
}

/// The state with the number of restarts, and the time of the last or next one.
pub fn instance(row: &Allocation) -> Markup {
    let restarts: u32 = row.task_states.iter().map(|(_, task)| task.restarts).sum();
    let last = row.task_states.iter().filter_map(|(_, task)| task.last_restart).max();
    let next = row.task_states.iter().filter_map(|(_, task)| condition::next_start(task)).min();
    html! {
        (state(instance_state(row)))
        @if restarts > 0 && !row.is_terminal() {
            span class="aside" {
                ", restarted " (restarts) @if restarts == 1 { " time" } @else { " times" }
                @if let Some(next) = next { ", next start " (future_time(next)) }
                @else if let Some(last) = last { ", last " (time(last)) }
            }
        }
    }
}

/// The state of a task, as in the condition of its job.
pub fn task_state(row: &Allocation, task: &TaskState) -> &'static str {
    if !row.is_terminal() && condition::is_restarting(row, task, Timestamp::now()) { "restarting" } else { task.state.name() }
}

/// A time. The script keeps the text up to date, and uses the viewer's time zone for dates.
pub fn time(at: Timestamp) -> Markup {
    html! { time datetime=(at.rfc3339()) { (ago(at, Timestamp::now())) } }
}

/// The time of something that is going to happen.
pub fn future_time(at: Timestamp) -> Markup {
    html! { time datetime=(at.rfc3339()) data-future { (until(at, Timestamp::now())) } }
}

fn until(at: Timestamp, now: Timestamp) -> String {
    match at.since(now).as_secs() {
        0 => "now".to_owned(),
        seconds @ 1..60 => format!("in {seconds} s"),
        seconds => format!("in {} min", seconds / 60),
    }
}

fn ago(at: Timestamp, now: Timestamp) -> String {
    match now.since(at).as_secs() {
        seconds @ 0..60 => format!("{seconds} s ago"),
        seconds @ 60..3_600 => format!("{} min ago", seconds / 60),
        seconds @ 3_600..86_400 => format!("{} h ago", seconds / 3_600),
        _ => date(at),
    }
}

/// A time in UTC, to the minute.
pub fn date(at: Timestamp) -> String {
    format!("{} UTC", at.rfc3339().get(..16).unwrap_or_default().replace('T', " "))
}

/// A bar with its numbers.
pub fn share(used: u64, of: u64, unit: &str) -> Markup {
    html! { (bar((used * 100).checked_div(of).unwrap_or(0))) span class="numbers" { (used) " of " (of) " " (unit) } }
}

pub fn bar(percent: u64) -> Markup {
    let percent = percent.min(100);
    html! {
        svg class="share" viewBox="0 0 100 8" role="img" aria-label={ (percent) " % used" } preserveAspectRatio="none" {
            rect class="all" width="100" height="8" {}
            rect class="used" width=(percent) height="8" {}
        }
    }
}

/// The URL of a job's page. Like Nomad's, it contains `web@default`.
pub fn job_address(key: &JobKey) -> String {
    format!("/ui/jobs/{}@{}", encoded(&key.id), encoded(&key.namespace))
}

pub fn job(key: &JobKey) -> Markup {
    html! {
        a href=(job_address(key)) { (key.id) }
        @if &*key.namespace != "default" { span class="aside" { " " (key.namespace) } }
    }
}

pub fn allocation(id: AllocId) -> Markup {
    html! { a class="id" href={ "/ui/allocations/" (id) } { (id.short()) } }
}

pub fn command(text: &str) -> Markup {
    html! { code class="command" { (text) } }
}

/// Encodes text for a path. A job's id may contain any character.
pub fn encoded(text: &str) -> String {
    percent::encode_path(text)
}

/// Encodes text for one segment of a path, or for a value in a query string.
pub fn encoded_segment(text: &str) -> String {
    percent::encode(text)
}

/// The fields that have a value, as part of a query string. Ends with `&` unless it is empty.
pub fn query(fields: &[(&str, &str)]) -> String {
    let fields = fields.iter().filter(|(_, value)| !value.is_empty());
    fields.map(|(name, value)| format!("{name}={}&", encoded_segment(value))).collect()
}

/// The arguments that select a job on the command line.
pub fn job_arguments(key: &JobKey) -> String {
    let id = quoted(&key.id);
    if &*key.namespace == "default" { id.into_owned() } else { format!("-namespace {} {id}", quoted(&key.namespace)) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn recent_times_are_shown_by_their_age() {
        let now = Timestamp::from_rfc3339("2026-03-01T08:30:00Z").unwrap();
        for (at, expected) in [
            ("2026-03-01T08:31:00Z", "0 s ago"),
            ("2026-03-01T08:29:01Z", "59 s ago"),
            ("2026-03-01T07:30:01Z", "59 min ago"),
            ("2026-02-28T08:30:01Z", "23 h ago"),
            ("2026-02-28T08:30:00Z", "2026-02-28 08:30 UTC"),
        ] {
            assert_eq!(ago(Timestamp::from_rfc3339(at).unwrap(), now), expected);
        }
        for (seconds, expected) in [(0, "now"), (59, "in 59 s"), (61, "in 1 min")] {
            assert_eq!(until(now + Duration::from_secs(seconds), now), expected);
        }
    }
}
