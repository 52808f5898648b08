//! If the new node falls silent during a switch, the old node's own copy counts as its standby copy until it has received a newer one.
//!
//! The way back is then an ordinary failover, with its wait for the lease and its record of the loss.

use super::observed::Seen;
use super::set::Set;
use pannier_model::standby::has_keeper;
use pannier_state::State;
use pannier_util::clock::Timestamp;

impl Seen {
    pub(super) fn with_old_copy(mut self, state: &State, set: &Set<'_>, now: Timestamp) -> Self {
        let Some(handover) = set.volumes[0].reversible_handover() else { return self };
        // A primary of an earlier release may renew its lease alone until its first transfer.
        let needs_grant = state.node(set.primary()).is_some_and(|node| has_keeper(node) && !node.is_outdated());
        if self.is_alive() || !needs_grant {
            return self;
        }
        let Some(standby) = self.standbys.get_mut(&handover.from) else { return self };
        if set.volumes.iter().any(|volume| standby.copy.has(volume)) {
            return self;
        }
        let kept = set.volumes.iter().filter(|volume| state.handed_over_copy(volume).is_some_and(|old| old.list.node == handover.from));
        standby.copy.volumes = kept.map(|volume| (volume.id, volume.generation())).collect();
        // The clock of an earlier leader may have been ahead.
        standby.copy.age = now.since(handover.at).max(self.watched_for);
        self.old_copy_on = Some(handover.from);
        self
    }
}
