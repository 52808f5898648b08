//! What a job asks for in its block `standby`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use pannier_util::go_duration;

/// A standby asks for the next copy this long before its own is as old as the interval.
const TRANSFER_TIME: Duration = Duration::from_secs(5);

const MAX_COPIES: u32 = 3;
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MIN_FAILOVER_AFTER: Duration = Duration::from_secs(30);

/// The block `standby`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyPolicy {
    /// With 0, the volume only has snapshots, for its backups.
    pub copies: u32,
    pub interval: Duration,
    pub failover: FailoverMode,
    /// A copy that is further behind is not used without an operator.
    pub max_lag: Duration,
    pub failover_after: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailoverMode {
    #[default]
    Auto,
    Manual,
}

impl Default for StandbyPolicy {
    fn default() -> Self {
        let [interval, max_lag, failover_after] = [10, 300, 35].map(Duration::from_secs);
        Self { copies: 1, interval, failover: FailoverMode::Auto, max_lag, failover_after }
    }
}

impl StandbyPolicy {
    /// The time from one request for a copy to the next.
    pub fn copy_period(&self) -> Duration {
        self.interval.saturating_sub(TRANSFER_TIME).max(self.interval / 2)
    }

    /// The invalid attributes, each with its problem.
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        let at_least = |least: Duration| format!("must be at least {}", go_duration::format(least));
        let least_lag = self.interval.saturating_mul(2).max(MIN_FAILOVER_AFTER);
        [
            (self.copies > MAX_COPIES, "copies", format!("must be at most {MAX_COPIES}")),
            (self.interval < MIN_INTERVAL, "interval", at_least(MIN_INTERVAL)),
            (self.max_lag < least_lag, "max_lag", format!("{} with this interval", at_least(least_lag))),
            (
                self.failover_after < MIN_FAILOVER_AFTER,
                "failover_after",
                format!("{}, so that the old tasks have stopped", at_least(MIN_FAILOVER_AFTER)),
            ),
        ]
        .into_iter()
        .filter_map(|(is_invalid, name, problem)| is_invalid.then_some((name, problem)))
        .collect()
    }
}

impl FailoverMode {
    pub const NAMES: [(&'static str, Self); 2] = [("auto", Self::Auto), ("manual", Self::Manual)];

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].0
    }
}
