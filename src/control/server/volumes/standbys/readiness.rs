//! The one test that says whether a standby can take over now.

use std::time::Duration;

use super::observed::SeenStandby;
use super::set::{Misfits, Set, Situation};
use crate::downloads::volumes::{Images, images_on};
use crate::volumes::moves::start::check_target;
use pannier_model::standby::{CopyDefect, CopyStatus, Readiness};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{NodeId, NodeStatus};
use pannier_state::State;
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;

/// Copies count as failing after this time. A single failure is normal, for example when a task starts.
pub(super) const FAILING_AFTER: Duration = Duration::from_secs(10);

/// A download that cannot succeed has usually failed within this time.
pub(super) const DOWNLOAD_VERDICT: Duration = Duration::from_secs(30);

/// Copies that fail after a longer silence of the primary say nothing about the standby.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// Runs the scheduler for each eligible standby.
pub(super) fn misfits(state: &State, set: &Set<'_>, now: Timestamp) -> Misfits {
    let eligible = set.standby_ids().filter_map(|id| state.node(id)).filter(|node| node.is_placeable());
    eligible.filter_map(|node| Some((node.id, check_target(state, &set.volumes, node, now).err()?.to_string()))).collect()
}

impl Situation<'_> {
    /// The first obstacle that applies. Those that a further copy would remove come last.
    pub fn readiness(&self, id: NodeId) -> Readiness {
        let Some(node) = self.state.node(id).filter(|node| node.status == NodeStatus::Ready) else { return Readiness::NoAnswer };
        let Some(standby) = self.seen.standbys.get(&id) else { return Readiness::NoAnswer };
        if standby.copy.defect == Some(CopyDefect::Damaged) {
            Readiness::Damaged
        } else if !node.is_placeable() {
            Readiness::NotEligible
        } else if self.misfits.contains_key(&id) {
            Readiness::CannotRunJobs
        } else if self.lacks_images(id, standby) {
            Readiness::LacksImages
        } else if standby.copy.defect == Some(CopyDefect::NoRoom) {
            Readiness::NoRoom
        } else if self.complete_copy(id).is_none() {
            Readiness::NoCopy
        } else if self.is_behind(standby) {
            Readiness::Behind
        } else {
            Readiness::Ready
        }
    }

    fn lacks_images(&self, node: NodeId, standby: &SeenStandby) -> bool {
        match images_on(self.state, &self.set.volumes, node) {
            Images::Present => false,
            Images::Failed(_) => true,
            // Each new instance has a new download, which will probably fail like the last one.
            Images::Pending => {
                let has_lacked = self.set.standby.nodes.iter().any(|own| own.node == node && own.readiness == Readiness::LacksImages);
                has_lacked && standby.downloading_for < DOWNLOAD_VERDICT
            }
        }
    }

    fn is_behind(&self, standby: &SeenStandby) -> bool {
        let policy = self.set.standby.policy;
        let lag = self.lag(&standby.copy);
        let is_late = standby.failing_for >= FAILING_AFTER || lag.saturating_sub(FAILING_AFTER) > policy.interval.saturating_mul(2);
        lag > policy.max_lag || (is_late && self.seen.is_alive() && self.seen.silence < MAX_SILENCE)
    }

    pub fn is_downloading(&self, node: NodeId) -> bool {
        images_on(self.state, &self.set.volumes, node) == Images::Pending
    }

    /// What keeps a standby from taking over, with the cause, such as `n2 is behind: ...`.
    pub fn explain(&self, node: NodeId, readiness: Readiness) -> Option<String> {
        let mut text = format!("{} {}", self.name_of(node), readiness.obstacle()?);
        let copy = self.seen.standbys.get(&node).map(|standby| &standby.copy);
        let max_lag = self.set.standby.policy.max_lag;
        if readiness == Readiness::Behind && copy.is_some_and(|copy| self.lag(copy) > max_lag) {
            text = format!("{text} by more than {}, so its copy would not be used by itself", go_duration::format(max_lag));
        }
        if readiness == Readiness::NoCopy
            && let Some(missing) = copy.and_then(|copy| self.missing_data(copy))
        {
            text = format!("{text} ({missing})");
        }
        let cause = match readiness {
            Readiness::CannotRunJobs => self.misfits.get(&node).map(String::as_str),
            Readiness::LacksImages => match images_on(self.state, &self.set.volumes, node) {
                Images::Failed(cause) => Some(cause),
                Images::Present | Images::Pending => None,
            },
            Readiness::NoCopy | Readiness::Behind | Readiness::Damaged | Readiness::NoRoom => copy.and_then(|copy| copy.failure.as_deref()),
            Readiness::Unknown | Readiness::Ready | Readiness::NoAnswer | Readiness::NotEligible => None,
        };
        Some(match cause {
            Some(cause) => format!("{text}: {cause}"),
            None => text,
        })
    }

    /// Says which data a copy lacks, and why that affects the set's other volumes. `None` if it has no volume, and none was restored.
    fn missing_data(&self, copy: &CopyStatus) -> Option<String> {
        let copied_at = self.now - copy.age;
        let has_others = self.set.volumes.iter().any(|volume| copy.has(volume));
        let mut missing = Vec::new();
        for volume in self.set.volumes.iter().filter(|volume| !copy.has(volume)) {
            let restored_at = self.state.object::<Backups>(&BackupSubject::Volume(volume.id)).and_then(|backups| backups.restored_at);
            if restored_at.is_some_and(|at| at > copied_at) {
                missing.push(format!("the restored data of {}", volume.name));
            } else if has_others {
                missing.push(format!("the data of {}", volume.name));
            }
        }
        if missing.is_empty() {
            return None;
        }
        let effect = if has_others { ", and volumes that are used together can only fail over together" } else { "" };
        Some(format!("it has not yet received {}{effect}", missing.join(" and ")))
    }

    /// The standbys that answer, the best one first.
    pub fn ranked(&self) -> Vec<NodeId> {
        let mut standbys: Vec<_> = self.seen.standbys.iter().collect();
        standbys.sort_by_cached_key(|(node, standby)| {
            let rank: u8 = match self.readiness(**node) {
                Readiness::Ready => 0,
                Readiness::Behind => 1,
                Readiness::NoRoom => 2,
                Readiness::Damaged => 4,
                _ => 3,
            };
            (rank, standby.copy.age)
        });
        standbys.into_iter().map(|(node, _)| *node).collect()
    }
}
