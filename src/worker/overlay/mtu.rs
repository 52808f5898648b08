//! Finds the largest packet that a path carries inside the tunnel. A pure state machine.
//!
//! A check sends one ping of the full size. If that is lost, it sends pings of many sizes at once, so a path that drops large packets
//! silently is measured within seconds.

use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// How long the pings of one round may take.
const ROUND: Duration = Duration::from_millis(900);

/// The number of rounds with all sizes. A path under load loses some pings of any size.
const ROUNDS: u8 = 3;

/// WireGuard pads packets to a multiple of this.
const PADDING: u16 = 16;

const SMALLEST: u16 = 640;

#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    Wait,
    /// Send a ping of the full size, and a probe outside the tunnel.
    Begin,
    Ping(Vec<u16>),
}

#[derive(Debug)]
pub struct MtuFinder {
    /// The MTU of the interface.
    full: u16,
    mtu: u16,
    next_at: Instant,
    /// The running check: its round, and the largest ping that was answered.
    check: Option<(u8, u16)>,
}

impl MtuFinder {
    pub fn new(full: u16, now: Instant) -> Self {
        Self { full, mtu: full, next_at: now, check: None }
    }

    pub fn mtu(&self) -> u16 {
        self.mtu
    }

    /// For a new path.
    pub fn restart(&mut self, now: Instant) {
        (self.check, self.next_at) = (None, now);
    }

    pub fn answered(&mut self, size: u16) {
        if let Some((_, largest)) = &mut self.check {
            *largest = size.min(self.full).max(*largest);
        }
    }

    /// `known_limit` is asked at the end of a check: what the kernel has learned about the path outside the tunnel.
    pub fn step(&mut self, now: Instant, known_limit: &dyn Fn() -> Option<u16>) -> Action {
        if now < self.next_at {
            return Action::Wait;
        }
        self.next_at = now + ROUND;
        let Some((round, largest)) = self.check else {
            self.check = Some((0, 0));
            return Action::Begin;
        };
        if largest < self.full && round < ROUNDS {
            self.check = Some((round + 1, largest));
            return Action::Ping(self.sizes_above(largest));
        }
        // Without any answer the path is dead, or the peer ignores pings.
        let measured = if largest >= SMALLEST { largest } else { self.mtu };
        let limit = known_limit().filter(|limit| *limit < self.full).map_or(self.full, |limit| limit - limit % PADDING);
        (self.mtu, self.check, self.next_at) = (measured.min(limit).max(SMALLEST), None, now + CHECK_INTERVAL);
        Action::Wait
    }

    /// The largest first: a full queue drops the last ones.
    fn sizes_above(&self, answered: u16) -> Vec<u16> {
        let is_tried = |size: &u16| size.is_multiple_of(if (1152..=1504).contains(size) { PADDING } else { 128 });
        std::iter::once(self.full).chain((SMALLEST.max(answered + 1)..self.full).rev().filter(is_tried)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a check on a path that drops the first `lost` pings, and those above `passes`. Returns the MTU and the number of pings.
    fn check(finder: &mut MtuFinder, passes: u16, lost: usize, known_limit: u16) -> (u16, usize) {
        let mut count = 0;
        loop {
            let sizes = match finder.step(finder.next_at, &|| Some(known_limit)) {
                Action::Wait => return (finder.mtu(), count),
                Action::Begin => vec![1420],
                Action::Ping(sizes) => sizes,
            };
            for size in sizes {
                count += 1;
                if size <= passes && count > lost {
                    finder.answered(size);
                }
            }
        }
    }

    #[test]
    fn a_small_mtu_is_found_and_is_not_confused_with_loss() {
        let mut finder = MtuFinder::new(1420, Instant::now());
        assert_eq!(check(&mut finder, 1420, 0, 1440), (1420, 1));
        assert_eq!(check(&mut finder, 1420, 5, 1440).0, 1420);
        assert_eq!(check(&mut finder, 1420, 0, 1340), (1328, 1), "routers fragment, and say so");
        assert_eq!(check(&mut finder, 1240, 0, 1440).0, 1232, "large packets vanish");
        assert_eq!(check(&mut finder, 0, 0, 1440).0, 1232, "no answer says nothing");
        assert_eq!(check(&mut finder, 1420, 0, 1420).0, 1420);
    }
}
