//! The events of the cluster, newest first. Those of one job or node that follow each other closely form a group.

mod histogram;
mod selection;

use std::cmp::Reverse;
use std::time::Duration;

use maud::{Html, html};

use self::selection::{Event, Filter, KINDS, Selection, Subject};
use super::nodes;
use crate::components::{self, Severity};
use crate::layout;
use crate::page_context::PageContext;
use pannier_auth::{Capability, Resource};
use pannier_model::{AllocId, NodeId};
use pannier_util::clock::Timestamp;

pub const ADDRESS: &str = "/ui/events";

/// A longer pause between two events of a subject begins a new group.
const PAUSE: Duration = Duration::from_secs(120);
/// On one page.
const MAX_GROUPS: usize = 25;
/// A group with more different events continues in a new one.
const MAX_LINES: usize = 20;
/// The other lines of a group are folded.
const OPEN_LINES: usize = 2;

struct Group<'a> {
    subject: Subject<'a>,
    newest: Timestamp,
    oldest: Timestamp,
    lines: Vec<Line>,
}

/// Events with the same description.
struct Line {
    /// Of the task, if this line is about its end.
    restarts: u32,
    severity: Severity,
    description: (String, String),
    count: usize,
    /// Of the newest.
    allocation: Option<AllocId>,
}

pub fn render(context: &PageContext) -> Html {
    let (text, kind, problems) = (context.parameter("q"), context.parameter("kind"), context.parameter("problems"));
    let namespace = context.namespace().unwrap_or_default();
    let filter = Filter {
        text: text.trim().to_lowercase(),
        kind,
        only_problems: !problems.is_empty(),
        namespace: context.namespace(),
        ..Filter::default()
    };
    let query = components::query(&[("q", text), ("kind", kind), ("problems", problems), ("namespace", namespace)]);
    let content = html! {
        h1 { "Events" }
        form class="filter" action=(ADDRESS) {
            input type="search" name="q" value=(text) placeholder="Job, node or text" aria-label="Job, node or text";
            select name="kind" aria-label="Kind of event" {
                option value="" { "all kinds" }
                @for known in KINDS { option value=(known) selected[known == kind] { (known) } }
            }
            label { input type="checkbox" name="problems" value="true" checked[filter.only_problems]; " Only problems" }
            @if !namespace.is_empty() { input type="hidden" name="namespace" value=(namespace); }
            button { "Find" }
            @if !query.is_empty() { a href=(ADDRESS) { "All events" } }
        }
        (list(context, filter, &format!("{ADDRESS}?{query}")))
        p class="quiet" { "To follow events in a terminal:" }
        (components::command("pannier operator api /v1/event/stream"))
    };
    layout::page(context, "Events", ADDRESS, &content)
}

/// The events of a node and of the tasks on it. `address` is that of the page, and ends in `?` or `&`.
pub fn of_node(context: &PageContext, node: NodeId, address: &str) -> Html {
    list(context, Filter { node: Some(node), ..Filter::default() }, address)
}

fn list(context: &PageContext, filter: Filter<'_>, address: &str) -> Html {
    let before = context.parameter("before").parse().ok().map(Timestamp);
    let selection = selection::select(&context.state, &Filter { before, ..filter }, Timestamp::now());
    let (groups, next) = group(context, &selection);
    html! {
        (selection.histogram.render(address, before))
        @if groups.is_empty() { (components::empty("No event matches.", &html! {})) }
        @else { ol class="card timeline" { @for group in &groups { (render_group(context, group)) } } }
        @if before.is_some() || next.is_some() {
            nav class="parts" aria-label="Parts of the list" {
                @if before.is_some() { a class="button" href=(address) { "Newest" } }
                @if let Some(next) = next { a class="button" href={ (address) "before=" (next.0) } { "Older" } }
            }
        }
    }
}

/// Returns the groups of one page, and the time before which the next page begins.
fn group<'a>(context: &PageContext, selection: &Selection<'a>) -> (Vec<Group<'a>>, Option<Timestamp>) {
    let mut groups: Vec<Group<'a>> = Vec::new();
    let mut last = None;
    for (&Reverse((at, _)), &event) in &selection.newest {
        let subject = event.subject();
        let is_open = |group: &Group<'a>| group.subject == subject && group.oldest.since(at) <= PAUSE && group.lines.len() < MAX_LINES;
        let position = groups.iter().position(is_open).unwrap_or(groups.len());
        if position == groups.len() {
            // The next page begins at a time, so this one takes the events of its last time. Otherwise they would be on no page.
            if position >= MAX_GROUPS * 4 || (position >= MAX_GROUPS && last != Some(at)) {
                return (groups, last);
            }
            groups.push(Group { subject, newest: at, oldest: at, lines: Vec::new() });
        }
        let group = &mut groups[position];
        (group.oldest, last) = (at, Some(at));
        let (severity, description) = (event.severity(), event.description(&context.state));
        if let Some(line) = group.lines.iter_mut().find(|line| line.severity == severity && line.description == description) {
            line.count += 1;
        } else {
            let allocation = if let Event::Task(row, ..) = event { Some(row.id) } else { None };
            group.lines.push(Line { severity, description, count: 1, allocation, restarts: event.restarts().unwrap_or(0) });
        }
    }
    (groups, last.filter(|_| selection.has_older))
}

/// Problems are never folded, nor is a third line that is the last.
fn render_group(context: &PageContext, group: &Group<'_>) -> Html {
    let is_open = |at: usize| at < OPEN_LINES || group.lines.len() == OPEN_LINES + 1 || group.lines[at].severity <= Severity::Attention;
    let lines = |open: bool| group.lines.iter().enumerate().filter(move |(at, _)| is_open(*at) == open).map(|(_, line)| render_line(line));
    let folded = lines(false).count();
    html! {
        li {
            (components::time(group.newest))
            div {
                @match group.subject {
                    Subject::Job(key) => (components::job_name(key)),
                    Subject::Node(id, name) => {
                        @if context.state.allows(Capability::NodeRead, Resource::Any) { a class="name" href={ (nodes::ADDRESS) "/" (id) } { (name) } }
                        @else { b { (name) } }
                        " " span class="tag" { "node" }
                    }
                }
            }
            div {
                @for line in lines(true) { (line) }
                @if folded > 0 { details { summary { (folded) " more" } @for line in lines(false) { (line) } } }
            }
        }
    }
}

fn render_line(line: &Line) -> Html {
    let (words, details) = &line.description;
    html! {
        p {
            span {
                span class={ "state " (line.severity.class()) } { (words) @if !details.is_empty() { ": " (details) } }
                @if line.restarts as usize > line.count { " " span class="tag" { (line.restarts) " restarts in all" } }
                @else if line.count > 1 { " " span class="tag" { (line.count) " times" } }
            }
            @if let Some(id) = line.allocation { (components::allocation(id)) }
        }
    }
}
