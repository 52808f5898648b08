//! Lists what is wrong in the cluster.
//!
//! A new kind needs a line in `model::condition`, and a function that `list` calls.

mod addresses;
mod batches;
mod data;
mod jobs;
mod machines;
mod maintenance;
mod memory;
mod projects;
mod releases;
mod restarts;
mod reverted_settings;
mod routes;
mod scheduled_runs;
mod sites;
mod standbys;
mod start_failures;
mod volume_copies;
mod volume_operations;
mod volumes;
mod waiting_boxes;

use std::collections::BTreeMap;

use pannier_model::boot::RefusedClone;
use pannier_model::condition::{Condition, ConditionKey, ConditionKind, Importance, Subject};
use pannier_model::node_usage::NodeUsage;
use pannier_model::route_failure::IngressObservation;
use pannier_model::source::Source;
use pannier_model::{JobKey, NodeId, Text};
use pannier_state::State;
use pannier_state::problems::order::CauseOrder;
use pannier_util::clock::Timestamp;

pub use self::batches::described_batch;
pub use self::jobs::is_critical;
pub(crate) use self::volumes::restore_note;

/// Longer texts are cut, in characters.
const MAX_TEXT: usize = 600;

/// What only the leader knows. The default is that nothing is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observations {
    pub servers: Vec<ServerObservation>,
    pub usage: BTreeMap<NodeId, NodeUsage>,
    /// The disks of the servers that have answered, by name. The totals are 0 for a server whose node reports the disk.
    pub server_usage: BTreeMap<Text, NodeUsage>,
    pub clones: Vec<RefusedClone>,
    pub ingresses: Vec<IngressObservation>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerObservation {
    pub name: Text,
    pub is_alive: bool,
    pub is_voter: bool,
}

/// All conditions at one time, with one for each key.
#[derive(Default)]
pub struct Conditions {
    all: BTreeMap<ConditionKey, Condition>,
    /// Of the jobs whose instances fail.
    order: BTreeMap<JobKey, CauseOrder>,
}

impl Conditions {
    pub fn list(state: &State, observations: &Observations, now: Timestamp) -> Self {
        let mut found = Self::default();
        let displaced = machines::add_nodes(&mut found, state, observations, now);
        machines::add_clones(&mut found, observations);
        machines::add_open_machines(&mut found, state);
        machines::add_servers(&mut found, state, observations, now);
        machines::add_server_disks(&mut found, observations);
        maintenance::add(&mut found, state, now);
        volume_copies::add(&mut found, state);
        volume_operations::add(&mut found, state, now);
        waiting_boxes::add(&mut found, state);
        standbys::add(&mut found, state, now);
        batches::add(&mut found, state, now);
        start_failures::add(&mut found, state, now);
        jobs::add(&mut found, state, &displaced, now);
        projects::add(&mut found, state, now);
        memory::add(&mut found, state, observations, now);
        found.order = state.order_of_causes(&found.all.values().filter_map(failing_job).cloned().collect());
        routes::add(&mut found, state, observations, now);
        releases::add_approvals(&mut found, state);
        releases::add_upgrades(&mut found, state);
        sites::add(&mut found, state, now);
        restarts::add(&mut found, state);
        jobs::add_missed_runs(&mut found, state, now);
        jobs::add_images(&mut found, state, now);
        data::add_backups(&mut found, state);
        data::add_stopped_volumes(&mut found, state);
        data::add_pending_retentions(&mut found, state, now);
        data::add_certificates(&mut found, state, now);
        addresses::add(&mut found, state);
        data::add_channels(&mut found, state);
        data::add_sources(&mut found, state);
        data::add_logs(&mut found, state, now);
        found
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn get(&self, key: &ConditionKey) -> Option<&Condition> {
        self.all.get(key)
    }

    /// Causes come before their effects.
    pub fn iter(&self) -> impl Iterator<Item = &Condition> {
        let mut all: Vec<&Condition> = self.all.values().collect();
        all.sort_by_cached_key(|condition| match failing_job(condition) {
            Some(key) => (ConditionKind::RestartLoop.rank(), self.order.get(key).copied(), condition.kind.rank()),
            None => (condition.kind.rank(), None, 0),
        });
        all.into_iter()
    }

    /// The format level that servers need to store all of them.
    pub fn level(&self) -> Option<u32> {
        self.all.values().map(|condition| condition.kind.level()).max()
    }

    pub fn keep_below(&mut self, level: u32) {
        self.all.retain(|_, condition| condition.kind.level() < level);
    }

    /// Of two with the same key, the first stays, unless the second is more important.
    fn add(&mut self, condition: Condition) {
        let key = condition.key();
        if self.all.get(&key).is_none_or(|known| known.importance < condition.importance) {
            self.all.insert(key, condition);
        }
    }
}

/// The job, if the condition says that its instances do not work.
fn failing_job(condition: &Condition) -> Option<&JobKey> {
    use ConditionKind::*;
    match (&condition.subject, condition.kind) {
        (Subject::Job(key), OutOfMemory | RestartLoop | JobFailed | RunFailed | NoCapacity | ChecksFailing) => Some(key),
        _ => None,
    }
}

/// Why a condition is no longer listed: empty if its subject works again. `None` if it is too early to say that it is over.
pub fn end_note(state: &State, observations: &Observations, condition: &Condition, now: Timestamp) -> Option<&'static str> {
    let server = |name: &Text| observations.servers.iter().find(|server| server.name == *name);
    match &condition.subject {
        Subject::Cluster if condition.kind == ConditionKind::QuorumAtRisk && observations.servers.is_empty() => None,
        Subject::Server(name) if condition.kind == ConditionKind::DiskFilling => match server(name) {
            None if !observations.servers.is_empty() => Some("the server was removed"),
            _ => observations.server_usage.contains_key(name).then_some(""),
        },
        // A dead server may be removed after a minute. It counts as down until it is back.
        Subject::Server(name) => server(name).map(|_| ""),
        Subject::Node(id) if state.node(*id).is_none() => Some("the node was removed"),
        Subject::Node(id)
            if matches!(condition.kind, ConditionKind::DiskFilling | ConditionKind::MemoryLow) && !observations.usage.contains_key(id) =>
        {
            None
        }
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
