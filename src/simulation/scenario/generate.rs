//! Draws a scenario from a seed.
//!
//! Each seed has only a few kinds of steps. They then repeat and overlap, which they rarely would among all kinds (swarm testing).

use super::{Act, App, Behaviour, Fault, Feature, JobAct, Kind, NodeAct, Scenario, Step, Target};
use crate::rng::Rng;

/// Every so many seeds, requests and short faults of the servers follow each other quickly.
const RAPID_PERIOD: u64 = 5;

/// Every so many seeds, the cluster has many machines.
const LARGE_PERIOD: u64 = 200;

/// Each feature, with its chance in a thousand where it is valid.
const FEATURES: &[(Feature, u64)] = {
    use Feature::*;
    &[
        (Volume, 400),
        (Standby, 650),
        (Backup, 300),
        (LargeData, 400),
        (ImportedImage, 250),
        (SharedVolume, 80),
        (Stages, 300),
        (Windows, 100),
        (Canary, 400),
        (BlueGreen, 500),
        (AutoRevert, 600),
        (Spread, 500),
        (DependsOn, 200),
        (Hooks, 200),
        (Template, 300),
        (Check, 500),
        (Device, 150),
        (LostAfter, 200),
        (MaxRunning, 500),
    ]
};

impl Scenario {
    pub fn of_seed(seed: u64) -> Self {
        let rng = &mut Rng::new(seed);
        let is_rapid = seed.is_multiple_of(RAPID_PERIOD);
        let is_large = seed % LARGE_PERIOD == RAPID_PERIOD;
        let servers = rng.pick(if is_rapid { &[3, 3, 3, 5] } else { &[1, 1, 1, 3] });
        let machines = servers.max(rng.of(if is_large { 100..120 } else { 3..6 }) as usize);
        let mut apps: Vec<App> = (0..rng.of(1..4)).map(|_| app(rng)).collect();
        if is_large {
            // A system job would be updated on one machine after the other.
            apps.retain(|app| app.kind != Kind::System);
            apps.push(App::new(Kind::Batch, 60, []));
        }
        let steps = if is_rapid { rapid_steps(rng, &apps) } else { slow_steps(rng, &apps) };
        if rng.per_mille(150) && !is_large {
            apps.push(App::new(Kind::LowPriority, machines as u32, []));
        }
        let mut scenario = Self { seed, machines, servers, apps, steps };
        scenario.add_projects(rng);
        scenario.vary_standbys(rng);
        scenario.add_batches(rng);
        scenario.add_neighbours(rng);
        scenario.add_dependents(rng);
        scenario.add_edits(rng);
        scenario.add_upgrades(rng);
        scenario.add_sources();
        scenario.draw_settings(rng);
        scenario.add_own_files(rng);
        scenario
    }

    /// Lets some services keep files outside of volumes.
    fn add_own_files(&mut self, rng: &mut Rng) {
        for app in &mut self.apps {
            let feature = rng.pick(&[Feature::ImageVolume, Feature::StickyDisk]);
            app.features.insert(feature);
            if !rng.per_mille(600) || !app.is_valid() {
                app.features.remove(&feature);
            }
        }
    }

    /// Makes some failovers manual, cancels some switches, and leaves some sites only two machines.
    fn vary_standbys(&mut self, rng: &mut Rng) {
        for app in &mut self.apps {
            if app.has(Feature::Standby) && rng.per_mille(200) {
                app.features.insert(Feature::ManualFailover);
            }
        }
        let mut cancellations = Vec::new();
        for step in &self.steps {
            if step.act == Act::Job(JobAct::SwitchToStandby) && rng.per_mille(300) {
                cancellations.push(Step { at: step.at + rng.of(50..8_000), act: Act::Job(JobAct::CancelSwitch), ..*step });
            }
        }
        self.steps.extend(cancellations);
        self.steps.sort_by_key(|step| step.at);
        // One machine must have room for everything.
        let is_small = self.servers == 1 && self.apps.iter().all(|app| app.count == 1);
        if is_small && self.apps.iter().any(|app| app.has(Feature::Standby)) && rng.per_mille(400) {
            self.machines = 2;
        }
    }
}

fn app(rng: &mut Rng) -> App {
    let kind = match rng.of(0..100) {
        0..55 => Kind::Service,
        55..78 => Kind::System,
        _ => rng.pick(&[Kind::Batch, Kind::Batch, Kind::SysBatch, Kind::Periodic, Kind::Parameterized, Kind::Parameterized]),
    };
    let mut app = App::new(kind, rng.of(2..5) as u32, []);
    for (feature, chance) in FEATURES {
        app.features.insert(*feature);
        if !rng.per_mille(*chance) || !app.is_valid() {
            app.features.remove(feature);
        }
    }
    if app.has(Feature::Standby) || !matches!(kind, Kind::Service | Kind::Batch) {
        app.count = 1;
    }
    app
}

fn slow_steps(rng: &mut Rng, apps: &[App]) -> Vec<Step> {
    // `add_projects` and `vary_standbys` add the cancellations, `add_batches` and `add_sources` their acts, and `add_edits` the edits.
    let drawn = Act::all().filter(|act| !act.is_cancellation() && !act.is_for_batches() && !act.is_for_sources() && !act.is_edit());
    let mut acts: Vec<Act> = drawn.filter(|act| rng.per_mille(chance(*act))).collect();
    acts.push(Act::Job(JobAct::Deploy(Behaviour::Good)));
    let related = apps[0].features.iter().flat_map(|feature| related_acts(*feature));
    for act in related {
        if rng.per_mille(600) {
            acts.extend([act]);
        }
    }
    let mut at = 0;
    let mut steps = Vec::new();
    for _ in 0..rng.of(4..14) {
        let step = step(rng, apps, &acts, at);
        let lasts = match step.act {
            Act::Fault(Fault::LongOffline) => rng.of(600_000..4_000_000),
            Act::Node(NodeAct::Hold) | Act::Job(JobAct::MistypeSecret) => rng.of(60_000..240_000),
            _ if rng.per_mille(400) => rng.of(500..20_000),
            _ => rng.of(20_000..120_000),
        };
        steps.push(Step { lasts, ..step });
        let longest_pause = rng.pick(&[2_000, 20_000, 50_000, 90_000]);
        at += rng.of(0..longest_pause);
    }
    // What the steps have left behind must not harm the next release.
    if rng.per_mille(400) {
        let end = steps.iter().map(|step| step.at + step.lasts).max().unwrap_or(at);
        steps.push(step(rng, apps, &[Act::Job(JobAct::Deploy(Behaviour::Good))], end + 15_000));
    }
    steps
}

/// The chance in a thousand that a seed has this kind of step.
fn chance(act: Act) -> u64 {
    match act {
        Act::Job(JobAct::Dispatch) => 900,
        Act::Node(NodeAct::Hold) | Act::Job(JobAct::Rename) => 250,
        Act::Job(_) | Act::Node(_) => 120,
        Act::Fault(Fault::LongOffline) => 15,
        Act::Fault(fault) if Fault::OF_SERVERS.contains(&fault) => 30,
        Act::Fault(_) => 100,
        // `add_neighbours` and `add_upgrades` add these.
        Act::Neighbour(_) | Act::Upgrade(_) => 0,
    }
}

/// The acts that a feature exists for. They are likely if the first application has it.
fn related_acts(feature: Feature) -> Vec<Act> {
    let others: &[Act] = match feature {
        Feature::AutoRevert => &[Act::Job(JobAct::Deploy(Behaviour::WorksOnce))],
        Feature::Stages => &[Act::Job(JobAct::Deploy(Behaviour::CrashesOnLastMachine))],
        Feature::Spread => &[Act::Node(NodeAct::Drain), Act::Job(JobAct::Deploy(Behaviour::Good))],
        Feature::Standby => &[Act::Node(NodeAct::Maintenance), Act::Fault(Fault::Death), Act::Fault(Fault::Reboot)],
        Feature::Device => &[Act::Fault(Fault::MissingDevice)],
        Feature::LostAfter => &[Act::Fault(Fault::Offline)],
        _ => &[],
    };
    let own = JobAct::ALL.iter().filter(|act| act.feature() == Some(feature));
    own.copied().map(Act::Job).filter(|act| !act.is_cancellation() && !act.is_edit()).chain(others.iter().copied()).collect()
}

fn rapid_steps(rng: &mut Rng, apps: &[App]) -> Vec<Step> {
    use JobAct::*;
    let of_owners = [Deploy(Behaviour::Good), Scale, Stop, Read, Read, Repeat, Dispatch, MoveVolume].map(Act::Job);
    let requests = [&of_owners[..], &[Act::Node(NodeAct::DrainWithDeadline)]].concat();
    let of_machines = [Fault::PowerCut, Fault::KilledAgent, Fault::Stall, Fault::Offline, Fault::Crashes];
    let faults: Vec<Act> = Fault::OF_SERVERS.iter().copied().chain(of_machines).map(Act::Fault).collect();
    let mut at = 0;
    let mut steps = Vec::new();
    for _ in 0..rng.of(20..100) {
        let acts = if rng.per_mille(150) { &faults } else { &requests };
        steps.push(step(rng, apps, acts, at));
        at += rng.of(10..800);
    }
    steps
}

fn step(rng: &mut Rng, apps: &[App], acts: &[Act], at: u64) -> Step {
    let app = if rng.per_mille(400) { 0 } else { rng.index(apps.len()) };
    let fitting: Vec<Act> = acts.iter().copied().filter(|act| act.fits(&apps[app])).collect();
    let act = rng.pick(&fitting);
    let targets: &[Target] = match act {
        Act::Fault(fault) if Fault::OF_SERVERS.contains(&fault) => &[Target::Leader, Target::Any],
        _ if apps[app].has(Feature::Standby) => &[Target::Host, Target::Host, Target::Standby, Target::Standby, Target::Leader],
        _ if apps[app].has(Feature::Spread) => &[Target::Host, Target::Last, Target::Last, Target::Leader],
        _ => &[Target::Host, Target::Host, Target::Last, Target::Leader, Target::Any],
    };
    Step { at, act, app, target: rng.pick(targets), lasts: rng.of(50..20_000), choice: rng.index(120) }
}
