//! Chooses the path to one peer: its own addresses, its public one, or the relay. A pure state machine.
//!
//! WireGuard sends to where the last authentic packet came from. So it is enough that one side finds a path; the other one follows. A path
//! works as long as such packets arrive. Pings make sure that there are some.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The time between pings on a working path. They also keep the mappings of NATs.
const PING_INTERVAL: Duration = Duration::from_secs(8);

/// A path is dead after this time without a packet from the peer. The rest of 20 s is for finding another one.
const DEAD_AFTER: Duration = Duration::from_secs(12);

/// The time for one attempt of the first round.
const ATTEMPT: Duration = Duration::from_secs(1);

/// The time for one attempt of later rounds. Each path gets three, because WireGuard repeats a handshake only after 5 s.
const LATER_ATTEMPT: Duration = Duration::from_secs(2);

/// A trial sends one ping on a direct path, and returns to the relay after this time. If the ping arrives, both sides follow it.
const TRIAL: Duration = Duration::from_millis(30);

/// The pause between two series of trials. A NAT keeps an unanswered mapping for 30 s, so the trials of both sides meet.
const TRIAL_PAUSE: Duration = Duration::from_secs(25);

/// A trial may lose packets, so it waits while the relay carries more than this many bytes per second.
const BUSY: u64 = 16 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Direct(SocketAddr),
    Relay,
}

/// What the device says about the peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observation {
    pub target: Option<Target>,
    /// Counters of bytes.
    pub received: u64,
    pub sent: u64,
    pub has_session: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    pub target: Option<Target>,
    /// Remove the peer from the device and add it again. It then begins a handshake at once.
    pub restart: bool,
    /// Use another server for the relay.
    pub next_server: bool,
    pub ping: bool,
}

#[derive(Debug)]
pub struct PathFinder {
    candidates: Vec<SocketAddr>,
    state: State,
    received: u64,
    /// The path of the last packet from the peer.
    path: Option<Target>,
    heard_at: Instant,
    ping_at: Instant,
}

#[derive(Debug)]
enum State {
    Searching { attempts: VecDeque<Target>, next_at: Instant, is_first_round: bool },
    Direct,
    Relayed(Trials),
}

#[derive(Debug)]
struct Trials {
    count: usize,
    next_at: Instant,
    /// The end of the running trial.
    ends_at: Option<Instant>,
    /// When the traffic was last looked at, and its counter.
    traffic: (Instant, u64),
}

impl PathFinder {
    /// `known` is tried first. Of two peers, one must have a `delay`: handshakes that cross each other both fail.
    pub fn new(candidates: Vec<SocketAddr>, known: Option<Target>, seen: Observation, delay: Duration, now: Instant) -> Self {
        let mut finder = Self { candidates, state: State::Direct, received: seen.received, path: known, heard_at: now, ping_at: now };
        // A direct path of an earlier agent is left as it is.
        if !(seen.has_session && matches!(seen.target, Some(Target::Direct(_)))) {
            finder.search(known, None, seen.has_session, if known.is_some() { now } else { now + delay });
        }
        finder
    }

    /// `None`: no path works.
    pub fn path(&self) -> Option<Target> {
        self.path.filter(|_| !matches!(self.state, State::Searching { .. }))
    }

    /// Whether every path has failed.
    pub fn is_unreachable(&self) -> bool {
        matches!(self.state, State::Searching { is_first_round: false, .. })
    }

    /// Whether the relay works, and every direct path has failed twice since.
    pub fn needs_relay(&self) -> bool {
        matches!(&self.state, State::Relayed(trials) if trials.count > 2 * self.candidates.len())
    }

    /// When [`Self::step`] must be called. Otherwise once a second is enough.
    pub fn deadline(&self) -> Option<Instant> {
        match &self.state {
            State::Searching { next_at, is_first_round: true, .. } => Some(*next_at),
            State::Relayed(trials) => trials.ends_at,
            _ => None,
        }
    }

    /// Tells the peer at once about a new address or key of this node.
    pub fn ping_now(&mut self, now: Instant) {
        self.ping_at = now;
    }

    pub fn set_candidates(&mut self, candidates: &[SocketAddr], now: Instant) {
        if self.candidates == candidates {
            return;
        }
        let has = |list: &[SocketAddr]| matches!(self.path, Some(Target::Direct(used)) if list.iter().any(|one| one.ip() == used.ip()));
        let has_moved = has(&self.candidates) && !has(candidates);
        self.candidates = candidates.to_vec();
        match &mut self.state {
            State::Relayed(trials) => (trials.count, trials.next_at) = (0, now),
            State::Direct if !has_moved => {}
            _ => self.search(None, None, false, now),
        }
    }

    pub fn step(&mut self, seen: Observation, now: Instant) -> Effects {
        if std::mem::replace(&mut self.received, seen.received) != seen.received && seen.received > 0 {
            self.hear(seen, now);
        }
        let silence = now.saturating_duration_since(self.heard_at);
        if self.path().is_some() && silence >= DEAD_AFTER {
            // Another server may work at once.
            self.search(self.path.filter(|path| *path == Target::Relay), self.path, seen.has_session, now);
        }
        let is_ping_due = now >= self.ping_at || silence > PING_INTERVAL;
        let mut effects = match self.state {
            State::Searching { .. } => return self.attempt(seen, now),
            State::Direct => Effects::default(),
            State::Relayed(_) => self.try_direct(seen, is_ping_due, now),
        };
        // A ping through the relay right after a trial would lead the peer back there.
        if effects.target.is_none() && is_ping_due {
            (effects.ping, self.ping_at) = (true, now + PING_INTERVAL);
        }
        effects
    }

    fn hear(&mut self, seen: Observation, now: Instant) {
        self.heard_at = now;
        match (&self.state, seen.target) {
            (State::Relayed(Trials { ends_at: Some(_), .. }), _) | (State::Relayed(_), Some(Target::Relay)) | (_, None) => return,
            (_, Some(Target::Direct(_))) => self.state = State::Direct,
            (_, Some(Target::Relay)) => {
                let traffic = (now, seen.received + seen.sent);
                self.state = State::Relayed(Trials { count: 0, next_at: now + ATTEMPT, ends_at: None, traffic });
            }
        }
        if std::mem::replace(&mut self.path, seen.target) != seen.target {
            self.ping_at = now;
        }
    }

    fn search(&mut self, first: Option<Target>, dead: Option<Target>, has_session: bool, next_at: Instant) {
        let others = self.targets().filter(|target| Some(*target) != first && Some(*target) != dead);
        let mut attempts = VecDeque::new();
        for target in first.into_iter().chain(others).chain(dead.filter(|_| dead != first)) {
            // The first handshake may come before the peer knows this node. The relay may have to try several servers.
            let count = if target == Target::Relay { 4 } else { 1 + usize::from(!has_session) };
            attempts.extend(std::iter::repeat_n(target, count));
        }
        self.state = State::Searching { attempts, next_at, is_first_round: true };
    }

    fn targets(&self) -> impl Iterator<Item = Target> {
        self.candidates.iter().copied().map(Target::Direct).chain([Target::Relay])
    }

    fn attempt(&mut self, seen: Observation, now: Instant) -> Effects {
        if matches!(&self.state, State::Searching { attempts, next_at, .. } if attempts.is_empty() && now >= *next_at) {
            let attempts = self.targets().flat_map(|target| [target; 3]).collect();
            self.state = State::Searching { attempts, next_at: now, is_first_round: false };
        }
        let State::Searching { attempts, next_at, is_first_round } = &mut self.state else { return Effects::default() };
        if now < *next_at {
            return Effects::default();
        }
        *next_at = now + if *is_first_round { ATTEMPT } else { LATER_ATTEMPT };
        let (target, restart) = (attempts.pop_front(), *is_first_round && !seen.has_session);
        if restart {
            self.received = 0;
        }
        Effects { target, restart, next_server: target == Some(Target::Relay), ping: true }
    }

    fn try_direct(&mut self, seen: Observation, is_ping_due: bool, now: Instant) -> Effects {
        let State::Relayed(trials) = &mut self.state else { return Effects::default() };
        if let Some(end) = trials.ends_at {
            if now < end {
                return Effects::default();
            }
            trials.ends_at = None;
            // The device has the direct path either way. Only a packet that has arrived meanwhile shows that it works.
            if self.heard_at + TRIAL > end && seen.target != Some(Target::Relay) {
                self.hear(seen, now);
                return Effects::default();
            }
            return Effects { target: Some(Target::Relay), ..Effects::default() };
        }
        // The relay's own ping comes first, and must have returned before a trial.
        if is_ping_due {
            trials.next_at = trials.next_at.max(now + ATTEMPT);
        }
        if now < trials.next_at {
            return Effects::default();
        }
        let (since, before) = std::mem::replace(&mut trials.traffic, (now, seen.received + seen.sent));
        let is_busy = (seen.received + seen.sent).saturating_sub(before) > BUSY * now.duration_since(since).as_secs().max(1);
        let paths = self.candidates.len();
        let is_early = trials.count < 2 * paths;
        trials.next_at = now + ATTEMPT;
        if paths == 0 || (is_busy && !is_early) {
            trials.count = trials.count.max(2 * paths + 1);
            return Effects::default();
        }
        let target = Target::Direct(self.candidates[trials.count % paths]);
        trials.count += 1;
        if !is_early && trials.count.is_multiple_of(paths) {
            trials.next_at = now + TRIAL_PAUSE;
        }
        trials.ends_at = Some(now + TRIAL);
        self.ping_at = self.ping_at.max(now + ATTEMPT);
        Effects { target: Some(target), ping: true, ..Effects::default() }
    }
}

#[cfg(test)]
mod tests;
