//! One simulated cluster from its first second to its last: the set-up, the steps of the scenario, and the recovery.

mod replaced_box;

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::agent::{ServerSetup, server_id};
use crate::executor::Executor;
use crate::fakes::host::FakeHost;
use crate::machine::Machine;
use crate::network::{Content, Network};
use crate::os::{self, Kernel};
use crate::promises::consensus::Consensus;
use crate::promises::unattended::Outages;
use crate::promises::{Breach, Violation, bad_settings, kept, planned, recovers, told, upgrades, whole};
use crate::rng::Rng;
use crate::scenario::{Act, Fault, Feature, Scenario, Step, Target, job_key};
use crate::users::Users;
use crate::world::{Context, Episode, World, machine_of};
use pannier_model::DeploymentStatus;
use pannier_model::standby::BOOT_TIME;
use pannier_raft::{Disk, DiskFault, SnapshotThresholds};
use pannier_tls::seal::SealKey;

/// All machines run at least this often. In between, only those run that get a message.
const TICK: Duration = Duration::from_millis(100);

/// The same shortly after a step, when the order of events matters most.
const FINE_TICK: Duration = Duration::from_millis(10);
const FINE_TIME: Duration = Duration::from_secs(3);

/// Messages that arrive within this time are delivered together.
const SHORTEST_STEP: Duration = Duration::from_millis(3);

const SECOND: Duration = Duration::from_secs(1);

/// Time limit for the cluster to get well, from the last fault or act of a user.
const RECOVERY: Duration = Duration::from_secs(420);

/// The cluster has to stay well for this long.
const CALM: Duration = Duration::from_secs(5);

/// The time in which nodes remove collected allocations, and report the copies that these leave.
const COLLECTION: Duration = Duration::from_secs(15);

/// Only the days of a fleet last this long.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(4 * 3600);

/// A release in stages repeats a failed download after this time.
const DOWNLOAD_RETRY: Duration = Duration::from_secs(3600);

/// What the timers of the product may add to [`RECOVERY`] after the faults so far.
fn documented_waits(world: &World) -> Duration {
    let has_app = |feature| (0..world.apps.len()).any(|app| world.app(app).has(feature));
    // If a standby and the leader start after the death of a machine, that looks like a power failure of the whole site. The standby then
    // gives that machine the time to boot, because it has newer data.
    let is_boot = |episode: &Episode| matches!(episode.act, Act::Fault(Fault::Reboot | Fault::PowerCut | Fault::Blackout));
    let boots_after = |death: &Episode| world.episodes.iter().any(|episode| is_boot(episode) && episode.until > death.from);
    let awaits_boot = has_app(Feature::Standby) && world.death().is_some_and(boots_after);
    let has_failed = |app| world.state.deployments_of_job(&job_key(app)).any(|deployment| deployment.status == DeploymentStatus::Failed);
    let awaits_download = world.episodes.iter().any(|episode| episode.act == Act::Fault(Fault::MissingImage))
        && (0..world.apps.len()).any(|app| world.app(app).is_staged() && has_failed(app));
    BOOT_TIME * u32::from(awaits_boot) + DOWNLOAD_RETRY * u32::from(awaits_download)
}

pub struct Cluster {
    pub now: Duration,
    pub context: Arc<Context>,
    pub machines: Vec<Machine>,
    users: Users,
    consensus: Consensus,
    outages: Outages,
    next_tick: Duration,
    fine_until: Duration,
}

impl Cluster {
    pub fn new(scenario: Scenario, disk_fault: DiskFault, directory: &Path) -> Self {
        let mut rng = Rng::new(!scenario.seed);
        let network = Network::new(Rng::new(rng.next()));
        let world = Mutex::new(World::new(&scenario));
        let context = Arc::new(Context { scenario, directory: directory.to_owned(), network, world });
        let thresholds = SnapshotThresholds { entries: rng.of(20..600), ..SnapshotThresholds::default() };
        let seal_key = Arc::new(SealKey::generate().unwrap());
        let machine = |number| {
            let setup = || ServerSetup { disk: Disk::new(server_id(number), disk_fault), thresholds, seal_key: Arc::clone(&seal_key) };
            Machine::new(FakeHost::new(number, Arc::clone(&context)), (number < context.scenario.servers).then(setup))
        };
        let machines = (0..context.scenario.machines).map(machine).collect();
        let now = Duration::ZERO;
        let users = Users::new(Arc::clone(&context), Executor::new(now), Rng::new(rng.next()));
        Self {
            now,
            context,
            machines,
            users,
            consensus: Consensus::default(),
            outages: Outages::default(),
            next_tick: now,
            fine_until: now,
        }
    }

    /// Breaks off at the first violation that is not a known failure.
    pub fn run(&mut self) -> ControlFlow<()> {
        if self.context.scenario.replaces_box() {
            return self.replace_box();
        }
        self.apply_faults();
        self.run_until(3 * SECOND)?;
        self.users.deploy_all();
        self.await_recovery()?;
        self.context.world().tell("all applications run");
        let began = self.now;
        for step in self.context.scenario.steps.clone() {
            self.run_until(began + Duration::from_millis(step.at))?;
            self.begin(step);
        }
        self.await_recovery()?;
        if self.context.scenario.apps.iter().any(|app| app.has(Feature::Batches)) {
            self.users.audit_batches();
            self.await_recovery()?;
        }
        self.outages.conclude(&mut self.context.world());
        recovers::conclude(&mut self.context.world());
        if self.context.world().tasks.iter().any(|task| task.own_files.is_some()) {
            self.users.collect_allocations();
            self.run_until(self.now + COLLECTION)?;
            kept::conclude(&mut self.context.world(), &self.context.directory);
        }
        ControlFlow::Continue(())
    }

    fn begin(&mut self, step: Step) {
        let Step { act, app, choice, .. } = step;
        let machine = self.target(&step).unwrap_or(choice % self.machines.len());
        let episode = Episode { act, app, machine, choice, from: self.now, until: self.now + step.duration() };
        self.fine_until = self.now + FINE_TIME;
        self.next_tick = self.now;
        match act {
            Act::Job(act) => self.users.tell_owner(act, episode),
            Act::Node(act) => self.users.tell_operator(act, episode),
            Act::Neighbour(act) => self.users.tell_neighbours(act, choice),
            Act::Upgrade(act) => self.users.start_upgrade(act, episode),
            Act::Fault(fault) => self.begin_fault(fault, episode),
        }
    }

    fn target(&self, step: &Step) -> Option<usize> {
        let world = self.context.world();
        match step.target {
            Target::Any => None,
            Target::Last => Some(world.last_machine()),
            Target::Leader => self.leader(),
            Target::Host => world.working(step.app).nth(step.choice % world.working(step.app).count().max(1)).map(|task| task.machine),
            Target::Standby => world.volume(step.app, 0)?.standby_nodes().next().map(|standby| machine_of(standby.node)),
        }
    }

    fn leader(&self) -> Option<usize> {
        self.machines.iter().position(|machine| !machine.is_stalled && machine.server().is_some_and(|server| server.raft().is_leader()))
    }

    fn await_recovery(&mut self) -> ControlFlow<()> {
        let began = self.now;
        let mut unwell_at = began;
        while self.now < unwell_at + CALM {
            self.run_until(self.now + SECOND)?;
            let disturbed_until = self.disturbed_until().max(began);
            if self.now < disturbed_until {
                unwell_at = self.now;
                continue;
            }
            self.users.correct_bad_releases();
            self.users.attend_to_upgrade();
            let mut world = self.context.world();
            let problems = recovers::problems(&world, &self.machines);
            if problems.is_empty() {
                continue;
            }
            unwell_at = self.now;
            if self.now > disturbed_until + RECOVERY + documented_waits(&world) {
                for problem in problems {
                    world.report(problem);
                }
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    fn disturbed_until(&self) -> Duration {
        self.context.world().episodes.iter().map(Episode::disturbs_until).max().unwrap_or_default()
    }

    fn run_until(&mut self, end: Duration) -> ControlFlow<()> {
        while self.now < end {
            let before = self.now;
            let next_event = self.context.network.next_arrival().unwrap_or(end).min(self.next_tick).min(end);
            self.now = next_event.max(before + SHORTEST_STEP);
            self.context.world().now = self.now;
            os::enter(Kernel::at(self.now));
            self.run_machines();
            self.advance_programs();
            self.advance_faults(before);
            self.observe(before)?;
        }
        ControlFlow::Continue(())
    }

    fn run_machines(&mut self) {
        let is_tick = self.now >= self.next_tick;
        if is_tick {
            self.next_tick = self.now + if self.now < self.fine_until { FINE_TICK } else { TICK };
        }
        let mut receivers = Vec::new();
        for message in self.context.network.arrivals(self.now) {
            receivers.push(message.to.machine());
            if let Some(machine) = message.to.machine() {
                // The receiver's clock must not show a time before the message was sent.
                self.machines[machine].run_until(self.now - SHORTEST_STEP);
                self.machines[machine].receive(message);
            } else if let Content::CallResult(response) = message.content {
                self.context.network.complete(message.number, response);
            }
        }
        for (number, machine) in self.machines.iter_mut().enumerate() {
            if is_tick || receivers.contains(&Some(number)) {
                machine.run_until(self.now);
            }
        }
        if is_tick || receivers.contains(&None) {
            self.users.executor.run_until(self.now);
        }
    }

    fn show_progress(&self) {
        if self.now.as_secs().is_multiple_of(PROGRESS_INTERVAL.as_secs()) {
            let hours = |time: Duration| time.as_secs() / 3600;
            eprintln!("{} of {} hours are simulated", hours(self.now), hours(self.context.scenario.duration()));
        }
    }

    fn observe(&mut self, before: Duration) -> ControlFlow<()> {
        let world = &mut *self.context.world();
        if let Some(panic) = os::panicked() {
            world.report(Violation::new(Breach::Panic, panic));
        }
        if let Err(violation) = self.consensus.check(&self.machines, world) {
            world.report(violation);
        }
        if before.as_secs() < self.now.as_secs() {
            world.run_tasks();
            planned::observe(world);
            recovers::check_spread(world);
            whole::check(world);
            bad_settings::observe(world);
            upgrades::observe(world);
            self.outages.check(world);
            self.show_progress();
            let leader = self.leader().and_then(|machine| self.machines[machine].server());
            told::check(world, leader.is_some_and(|server| server.raft().staleness().is_zero()));
        }
        if world.violations.iter().any(Violation::is_new) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}
