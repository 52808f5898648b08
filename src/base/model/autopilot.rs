//! Cluster-wide settings for the maintenance of the servers (`/v1/operator/autopilot/configuration`).

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How long an operation that needs a healthy server waits for it. A forwarded request times out after twice this time.
pub const LATE_SERVER_WAIT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotConfig {
    /// Whether dead servers are removed automatically, as long as a quorum remains.
    pub cleanup_dead_servers: bool,
    /// A server that the leader has not heard from for longer than this is unhealthy.
    pub last_contact_threshold: Duration,
    /// A server that is more than this many entries behind is unhealthy.
    pub max_trailing_logs: u64,
    /// Dead servers are not removed if fewer voters than this would remain; 0 means three.
    pub min_quorum: u32,
    /// How long a new server must have kept up before it votes.
    pub server_stabilization: Duration,
    /// How long a server must have been silent to count as dead. Longer than a restart takes.
    pub dead_after: Duration,
    pub create_index: u64,
    pub modify_index: u64,
}

impl Default for AutopilotConfig {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            // Nomad's 200 ms is nearly the interval of our heartbeats.
            last_contact_threshold: Duration::from_secs(1),
            max_trailing_logs: 250,
            min_quorum: 0,
            // Nomad's default is 10 s. A learner that has kept up for this long has all that a voter needs.
            server_stabilization: Duration::from_secs(2),
            dead_after: Duration::from_secs(60),
            create_index: 1,
            modify_index: 1,
        }
    }
}
