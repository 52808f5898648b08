//! The times for a node whose traffic is paid for. Together they keep an idle node below 50 MB a month: a request and its response take
//! about 550 bytes with all headers.
//!
//! The figure counts both directions. It excludes downloads, log sinks, backups, standbys, autoscaling by usage or requests, and an ingress
//! node's checks of addresses.
//!
//! A metered node is suspect after 3 minutes, and holds no pushed images. After a quick reboot, its tasks may wait about a minute. A task
//! with `stop_on_client_after` stops after that time, but not before 4 minutes. Its replacement starts after 250 seconds plus that time, so
//! it never runs twice.

use std::time::Duration;

/// The attribute of a node with the setting. It takes effect with [`crate::Node::is_metered`].
pub const ATTRIBUTE: &str = "network.metered";

/// Heartbeats also keep the mappings of NATs, which last for a few minutes.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The ttl of a heartbeat is this many intervals.
pub const INTERVALS_PER_TTL: u32 = 4;

/// How long a server holds a request of the node that waits for a change, and how often it asks the node about something unchanged.
pub const POLL: Duration = Duration::from_secs(30 * 60);

/// The node reports its usage at least about this often.
pub const USAGE_INTERVAL: Duration = Duration::from_secs(15 * 60);
