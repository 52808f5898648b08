//! One simulated cluster from its first second to its last. A seed determines everything.

use std::path::Path;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::fault_injector::{BLACKOUT_PERIOD, FaultInjector};
use super::fleet::Fleet;
use super::invariants::{self, Invariants};
use super::machine::{Machine, runtime, server_id};
use super::network::Network;
use super::os;
use super::rng::Rng;
use super::trace::Trace;
use super::users::{History, User};
use pannier_raft::{Disk, DiskFault, SnapshotThresholds};
use pannier_util::clock::Timestamp;

/// The time of the wall clocks at the start.
const START_TIME: Timestamp = Timestamp(1_800_000_000 * 1_000_000_000);

/// Time limit for the servers to form a cluster.
const FORMATION: Duration = Duration::from_secs(60);

/// Time limit for the cluster to recover after the last fault. The longest waits are for nodes that a new leader has not given up yet.
const CONVERGENCE: Duration = Duration::from_secs(300);

/// How often it is checked whether the cluster has recovered.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Cluster {
    pub now: Duration,
    pub rng: Rng,
    pub network: Network,
    pub machines: Vec<Machine>,
    pub fleet: Fleet,
    history: History,
    /// The runtime of nodes and users.
    client_runtime: Runtime,
    began: Instant,
    /// The interval at which machines exchange messages.
    step: Duration,
    invariants: Invariants,
    is_brief: bool,
}

/// Settings that the seed does not determine.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub disk_fault: DiskFault,
    /// Keep every event, not only the last ones.
    pub keeps_trace: bool,
    /// A small cluster and few faults: for test builds without optimisation.
    pub is_brief: bool,
}

/// The result of a simulation.
pub struct Report {
    /// Digest of the trace.
    pub digest: u64,
    pub trace: String,
    /// A summary for users.
    pub summary: String,
    /// The invariant that did not hold, if any.
    pub violation: Option<String>,
}

pub fn simulate(seed: u64, options: &Options, directory: &Path) -> Report {
    os::set_clocks(Duration::ZERO, START_TIME);
    let mut cluster = Cluster::new(seed, options, directory);
    let mut injector = FaultInjector::default();
    let violation = cluster.run(seed, &mut injector).err();
    let (digest, trace) = cluster
        .network
        .with_trace(|trace| (trace.digest(), if options.keeps_trace { trace.text().to_owned() } else { trace.last().to_owned() }));
    let summary = format!(
        "{} servers, {} nodes, {} orders, {} faults, {} comparisons in {:.0} s",
        cluster.machines.len(),
        cluster.fleet.len(),
        cluster.history.requests(),
        injector.faults,
        cluster.invariants.comparisons,
        cluster.now.as_secs_f64()
    );
    Report { digest, trace, summary, violation }
}

impl Cluster {
    fn new(seed: u64, options: &Options, directory: &Path) -> Self {
        let mut rng = Rng::new(seed);
        let network = Network::new(Rng::new(rng.next()), Trace::new(options.keeps_trace));
        // A few of the small simulations have many nodes, so that every run of the tests covers such clusters.
        let is_large = options.is_brief && seed % 50 == 49;
        let servers = if !is_large && (options.is_brief || rng.per_mille(800)) { 3 } else { 5 };
        let nodes = match rng.of(0..10) {
            _ if is_large => rng.of(100..200),
            0..6 => rng.of(3..12),
            _ if options.is_brief => rng.of(3..6),
            6..9 => rng.of(12..50),
            _ => rng.of(100..300),
        } as usize;
        let addresses: Vec<String> = (0..servers).map(|number| format!("server-{number}")).collect();
        let thresholds = SnapshotThresholds { entries: rng.of(20..600), ..SnapshotThresholds::default() };
        let machines = (0..servers)
            .map(|number| {
                let disk = Disk::new(server_id(number), options.disk_fault);
                let directory = directory.join(&addresses[number]);
                Machine::new(number, disk, directory, network.clone(), addresses.clone(), thresholds)
            })
            .collect();
        let client_runtime = runtime();
        let began = client_runtime.block_on(async { Instant::now() });
        let step = rng.milliseconds(2..10);
        let fleet = Fleet::new(nodes, network.clone(), addresses.clone());
        let history = History::default();
        let (users, jobs) = (rng.of(1..5), rng.of(1..5));
        for number in 0..users {
            let user = User {
                number: number as usize,
                jobs: jobs as usize,
                // There is capacity for all instances, even while old ones are being replaced.
                most_instances: (nodes as u64 * 8 / (users * jobs)).clamp(1, 60),
                nodes,
                history: history.clone(),
                network: network.clone(),
                servers: addresses.clone(),
                rng: Rng::new(rng.next()),
            };
            client_runtime.spawn(user.work());
        }
        let invariants = Invariants::default();
        let is_brief = options.is_brief;
        Self { now: Duration::ZERO, rng, network, machines, fleet, history, client_runtime, began, step, invariants, is_brief }
    }

    fn run(&mut self, seed: u64, injector: &mut FaultInjector) -> Result<(), String> {
        (0..self.machines.len()).for_each(|server| self.start_server(server));
        (0..self.fleet.len()).for_each(|node| self.start_node(node));
        let mut formed = "it has not begun".to_owned();
        while self.now < FORMATION && self.machines.iter().any(|machine| !is_voter(machine)) {
            self.step()?;
            formed = format!("{:?}", self.machines[0].server().map(|server| server.raft().members()));
        }
        if self.now >= FORMATION {
            return Err(format!("the servers did not find together: {formed}"));
        }

        if seed.is_multiple_of(BLACKOUT_PERIOD) {
            injector.black_out(self);
        }
        self.fleet.set_failing(self.rng.of(0..200));
        let end = self.now + self.rng.milliseconds(if self.is_brief { 2_000..8_000 } else { 5_000..60_000 });
        while self.now < end {
            injector.advance(self);
            self.step()?;
        }
        injector.end_all(self);
        self.history.close();

        let end = self.now + CONVERGENCE;
        let mut next_check = self.now;
        let mut known = String::new();
        loop {
            self.step()?;
            if self.now < next_check {
                continue;
            }
            next_check = self.now + POLL_INTERVAL;
            match invariants::unsettled(&self.machines, &self.fleet, &self.history) {
                None => return self.invariants.compare(),
                Some(reason) if self.now >= end => return Err(format!("{CONVERGENCE:?} after the last fault {reason}")),
                Some(reason) if reason != known => {
                    self.network.note(format_args!("not yet: {reason}"));
                    known = reason;
                }
                Some(_) => {}
            }
        }
    }

    pub fn start_server(&mut self, server: usize) {
        self.set_clocks(self.machines[server].clock_error);
        if !self.machines[server].is_on() {
            self.machines[server].start(self.now);
        }
    }

    pub fn start_node(&mut self, node: usize) {
        let seed = self.rng.next();
        self.fleet.start(node, &self.client_runtime, seed);
    }

    fn set_clocks(&self, error: i64) {
        os::set_clocks(self.now, Timestamp(START_TIME.0 + self.now.as_nanos() as i64 + error));
    }

    fn step(&mut self) -> Result<(), String> {
        self.now += self.step;
        for arrival in self.network.arrivals(self.now) {
            self.machines[arrival.to].receive(arrival);
        }
        for server in 0..self.machines.len() {
            self.set_clocks(self.machines[server].clock_error);
            self.machines[server].run(self.now);
        }
        self.set_clocks(0);
        let until = self.began + self.now;
        self.client_runtime.block_on(async { tokio::time::sleep_until(until).await });
        if let Some(panic) = os::panicked() {
            return Err(format!("a task panicked: {panic}"));
        }
        self.invariants.check(&self.machines, &self.history, self.now)
    }
}

fn is_voter(machine: &Machine) -> bool {
    machine.server().is_some_and(|server| server.raft().members().iter().any(|member| member.voter && member.id == server.raft().id()))
}
