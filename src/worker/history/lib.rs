//! Measurements of the last eight days, in memory.
//!
//! ```text
//!  node:    Round, every 10 s --> Store --Query--> Response        Store <--> file, at a clean stop and at the start
//!  server:  Response of each node --> Merger --> Response
//! ```
//!
//! A [`Store`] has a series for the machine, for each group, for each task of a group, and for each allocation. Those of groups and tasks
//! are sums over their instances, so they outlive the instances. This crate has no clock and no I/O.

mod file;
mod merge;
mod metric;
mod query;
mod ring;
mod round;
mod store;
#[cfg(test)]
mod tests;

pub use file::DamagedFile;
pub use merge::{Absence, Collected, Merger, Response, Series};
pub use metric::Metric;
pub use query::{GroupBy, Key, Query, Source, Window};
pub use round::{Round, Sample};
pub use store::Store;

/// Seconds between two samples.
pub const INTERVAL: u32 = 10;

/// A resolution at which values are kept.
#[derive(Clone, Copy)]
struct Tier {
    /// The length of a slot.
    seconds: u32,
    slots: u16,
}

/// An hour, a day and eight days.
const TIERS: [Tier; 3] = [Tier { seconds: INTERVAL, slots: 360 }, Tier { seconds: 300, slots: 288 }, Tier { seconds: 3600, slots: 192 }];

impl Tier {
    /// In seconds.
    fn span(self) -> u32 {
        self.seconds * u32::from(self.slots)
    }
}
