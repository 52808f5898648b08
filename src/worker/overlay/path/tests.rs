use std::net::{IpAddr, Ipv4Addr};

use super::*;

const fn address(last: u8) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, last)), 4649)
}

const LAN: Target = Target::Direct(address(1));
const PUBLIC: Target = Target::Direct(address(2));

const TICK: Duration = Duration::from_millis(10);

/// A device whose peer answers pings on the paths that work. The finder is called as the controller calls it.
struct World {
    finder: PathFinder,
    seen: Observation,
    now: Instant,
    step_at: Instant,
    working: Vec<Target>,
    round_trip: Duration,
    answers: VecDeque<(Instant, Target)>,
    bytes_per_tick: u64,
    effects: Vec<Effects>,
}

impl World {
    fn new(working: &[Target]) -> Self {
        Self::adopting(working, Observation::default())
    }

    fn adopting(working: &[Target], seen: Observation) -> Self {
        let now = Instant::now();
        let finder = PathFinder::new(vec![address(1), address(2)], seen.target, seen, Duration::ZERO, now);
        let (working, answers, effects) = (working.to_vec(), VecDeque::new(), Vec::new());
        Self { finder, seen, now, step_at: now, working, round_trip: TICK, answers, bytes_per_tick: 0, effects }
    }

    fn tick(&mut self) {
        self.now += TICK;
        self.seen.sent += self.bytes_per_tick;
        while let Some((_, path)) = self.answers.pop_front_if(|(at, _)| *at <= self.now) {
            self.seen = Observation { target: Some(path), received: self.seen.received + 100, has_session: true, ..self.seen };
        }
        if self.now < self.step_at {
            return;
        }
        let effects = self.finder.step(self.seen, self.now);
        self.step_at = self.finder.deadline().unwrap_or(self.now + Duration::from_secs(1));
        if effects.restart {
            self.seen = Observation::default();
        }
        self.seen.target = effects.target.or(self.seen.target);
        if let Some(path) = self.seen.target.filter(|path| effects.ping && self.working.contains(path)) {
            self.answers.push_back((self.now + self.round_trip, path));
        }
        self.effects.push(effects);
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds * 100).for_each(|_| self.tick());
    }

    /// Returns the seconds until the path is in use.
    fn until(&mut self, path: Target) -> u64 {
        let start = self.now;
        while self.finder.path() != Some(path) {
            assert!(self.now - start < Duration::from_secs(100), "{:?}", self.finder);
            self.tick();
        }
        (self.now - start).as_secs()
    }
}

#[test]
fn the_best_working_path_is_taken_and_kept() {
    let all = [LAN, PUBLIC, Target::Relay];
    for (first, seconds) in [(0, 1), (1, 3), (2, 5)] {
        let mut world = World::new(&all[first..]);
        assert_eq!(world.until(all[first]), seconds);
        for _ in 0..20_000 {
            world.tick();
            assert_eq!(world.finder.path(), Some(all[first]));
        }
        assert_eq!(world.finder.needs_relay(), all[first] == Target::Relay);
    }
}

#[test]
fn a_dead_path_is_replaced_within_20_seconds_without_losing_the_session() {
    for moment in 0..9 {
        let mut world = World::new(&[LAN, Target::Relay]);
        world.finder.set_candidates(&[1, 2, 3, 4].map(address), world.now);
        world.run(10 + moment);
        (world.working, world.effects) = (vec![Target::Relay], Vec::new());
        assert!(world.until(Target::Relay) < 20);
        assert!(world.effects.iter().all(|effects| !effects.restart));
    }
}

#[test]
fn a_dead_relay_tries_another_server_first() {
    let mut world = World::new(&[Target::Relay]);
    world.run(20);
    world.working.clear();
    while world.finder.path().is_some() {
        world.tick();
    }
    assert_eq!(world.effects.last(), Some(&Effects { target: Some(Target::Relay), restart: false, next_server: true, ping: true }));
}

#[test]
fn a_quiet_relay_is_left_for_a_direct_path_and_a_busy_one_when_addresses_change() {
    for round_trip in [TICK, TICK * 30] {
        let mut world = World::new(&[Target::Relay]);
        world.round_trip = round_trip;
        world.run(60);
        world.working.push(PUBLIC);
        assert!(world.until(PUBLIC) <= 30);
    }
    let mut world = World::new(&[Target::Relay]);
    world.bytes_per_tick = 1000;
    world.run(60);
    world.working.push(PUBLIC);
    world.run(200);
    assert!(world.finder.needs_relay());
    world.finder.set_candidates(&[address(2)], world.now);
    assert!(world.until(PUBLIC) <= 2);
}

#[test]
fn a_peer_that_moves_is_followed_at_once() {
    let mut world = World::new(&[LAN]);
    world.run(5);
    world.working = vec![Target::Direct(address(9))];
    world.finder.set_candidates(&[address(9)], world.now);
    assert!(world.until(Target::Direct(address(9))) <= 2);
}

#[test]
fn an_unreachable_peer_is_reported_and_found_again() {
    let mut world = World::new(&[]);
    world.run(7);
    assert!(!world.finder.is_unreachable());
    world.run(100);
    assert!(world.finder.is_unreachable());
    world.working.push(PUBLIC);
    assert!(world.until(PUBLIC) < 20);
}

#[test]
fn an_adopted_direct_path_is_not_touched_and_an_adopted_relay_comes_first() {
    let seen = Observation { target: Some(PUBLIC), received: 500, sent: 500, has_session: true };
    let mut world = World::adopting(&[LAN, PUBLIC], seen);
    world.run(60);
    assert!(world.effects.iter().all(|effects| effects.target.is_none() && !effects.restart));
    assert_eq!(World::adopting(&[Target::Relay], Observation { target: Some(Target::Relay), ..seen }).until(Target::Relay), 1);
}
