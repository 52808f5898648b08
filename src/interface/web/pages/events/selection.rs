//! Selects the newest events of the state that match a filter, and counts all that match by their time.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::histogram::Histogram;
use crate::components::Severity;
use pannier_api::VisibleState;
use pannier_model::endpoint::ServiceStatus;
use pannier_model::node::NodeEventKind;
use pannier_model::{Allocation, Deployment, DeploymentStatus, Job, JobKey, Node, NodeId, TaskEvent, event_kind};
use pannier_util::clock::Timestamp;

/// A cluster has millions of events. Only this many are grouped for one page.
const MAX_KEPT: usize = 2_000;

#[derive(Default)]
pub struct Filter<'a> {
    /// In lower case. A part of the subject or the description.
    pub text: String,
    /// One of [`KINDS`], or empty.
    pub kind: &'a str,
    pub only_problems: bool,
    pub namespace: Option<&'a str>,
    pub node: Option<NodeId>,
    /// Only earlier events are listed. Later ones are still counted.
    pub before: Option<Timestamp>,
}

pub const KINDS: [&str; 3] = ["deployments", "tasks", "nodes"];

#[derive(Clone, Copy)]
pub enum Event<'a> {
    Submitted(&'a Job),
    Deployment(&'a Deployment),
    Task(&'a Allocation, &'a str, &'a TaskEvent),
    Node(&'a Node, NodeEventKind),
}

#[derive(Clone, Copy, PartialEq)]
pub enum Subject<'a> {
    Job(&'a JobKey),
    Node(NodeId, &'a str),
}

impl<'a> Event<'a> {
    pub fn subject(self) -> Subject<'a> {
        match self {
            Self::Submitted(job) => Subject::Job(&job.key),
            Self::Deployment(row) => Subject::Job(&row.job.key),
            Self::Task(row, ..) => Subject::Job(&row.job.key),
            Self::Node(node, _) => Subject::Node(node.id, &node.name),
        }
    }

    pub fn severity(self) -> Severity {
        match self {
            Self::Submitted(_) => Severity::Over,
            Self::Deployment(row) if row.status == DeploymentStatus::Running => Severity::Busy,
            Self::Deployment(row) => Severity::of(row.status.name()),
            Self::Task(row, task, event) => match &*event.kind {
                _ if event.fails_task => Severity::Bad,
                event_kind::STARTED => Severity::Good,
                event_kind::CHECK if event.details.get("status").is_some_and(|status| **status == *ServiceStatus::Passing.name()) => {
                    Severity::Good
                }
                event_kind::TERMINATED if was_stopped(row, task, event) => Severity::Over,
                event_kind::TERMINATED if event.details.get("exit_code").is_some_and(|code| &**code == "0") => Severity::Over,
                event_kind::TERMINATED => Severity::Bad,
                kind if event_kind::is_routine(kind) => Severity::Over,
                _ => Severity::Attention,
            },
            Self::Node(_, NodeEventKind::HeartbeatMissed) => Severity::Bad,
            Self::Node(_, NodeEventKind::Registered) => Severity::Good,
            Self::Node(..) => Severity::Over,
        }
    }

    /// For the end of a task that has been restarted: how often. The state keeps only the last events of a task.
    pub fn restarts(self) -> Option<u32> {
        let Self::Task(row, task, event) = self else { return None };
        let (_, state) = row.task_states.iter().find(|(name, _)| ***name == *task)?;
        (&*event.kind == event_kind::TERMINATED).then_some(state.restarts)
    }

    /// A few words, and the details. These may be empty.
    pub fn description(self, state: &VisibleState) -> (String, String) {
        match self {
            Self::Submitted(job) => (format!("{} was submitted", state.version_name(&job.key, job.version).capitalized()), String::new()),
            Self::Deployment(row) => {
                (format!("Deployment of {}", state.version_name(&row.job.key, row.job.version)), row.status_description.to_string())
            }
            Self::Task(_, task, event) if &*event.kind == event_kind::STARTED => (format!("{task}: {}", event.kind), String::new()),
            Self::Task(_, task, event) => (format!("{task}: {}", event.kind), event.message.to_string()),
            Self::Node(_, kind) => {
                let text = match kind {
                    NodeEventKind::Registered => "Registered",
                    NodeEventKind::HeartbeatMissed => "Heartbeats missed",
                    NodeEventKind::DrainStarted => "Drain started",
                    NodeEventKind::DrainStopped => "Drain cancelled",
                    NodeEventKind::DrainCompleted => "Drain completed",
                    NodeEventKind::Eligible => "Made eligible",
                    NodeEventKind::Ineligible => "Made ineligible",
                };
                (text.to_owned(), String::new())
            }
        }
    }
}

/// Whether the task ended because the agent had stopped it. That is no failure, whatever the exit code is.
fn was_stopped(row: &Allocation, task: &str, end: &TaskEvent) -> bool {
    let events = row.task_states.iter().filter(|(name, _)| ***name == *task).flat_map(|(_, state)| &state.events);
    let previous = events.take_while(|event| !std::ptr::eq(*event, end)).last();
    previous.is_some_and(|event| matches!(&*event.kind, event_kind::KILLING | event_kind::RESTART_SIGNALED))
}

impl Filter<'_> {
    fn matches(&self, state: &VisibleState, event: Event<'_>) -> bool {
        let (kind, node) = match event {
            Event::Submitted(_) | Event::Deployment(_) => (KINDS[0], None),
            Event::Task(row, ..) => (KINDS[1], Some(row.node_id)),
            Event::Node(node, _) => (KINDS[2], Some(node.id)),
        };
        let (name, namespace) = match event.subject() {
            Subject::Job(key) => (&*key.id, Some(&*key.namespace)),
            Subject::Node(_, name) => (name, None),
        };
        let has_text = || {
            let (words, details) = event.description(state);
            let node = if let Event::Task(row, ..) = event { &*row.node_name } else { "" };
            format!("{name} {words} {details} {node}").to_lowercase().contains(&self.text)
        };
        (self.kind.is_empty() || self.kind == kind)
            && (self.namespace.is_none() || namespace.is_none() || self.namespace == namespace)
            && (self.node.is_none() || self.node == node)
            && (!self.only_problems || event.severity() <= Severity::Attention)
            && (self.text.is_empty() || has_text())
    }
}

pub struct Selection<'a> {
    /// Newest first. The number tells events of the same time apart.
    pub newest: BTreeMap<Reverse<(Timestamp, usize)>, Event<'a>>,
    /// Whether older events match, too.
    pub has_older: bool,
    pub histogram: Histogram,
}

pub fn select<'a>(state: &'a VisibleState, filter: &Filter<'_>, now: Timestamp) -> Selection<'a> {
    let mut selection = Selection { newest: BTreeMap::new(), has_older: false, histogram: Histogram::new(now) };
    let mut number = 0;
    let mut add = |at: Timestamp, event: Event<'a>| {
        if !filter.matches(state, event) {
            return;
        }
        selection.histogram.add(at, event.severity() <= Severity::Attention);
        if filter.before.is_none_or(|before| at < before) {
            number += 1;
            selection.newest.insert(Reverse((at, number)), event);
            if selection.newest.len() > MAX_KEPT {
                selection.newest.pop_last();
                selection.has_older = true;
            }
        }
    };
    state.jobs().for_each(|job| add(job.submit_time, Event::Submitted(job)));
    state.deployments().for_each(|row| add(row.modify_time, Event::Deployment(row)));
    for row in state.allocations() {
        for (task, task_state) in row.task_states.iter() {
            let events = task_state.events.iter().filter(|event| !event_kind::is_preparation(&event.kind));
            events.for_each(|event| add(event.time, Event::Task(row, task, event)));
        }
    }
    for node in state.nodes() {
        node.events.iter().for_each(|event| add(event.at, Event::Node(node, event.kind)));
    }
    selection
}
