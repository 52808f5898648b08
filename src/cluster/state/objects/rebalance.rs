//! The table with the latest run of `cluster rebalance`. It has at most one row.

use super::Object;
use pannier_model::rebalance::Rebalance;

impl Object for Rebalance {
    type Key = ();

    const NOUN: &str = "rebalancing";
    const SINCE: u32 = 8;
    /// The restore of a backup must not move instances.
    const IN_BACKUPS: bool = false;

    fn key(&self) {}

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::rebalance::{Gain, Move, Pin, PinnedGroup, Skip, Stage};
        use pannier_model::{AllocId, JobKey, NodeId};
        use pannier_util::clock::Timestamp;
        let job = JobKey::new("default", "web");
        let row = |stage| Move {
            alloc: AllocId(1),
            job: job.clone(),
            group: "g".into(),
            index: 2,
            source: NodeId(3),
            target: NodeId(4),
            gain: Gain::EmptiesNode,
            stage,
            download_error: Default::default(),
        };
        Self {
            packs: true,
            moves: vec![row(Stage::Moving(Timestamp(5))), row(Stage::Skipped(Skip::Stopped)), row(Stage::Failed)],
            pinned: vec![PinnedGroup { job: job.clone(), group: "db".into(), reason: Pin::OverQuota }],
            started_at: Timestamp(6),
            updated_at: Timestamp(7),
            ..Self::default()
        }
    }
}
