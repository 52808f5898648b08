//! Lists what is wrong in the cluster.
//!
//! A new kind needs a line in `model::condition`, and a function that `list` calls.

mod data;
mod jobs;
mod machines;
mod volume_copies;
mod volumes;

use std::collections::BTreeMap;

use pannier_model::boot::RefusedClone;
use pannier_model::condition::{Condition, ConditionKey, ConditionKind, Importance, Subject};
use pannier_model::node_usage::NodeUsage;
use pannier_model::source::Source;
use pannier_model::{NodeId, Text};
use pannier_state::State;
use pannier_util::clock::Timestamp;

pub(crate) use self::volumes::restore_note;

/// Longer texts are cut, in characters.
const MAX_TEXT: usize = 600;

/// What only the leader knows. The default is that nothing is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observations {
    pub servers: Vec<ServerObservation>,
    pub usage: BTreeMap<NodeId, NodeUsage>,
    pub clones: Vec<RefusedClone>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerObservation {
    pub name: Text,
    pub is_alive: bool,
    pub is_voter: bool,
}

/// All conditions at one time, with one for each key.
#[derive(Default)]
pub struct Conditions(BTreeMap<ConditionKey, Condition>);

impl Conditions {
    pub fn list(state: &State, observations: &Observations, now: Timestamp) -> Self {
        let mut found = Self::default();
        let displaced = machines::add_nodes(&mut found, state, observations, now);
        machines::add_clones(&mut found, observations);
        machines::add_servers(&mut found, state, observations);
        volume_copies::add(&mut found, state);
        jobs::add(&mut found, state, &displaced, now);
        jobs::add_missed_runs(&mut found, state, now);
        jobs::add_images(&mut found, state, now);
        data::add_backups(&mut found, state);
        data::add_certificates(&mut found, state, now);
        data::add_channels(&mut found, state);
        data::add_sources(&mut found, state);
        found
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, key: &ConditionKey) -> Option<&Condition> {
        self.0.get(key)
    }

    /// Causes come before their effects.
    pub fn iter(&self) -> impl Iterator<Item = &Condition> {
        let last = ConditionKind::ALL.iter().map(|kind| kind.rank()).max().unwrap_or_default();
        (0..=last).flat_map(move |rank| self.0.values().filter(move |condition| condition.kind.rank() == rank))
    }

    /// Of two with the same key, the first stays, unless the second is more important.
    fn add(&mut self, condition: Condition) {
        let key = condition.key();
        if self.0.get(&key).is_none_or(|known| known.importance < condition.importance) {
            self.0.insert(key, condition);
        }
    }
}

/// Why a condition is no longer listed: empty if its subject works again. `None` if it is too early to say that it is over.
pub fn end_note(state: &State, observations: &Observations, condition: &Condition, now: Timestamp) -> Option<&'static str> {
    let server = |name: &Text| observations.servers.iter().find(|server| server.name == *name);
    match &condition.subject {
        Subject::Cluster if condition.kind == ConditionKind::QuorumAtRisk && observations.servers.is_empty() => None,
        // A dead server is removed after a minute. It counts as down until it is back.
        Subject::Server(name) => server(name).map(|_| ""),
        Subject::Node(id) if state.node(*id).is_none() => Some("the node was removed"),
        Subject::Node(id) if condition.kind == ConditionKind::DiskFilling && !observations.usage.contains_key(id) => None,
        Subject::Job(key) => jobs::end_note(state, key, condition, now),
        Subject::Volume { id, .. } if state.volume(*id).is_none_or(|volume| volume.is_deleted()) => Some("the volume was deleted"),
        Subject::Source { name, .. } => Some(match state.named::<Source>(name) {
            None => "the source was deleted",
            Some(source) if source.is_paused => "the source was paused",
            Some(_) => "",
        }),
        _ => Some(""),
    }
}

fn condition(kind: ConditionKind, subject: Subject, name: &str, title: &str, cause: &str, commands: &[String]) -> Condition {
    Condition {
        kind,
        subject,
        name: name.into(),
        title: one_line(title),
        cause: one_line(cause),
        commands: commands.iter().map(|command| one_line(command)).collect(),
        jobs: Vec::new(),
        instance: None,
        since: None,
        importance: Importance::Serious,
    }
}

/// Names and causes come from users. They must not add lines to a message, or reverse the direction of its text.
pub(crate) fn one_line(text: &str) -> String {
    let is_special = |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut line: String = text.chars().take(MAX_TEXT).map(|c| if is_special(c) { ' ' } else { c }).collect();
    if text.chars().nth(MAX_TEXT).is_some() {
        line.push('…');
    }
    line
}
