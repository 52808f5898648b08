//! The metrics of a server's own work, with Nomad's names.

use std::sync::Arc;

use pannier_util::metrics::{Gauge, Registry, Timing};

pub struct ServerMetrics {
    /// Time from a proposal until its entry is durable on a quorum and applied.
    pub commits: Arc<Timing>,
    /// Like `commits`, but only for plans.
    pub plans: Arc<Timing>,
    /// Number of plans that are not applied yet.
    pub plans_under_way: Arc<Gauge>,
    /// Duration of one scheduling round over all due evaluations.
    pub decisions: Arc<Timing>,
}

impl ServerMetrics {
    pub fn new(metrics: &Registry) -> Self {
        Self {
            commits: metrics.timing("nomad.raft.commitTime", &[]),
            plans: metrics.timing("nomad.nomad.plan.submit", &[]),
            plans_under_way: metrics.gauge("nomad.nomad.plan.queue_depth", &[]),
            decisions: metrics.timing("nomad.nomad.worker.invoke_scheduler", &[]),
        }
    }
}
