//! The lease and the failover under seeded faults. The leader and the rules for renewals are the real ones; the nodes' loops are models.

mod fixture;
mod protection;
mod switches;
mod witness;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use self::fixture::{DATA, NUMBER, PRIMARY, STANDBY, fresh_copy, register_node};
use super::observed::{LeaseRequest, Observed};
use super::requests::{self, Refusal};
use super::set::{Misfits, Set, Situation};
use super::status;
use super::takeover::{self, Setback, Step};
use pannier_model::Volume;
use pannier_model::standby::{
    CopyStatus, LEASE, LEASE_WITH_MARGIN, Readiness, Standby, StandbyNode, StandbyPolicy, SwitchCause, TakeoverKind,
};
use pannier_model::volume::VolumeStatus;
use pannier_state::objects::Write;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_util::random::split_mix;

const STEP: Duration = Duration::from_millis(500);

/// Each one can be on or off at any time.
#[derive(Clone, Copy)]
enum Fault {
    PrimaryToLeader,
    LeaderToPrimary,
    PrimaryToStandby,
    StandbyToPrimary,
    StandbyToLeader,
    LeaderToStandby,
    PrimaryPaused,
    NoQuorum,
}

struct World {
    state: State,
    observed: Observed,
    start: Instant,
    time: Duration,
    faults: u8,
    lease: Duration,
    /// Renewals that are on their way to the primary, by the ends that they give.
    answers: Vec<Duration>,
    /// What the standby knows, when it has last renewed the lease, and when it has last got a copy.
    row: Arc<Volume>,
    granted_at: Duration,
    copied_at: Duration,
    /// When the primary has last asked the standby.
    asked_at: Duration,
    /// The standby runs 0.16, and has got its only copy at the start.
    is_standby_old: bool,
}

impl World {
    fn new(policy: StandbyPolicy) -> Self {
        let mut state = State::default();
        register_node(&mut state, PRIMARY, |_| {});
        register_node(&mut state, STANDBY, |_| {});
        let nodes = vec![StandbyNode { node: STANDBY, number: NUMBER, assigned_at: Timestamp(1), readiness: Readiness::Ready }];
        let volume = Volume {
            status: VolumeStatus::Ready { path: "/v".into(), size: 0 },
            standby: Some(Arc::new(Standby { nodes, ..Standby::new(policy, DATA) })),
            ..Volume::new(DATA, "default".into(), "db".into(), PRIMARY, Timestamp(1))
        };
        state.must(Write::put(volume.clone()).into());
        let (observed, start, row, zero) = (Observed::default(), Instant::now(), Arc::new(volume), Duration::ZERO);
        Self {
            state,
            observed,
            start,
            time: zero,
            faults: 0,
            lease: LEASE,
            answers: Vec::new(),
            row,
            granted_at: zero,
            copied_at: zero,
            asked_at: zero,
            is_standby_old: false,
        }
    }

    fn works(&self, faults: &[Fault]) -> bool {
        faults.iter().all(|fault| self.faults & 1 << *fault as u8 == 0)
    }

    fn fail(&mut self, faults: &[Fault]) {
        self.faults = faults.iter().map(|fault| 1 << *fault as u8).sum();
    }

    fn volume(&self) -> Arc<Volume> {
        Arc::clone(self.state.volume(DATA).unwrap())
    }

    fn step(&mut self) -> Option<Step> {
        use Fault::*;
        self.time += STEP;
        let (now, volume) = (self.start + self.time, self.volume());
        if self.works(&[PrimaryPaused]) {
            self.lease = self.answers.drain(..).fold(self.lease, Duration::max);
        }
        if self.works(&[PrimaryPaused, PrimaryToLeader, NoQuorum]) && self.observed.answer(&volume, PRIMARY, LeaseRequest::default(), now) {
            self.answers.extend(self.works(&[LeaderToPrimary]).then_some(self.time + LEASE));
        }
        if self.works(&[PrimaryPaused, PrimaryToStandby]) {
            self.asked_at = self.time;
        }
        if self.works(&[PrimaryPaused, PrimaryToStandby]) && self.row.is_leased_by(STANDBY, NUMBER, PRIMARY) {
            (self.granted_at, self.copied_at) = (self.time, self.time);
            self.answers.extend(self.works(&[StandbyToPrimary]).then_some(self.time + LEASE));
        }
        if self.works(&[LeaderToStandby, NoQuorum]) {
            self.row = volume;
        }
        if !self.works(&[NoQuorum]) {
            self.observed.forget_silence();
            return None;
        }
        if self.works(&[StandbyToLeader]) {
            let ready_for = self.row.takeover().filter(|_| self.time >= self.granted_at + LEASE_WITH_MARGIN).map(|own| own.started_at);
            let quiet_for = self.time - self.asked_at;
            let mut copy = CopyStatus {
                age: self.time - self.copied_at,
                quiet_for,
                ready_for,
                since_grant: Some(self.time - self.granted_at),
                is_primary_asking: quiet_for < Duration::from_secs(4),
                ..fresh_copy()
            };
            if self.is_standby_old {
                copy.age = self.time;
                copy.quiet_for = self.time - self.granted_at;
                copy.since_grant = None;
                copy.is_primary_asking = false;
            }
            self.observed.record_copy(STANDBY, copy, now);
        }
        self.observed.watch(&self.state, &Set::all(&self.state), now);
        let (step, command) = self.decide(takeover::next_step)?;
        self.state.must(command);
        Some(step)
    }

    /// The steps of the leader within this time.
    fn run(&mut self, seconds: u64) -> Vec<Step> {
        (0..seconds * 2).filter_map(|_| self.step()).collect()
    }

    fn decide<T>(&self, decide: impl FnOnce(&Situation<'_>) -> T) -> T {
        let set = Set::all(&self.state).remove(0);
        let seen = self.observed.of(&set, self.start + self.time);
        let now = Timestamp(0) + self.time;
        decide(&Situation { state: &self.state, set: &set, seen: &seen, misfits: &Misfits::new(), indispensable: &[], now })
    }

    fn force(&mut self) -> Result<(), Refusal> {
        let command = self.decide(|situation| requests::force(situation, None))?;
        if let Some(command) = command {
            self.state.must(command);
        }
        Ok(())
    }
}

#[test]
fn the_old_primary_never_has_a_lease_after_a_failover() {
    let mut failovers = 0;
    for seed in 0..150 {
        let (mut world, mut random) = (World::new(StandbyPolicy::default()), seed);
        for _ in 0..1200 {
            random = split_mix(random);
            match random % 200 {
                0..8 => world.faults ^= 1 << (random % 200),
                // Another server leads.
                8 => world.observed = Observed::default(),
                // The standby's agent restarts.
                9 => world.granted_at = world.time,
                10 if !world.decide(|situation| situation.seen.is_asking) => drop(world.force()),
                _ => {}
            }
            failovers += usize::from(world.step() == Some(Step::Promote));
            let newest = world.answers.iter().copied().fold(world.lease, Duration::max);
            assert!(world.volume().node == PRIMARY || newest < world.time, "two writers at {:?} with the seed {seed}", world.time);
            if let Some(failover) = world.volume().standby.as_ref().unwrap().failovers.last() {
                let until = failover.loss.and_then(|loss| loss.until());
                assert!(until >= Some(Timestamp(0) + newest), "the stated loss ends too early with the seed {seed}");
            }
        }
    }
    assert!(failovers > 30, "only {failovers} seeds have a failover");
}

#[test]
fn a_dead_primary_is_replaced_in_time_also_under_a_new_leader_and_the_loss_is_recorded() {
    for changes_leader in [false, true] {
        let mut world = World::new(StandbyPolicy::default());
        assert_eq!(world.run(100), []);
        world.fail(&[Fault::PrimaryPaused]);
        if changes_leader {
            world.observed = Observed::default();
        }
        assert_eq!(world.run(34), []);
        assert_eq!(world.run(3), [Step::Begin(TakeoverKind::Automatic), Step::Promote]);
        let volume = world.volume();
        assert_eq!((volume.node, volume.copy, volume.is_held, volume.operation), (STANDBY, NUMBER, false, None));
        let loss = volume.standby.as_ref().and_then(|standby| standby.failovers.last()?.loss).unwrap();
        assert_eq!(loss.copied_at, Timestamp(0) + Duration::from_secs(100));
        assert_eq!(loss.until().unwrap().since(loss.copied_at).as_secs(), LEASE.as_secs() + 1);
    }
}

#[test]
fn the_leader_or_the_standby_alone_keeps_the_lease_valid() {
    for faults in [&[Fault::NoQuorum][..], &[Fault::PrimaryToLeader], &[Fault::PrimaryToStandby, Fault::StandbyToLeader]] {
        let mut world = World::new(StandbyPolicy::default());
        world.fail(faults);
        assert_eq!(world.run(200), []);
        world.fail(&[]);
        assert_eq!(world.run(1), []);
        assert!(world.lease > world.time + LEASE / 2);
    }
}

#[test]
fn an_old_copy_is_used_only_when_an_operator_accepts_the_loss() {
    let mut world = World::new(StandbyPolicy::default());
    world.fail(&[Fault::PrimaryToStandby]);
    world.run(310);
    world.fail(&[Fault::PrimaryPaused]);
    assert_eq!(world.run(100), []);
    let refusal = world.decide(|situation| requests::switch(situation, None, SwitchCause::Request)).unwrap_err();
    assert!(refusal.to_string().contains("lacks up to 5m20s of writes"), "{refusal}");
    world.force().unwrap();
    assert_eq!(world.run(2), [Step::Promote]);
}

#[test]
fn a_primary_that_returns_before_the_promotion_keeps_its_volume() {
    let mut world = World::new(StandbyPolicy::default());
    world.fail(&[Fault::PrimaryPaused, Fault::LeaderToStandby]);
    assert_eq!(world.run(40), [Step::Begin(TakeoverKind::Automatic)]);
    world.fail(&[]);
    assert_eq!(world.run(100), [Step::Abandon(Setback::PrimaryIsBack)]);
    assert!(world.volume().node == PRIMARY && !world.volume().is_held && world.lease > world.time);
}

#[test]
fn after_an_outage_of_the_whole_site_a_copy_is_used_unless_the_primary_had_run_without_it() {
    for has_run_alone in [false, true] {
        let mut world = World::new(StandbyPolicy::default());
        if has_run_alone {
            world.fail(&[Fault::PrimaryToStandby, Fault::StandbyToLeader]);
            world.run(600);
        }
        let standby = world.decide(|situation| status::updated(situation, None, Duration::MAX));
        world.state.must(Write::put(Volume { standby: Some(Arc::new(standby)), ..Volume::clone(&world.volume()) }).into());
        world.fail(&[Fault::PrimaryPaused]);
        (world.time, world.observed) = (world.time + Duration::from_secs(3600), Observed::default());
        assert_eq!(world.run(40).contains(&Step::Promote), !has_run_alone);
    }
}

#[test]
fn an_old_standby_keeps_a_primary_without_its_agent_until_the_machine_dies() {
    let mut world = World { is_standby_old: true, ..World::new(StandbyPolicy::default()) };
    world.fail(&[Fault::PrimaryToLeader]);
    assert_eq!(world.run(20), []);
    world.state.must(Command::SetSuspectNodes { suspect: vec![PRIMARY], recovered: Vec::new() });
    assert_eq!(world.run(100), []);
    world.fail(&[Fault::PrimaryPaused]);
    assert_eq!(world.run(34), []);
    assert_eq!(world.run(3), [Step::Begin(TakeoverKind::Automatic), Step::Promote]);
}

#[test]
fn an_old_standby_does_not_keep_a_primary_whose_agent_asks_for_no_lease() {
    let mut world = World { is_standby_old: true, ..World::new(StandbyPolicy::default()) };
    world.fail(&[Fault::PrimaryToLeader]);
    assert_eq!(world.run(40), [Step::Begin(TakeoverKind::Automatic)]);
}
