//! The servers agree on one history, and keep what they have promised.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;

use super::{Breach, Violation, audit, confirmed};
use crate::agent::server_id;
use crate::machine::Machine;
use crate::world::World;
use pannier_server::Server;
use pannier_state::State;
use pannier_state::store::Publication;

/// How often whole states are compared.
const COMPARISON: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct Consensus {
    servers: BTreeMap<usize, Watched>,
    /// The index up to which nodes and jobs were checked.
    audited: u64,
    /// States that were compared, by index.
    states: BTreeMap<u64, Arc<State>>,
    compared_at: Duration,
}

/// A server, from one start to the next.
struct Watched {
    server: Arc<Server>,
    feed: Receiver<Publication>,
    index: u64,
    /// The last index at which its whole state was compared.
    compared: u64,
}

fn violation(server: usize, predicate: &str) -> Violation {
    Violation::new(Breach::Consensus, format!("server-{server} {predicate}"))
}

impl Consensus {
    /// It does not check that a term has only one leader: openraft lets a candidate with a higher id take over within the term, and tells
    /// the entries of the two apart by who wrote them.
    pub fn check(&mut self, machines: &[Machine], world: &mut World) -> Result<(), Violation> {
        for (number, machine) in machines.iter().enumerate() {
            match machine.server() {
                Some(server) => self.check_server(number, server, world)?,
                None => drop(self.servers.remove(&number)),
            }
        }
        if world.now >= self.compared_at + COMPARISON {
            self.compared_at = world.now;
            self.compare()?;
        }
        Ok(())
    }

    fn check_server(&mut self, number: usize, server: &Arc<Server>, world: &mut World) -> Result<(), Violation> {
        if !self.servers.get(&number).is_some_and(|watched| Arc::ptr_eq(&watched.server, server)) {
            // Only the first entry of a log has no leader, and a server stores a leader's term before its entries.
            let status = server.raft().status();
            if status.last_log > 0 && status.term == 0 {
                return Err(violation(number, "has entries of a leader, but has lost its vote"));
            }
            self.servers.insert(number, Watched { server: Arc::clone(server), feed: server.store().subscribe(), index: 0, compared: 0 });
        }
        let Some(watched) = self.servers.get_mut(&number) else { return Ok(()) };
        let state = server.store().load();
        if state.index() == watched.index {
            return Ok(());
        }
        if state.index() < watched.index {
            return Err(violation(number, &format!("went from index {} back to {}", watched.index, state.index())));
        }
        watched.index = state.index();
        confirmed::check_state(world, &state)?;
        if state.index() > world.state.index() {
            world.advance_state(state);
        }
        loop {
            match watched.feed.try_recv() {
                Ok(publication) if publication.state.index() <= self.audited => {}
                Ok(publication) => {
                    self.audited = publication.state.index();
                    audit::check(&publication)?;
                }
                Err(TryRecvError::Lagged(missed)) => panic!("{missed} publications were not audited"),
                Err(TryRecvError::Empty | TryRecvError::Closed) => return Ok(()),
            }
        }
    }

    /// At the same index all servers must have the same state, in all rows and indexes.
    fn compare(&mut self) -> Result<(), Violation> {
        let indexes: Vec<u64> = self.servers.values().map(|watched| watched.index).collect();
        for watched in self.servers.values_mut() {
            let index = watched.index;
            let is_known = self.states.contains_key(&index) || indexes.iter().filter(|other| **other == index).count() > 1;
            if !is_known || std::mem::replace(&mut watched.compared, index) == index {
                continue;
            }
            let found = watched.server.store().load();
            let expected = self.states.entry(index).or_insert_with(|| Arc::clone(&found));
            if found != *expected {
                return Err(Violation::new(Breach::Consensus, format!("two servers have different states at index {index}")));
            }
        }
        Ok(())
    }
}

/// Why the living servers do not work together yet.
pub fn unsettled(world: &World, machines: &[Machine]) -> Option<String> {
    let numbers: Vec<usize> = world.living_machines().filter(|number| machines[*number].server_setup.is_some()).collect();
    let mut leaders = 0;
    for number in &numbers {
        let Some(server) = machines[*number].server() else { return Some(format!("server-{number} has not started")) };
        let members = server.raft().members();
        if !numbers.iter().all(|other| members.iter().any(|member| member.voter && member.id == server_id(*other))) {
            return Some(format!("the members are {members:?}"));
        }
        if server.store().load().index() < world.acknowledged_index || !server.raft().is_in_touch() {
            return Some(format!("server-{number} does not catch up"));
        }
        leaders += usize::from(server.raft().is_leader());
    }
    (leaders != 1).then(|| format!("there are {leaders} leaders"))
}
