//! Lets a burst of large jobs be registered before most of their instances are placed.
//!
//! Entries are applied one after another, and a large plan takes a hundred times as long as a registration. If plans kept pace, each
//! registration would wait for the instances of all earlier jobs. Delaying them loses no time: collected jobs are placed more cheaply.

use std::time::Duration;

use pannier_state::Change;
use pannier_state::store::Publication;
use pannier_util::clock::Timestamp;

/// A job with this many instances is large, and so is an entry with this many rows. Applying them takes milliseconds.
pub const LARGE: u64 = 500;

/// Large jobs that arrive within this time of each other are a burst. During a burst, this time passes between two large entries.
pub const INTERVAL: Duration = Duration::from_millis(200);

/// The recent large jobs and entries.
#[derive(Debug, Default)]
pub struct Burst {
    /// Number of large jobs that were registered since the last [`Self::advance`].
    arrived: usize,
    /// Whether a large entry was in flight at the last call. That time does not count: registrations wait behind the entry.
    is_applying: bool,
    /// Each of these times is forgotten after [`INTERVAL`].
    last_job: Option<Timestamp>,
    last_job_of_burst: Option<Timestamp>,
    last_entry: Option<Timestamp>,
}

impl Burst {
    pub fn note(&mut self, publication: &Publication) {
        let is_large_job =
            |change: &&Change| matches!(change, Change::Job { after: Some(job), registered: true, .. } if job.instances() >= LARGE);
        self.arrived += publication.changes.iter().flat_map(|entry| &entry.changes).filter(is_large_job).count();
    }

    /// `is_applying`: whether a large entry is in flight.
    pub fn advance(&mut self, now: Timestamp, is_applying: bool) {
        let was_applying = std::mem::replace(&mut self.is_applying, is_applying);
        for time in [&mut self.last_job, &mut self.last_job_of_burst, &mut self.last_entry] {
            if was_applying {
                *time = time.and(Some(now));
            }
            // A time in the future means that the clock was set back.
            time.take_if(|at| !(*at..*at + INTERVAL).contains(&now));
        }
        for _ in 0..std::mem::take(&mut self.arrived) {
            if self.last_job.replace(now).is_some() {
                self.last_job_of_burst = Some(now);
            }
        }
    }

    /// Records that a large entry is proposed.
    pub fn record_entry(&mut self, now: Timestamp) {
        self.last_entry = Some(now);
        self.is_applying = true;
    }

    /// The time until which large entries have to wait; `None` if they need not.
    pub fn delays_until(&self) -> Option<Timestamp> {
        Some(self.last_job_of_burst?.min(self.last_entry?) + INTERVAL)
    }
}
