//! What must hold after every step, and what must be true some time after the last fault.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;

use super::fleet::{Fleet, node_id};
use super::machine::Machine;
use super::users::History;
use super::{steps, volumes};
use pannier_model::fit::Usage;
use pannier_model::{AllocClientStatus, AllocDesiredStatus, AllocId, Allocation, DeploymentStatus, Job, JobKey, NodeId};
use pannier_server::Server;
use pannier_state::store::Publication;
use pannier_state::{Change, State};
use pannier_util::sync::lock;

/// How often whole states are compared.
const COMPARISON: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct Invariants {
    servers: BTreeMap<usize, Watched>,
    /// The index up to which nodes and jobs were checked.
    audited: u64,
    /// States that were compared, by index.
    states: BTreeMap<u64, Arc<State>>,
    compared_at: Duration,
    pub comparisons: usize,
}

/// A server, from one start to the next.
struct Watched {
    server: Arc<Server>,
    feed: Receiver<Publication>,
    index: u64,
    /// The last index at which its whole state was compared.
    compared: u64,
}

impl Invariants {
    /// Returns an error if an invariant does not hold. It does not check that a term has only one leader: openraft lets a candidate with
    /// a higher id take over within the term, and tells the entries of the two apart by who wrote them.
    pub fn check(&mut self, machines: &[Machine], history: &History, now: Duration) -> Result<(), String> {
        if let Some(violation) = history.violation() {
            return Err(violation);
        }
        for machine in machines {
            if let Some(reason) = machine.stopped() {
                return Err(format!("{}: {reason}", machine.address()));
            }
            let Some(server) = machine.server() else {
                self.servers.remove(&machine.number);
                continue;
            };
            // Only the first entry of a log has no leader, and a server stores a leader's term before its entries.
            let status = server.raft().status();
            if status.last_log > 0 && status.term == 0 {
                return Err(format!("{}: it has entries of a leader, but has lost its vote", machine.address()));
            }
            let known = self.servers.get(&machine.number).is_some_and(|watched| Arc::ptr_eq(&watched.server, server));
            if !known {
                let watched = Watched { server: Arc::clone(server), feed: server.store().subscribe(), index: 0, compared: 0 };
                self.servers.insert(machine.number, watched);
            }
            self.check_server(machine.number, history).map_err(|problem| format!("{}: {problem}", machine.address()))?;
        }
        if now >= self.compared_at + COMPARISON {
            self.compared_at = now;
            self.compare()?;
        }
        Ok(())
    }

    fn check_server(&mut self, number: usize, history: &History) -> Result<(), String> {
        let Some(watched) = self.servers.get_mut(&number) else { return Ok(()) };
        let state = watched.server.store().load();
        if state.index() == watched.index {
            return Ok(());
        }
        if state.index() < watched.index {
            return Err(format!("its index went from {} back to {}", watched.index, state.index()));
        }
        watched.index = state.index();
        if let Some(missing) = history.missing(&state) {
            return Err(missing);
        }
        loop {
            match watched.feed.try_recv() {
                Ok(publication) if publication.state.index() <= self.audited => {}
                Ok(publication) => {
                    self.audited = publication.state.index();
                    audit(&publication)?;
                    volumes::audit(&publication)?;
                    steps::audit(&publication)?;
                }
                Err(TryRecvError::Lagged(missed)) => return Err(format!("{missed} publications were not audited")),
                Err(TryRecvError::Empty | TryRecvError::Closed) => return Ok(()),
            }
        }
    }

    /// At the same index all servers must have the same state, in all rows and indexes.
    pub fn compare(&mut self) -> Result<(), String> {
        let indexes: Vec<u64> = self.servers.values().map(|watched| watched.index).collect();
        for watched in self.servers.values_mut() {
            let index = watched.index;
            let is_known = self.states.contains_key(&index) || indexes.iter().filter(|other| **other == index).count() > 1;
            if !is_known || std::mem::replace(&mut watched.compared, index) == index {
                continue;
            }
            let found = watched.server.store().load();
            let expected = self.states.entry(index).or_insert_with(|| Arc::clone(&found));
            self.comparisons += 1;
            if found != *expected {
                return Err(format!("two servers have different states at index {index}"));
            }
        }
        Ok(())
    }
}

/// Checks the nodes and jobs that changed.
fn audit(publication: &Publication) -> Result<(), String> {
    let state = &publication.state;
    let (mut nodes, mut jobs): (BTreeSet<NodeId>, BTreeSet<&JobKey>) = Default::default();
    for change in publication.changes.iter().flat_map(|entry| &entry.changes) {
        if let Change::Allocation { before, after: Some(row), .. } = change {
            nodes.insert(row.node_id);
            // Only new allocations are checked. One that comes back with its node may find its
            // name taken; one of the two is then stopped.
            if before.is_none() {
                jobs.insert(&row.job.key);
            }
        }
    }
    let changed = nodes.into_iter().filter_map(|id| state.node(id));
    for node in changed {
        let mut usage = Usage::default();
        for row in state.allocations_on_node(node.id).filter(|row| row.holds_capacity()) {
            if let Err(dimension) = usage.try_add(node, row) {
                return Err(format!("at index {} {} has more than it can hold: {dimension}", state.index(), node.name));
            }
        }
    }
    for key in jobs {
        let mut names = BTreeSet::new();
        // A disconnected allocation may have a successor already.
        let wanted = state.allocations_of_job(key).filter(|row| !row.is_terminal() && row.history.next.is_none());
        if let Some(twice) = wanted.filter(|row| !names.insert((&row.group, row.index))).last() {
            return Err(format!("at index {} {} is wanted twice", state.index(), twice.name()));
        }
    }
    Ok(())
}

/// Why the cluster has not recovered yet; `None` if it has.
pub fn unsettled(machines: &[Machine], fleet: &Fleet, history: &History) -> Option<String> {
    if !history.is_settled() {
        return Some("somebody still waits for an answer".to_owned());
    }
    let servers: Vec<&Arc<Server>> = machines.iter().filter_map(Machine::server).collect();
    if servers.len() < machines.len() {
        return Some("not all servers have started".to_owned());
    }
    if servers.iter().filter(|server| server.raft().is_leader()).count() != 1 {
        return Some("there is not one leader".to_owned());
    }
    if let Some(server) =
        servers.iter().find(|server| server.raft().members().iter().filter(|member| member.voter).count() != machines.len())
    {
        return Some(format!("the voters are {:?}", server.raft().members()));
    }
    let state = servers[0].store().load();
    if servers.iter().any(|server| server.store().load().index() != state.index()) {
        return Some("the servers are not at the same index".to_owned());
    }
    if let Some(reason) = lock(&fleet.disks).unsettled(&state) {
        return Some(reason);
    }
    let waiting = volumes::waiting_jobs(servers[0]);
    if let Some(open) = state.open_evaluations().find(|row| !waiting.contains(&row.job)) {
        return Some(format!("an evaluation is open: {open:?}"));
    }
    for number in 0..fleet.len() {
        let wanted: BTreeSet<AllocId> = state
            .allocations_on_node(node_id(number))
            .filter(|row| row.desired_status == AllocDesiredStatus::Run && row.client_status == AllocClientStatus::Running)
            .map(|row| row.id)
            .collect();
        let running: BTreeSet<AllocId> = fleet.running(number).into_iter().collect();
        if wanted != running {
            return Some(format!("node-{number} runs {running:?}, and should run {wanted:?}"));
        }
        if !fleet.is_on(number) {
            continue;
        }
        if !state.node(node_id(number)).is_some_and(|node| node.is_placeable()) {
            return Some(format!("node-{number} is on and takes no work"));
        }
        let is_dying = |row: &&Arc<Allocation>| row.is_server_terminal() && !row.is_client_terminal();
        if let Some(row) = state.allocations_on_node(node_id(number)).find(is_dying) {
            return Some(format!("{} was stopped and is {:?} still", row.name(), row.client_status));
        }
    }
    state.jobs().filter(|job| !waiting.contains(&job.key)).find_map(|job| unfinished(&state, job))
}

fn unfinished(state: &State, job: &Job) -> Option<String> {
    let group = &job.groups[0];
    let wanted = if job.stop { 0 } else { group.count as usize };
    let mut there = BTreeSet::new();
    for row in state.allocations_of_job(&job.key).filter(|row| row.desired_status == AllocDesiredStatus::Run) {
        let is_done = job.job_type.is_batch() && row.client_status == AllocClientStatus::Complete && !job.stop;
        if row.client_status == AllocClientStatus::Running || is_done {
            if !there.insert(row.index) && !job.job_type.is_batch() {
                return Some(format!("{} runs twice", row.name()));
            }
        } else if !row.is_client_terminal() {
            return Some(format!("{} is {:?}", row.name(), row.client_status));
        }
    }
    if let Some(open) = state.deployments_of_job(&job.key).find(|row| row.status.is_active()) {
        return Some(format!("a deployment goes on: {open:?}"));
    }
    let latest = state.deployments_of_job(&job.key).max_by_key(|row| row.create_index);
    // A failed deployment leaves the job between two versions.
    let has_failed = latest.is_some_and(|row| row.status == DeploymentStatus::Failed && row.job == job.reference());
    let is_outdated = |row: &&Arc<Allocation>| {
        let differs = |old: &Arc<Job>| old.groups[0].tasks[0].env != group.tasks[0].env;
        row.desired_status == AllocDesiredStatus::Run
            && row.client_status == AllocClientStatus::Running
            && state.specification(&row.job).is_none_or(differs)
    };
    if !has_failed && let Some(row) = state.allocations_of_job(&job.key).find(is_outdated) {
        return Some(format!("{} still runs an older version", row.name()));
    }
    let is_enough = match job.job_type.is_batch() {
        true => there.len() >= wanted,
        false => there.len() == wanted || (has_failed && there.len() < wanted),
    };
    (!is_enough).then(|| format!("{} has {there:?} of {wanted}", job.key))
}
