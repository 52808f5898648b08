//! Marks the failed placement of a run that no node could hold, even when empty.
//!
//! The mark is one of the suggested changes. A new field would keep a single server from going back to an earlier release.

use crate::Evaluation;
use crate::plan::PlacementMetrics;

/// The stored form of the mark. It never changes.
const MARK: &str = "add a node that can hold it: no node could, even when empty";

impl PlacementMetrics {
    pub fn mark_unplaceable(&mut self) {
        self.changes.push(MARK.into());
    }

    pub fn is_unplaceable(&self) -> bool {
        self.changes.iter().any(|change| **change == *MARK)
    }
}

impl Evaluation {
    /// Whether no node could hold an instance of one of the groups that it has not placed.
    pub fn is_unplaceable(&self) -> bool {
        self.failed_groups.values().any(|metrics| metrics.is_unplaceable())
    }
}
