//! The random decisions of the simulation itself, from its seed. The simulated programs draw from another stream, so a change of
//! the programs does not change the faults.

use std::ops::Range;
use std::time::Duration;

use pannier_util::random::split_mix;

#[derive(Debug)]
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(split_mix(seed))
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        split_mix(self.0)
    }

    /// A number of the range, which must not be empty.
    pub fn of(&mut self, range: Range<u64>) -> u64 {
        range.start + self.next() % (range.end - range.start)
    }

    pub fn index(&mut self, length: usize) -> usize {
        self.of(0..length as u64) as usize
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    /// Returns `true` this many times in a thousand.
    pub fn per_mille(&mut self, times: u64) -> bool {
        self.of(0..1000) < times
    }

    pub fn milliseconds(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.of(range))
    }
}
