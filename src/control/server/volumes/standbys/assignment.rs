//! Decides which volumes form a set, and which standby copies are no longer needed.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::promotion;
use super::set::Set;
use crate::volumes::moves::start::used_together;
use pannier_model::standby::{Standby, StandbyPolicy, btrfs_problem};
use pannier_model::volume::{MKDIR_PLUGIN, VolumeStatus};
use pannier_model::volume_copy::NodeCopies;
use pannier_model::{NodeStatus, Volume};
use pannier_state::objects::Write;
use pannier_state::volume_copies::ListedCopy;
use pannier_state::{Command, JobFeature, State, VolumeFeature};
use pannier_util::clock::Timestamp;

/// Volumes that are used together, the oldest first, and the block that one of them has.
pub(super) struct Wanted<'a> {
    pub volumes: Vec<&'a Arc<Volume>>,
    policy: StandbyPolicy,
}

/// A volume that no job names keeps its policy, so that a purge of the job does not end its protection.
fn policy_of(state: &State, volume: &Volume) -> Option<StandbyPolicy> {
    let jobs = state.jobs_of_volume(volume);
    let requests = jobs.iter().flat_map(|job| &job.groups).flat_map(|group| group.volumes.values());
    let asked = requests.filter(|request| request.names(&volume.name)).find_map(|request| request.standby);
    asked.or_else(|| volume.standby.as_ref().filter(|_| jobs.is_empty()).map(|standby| standby.policy))
}

pub(super) fn wanted_sets(state: &State) -> Vec<Wanted<'_>> {
    let asking = state
        .jobs_with(JobFeature::VolumeStandby)
        .flat_map(|job| job.groups.iter().flat_map(|group| group.volumes.values()).map(move |request| (job, request)));
    let asked =
        asking.filter(|(_, request)| request.standby.is_some()).flat_map(|(job, request)| state.volumes_for(&job.key.namespace, request));
    let mut candidates: Vec<_> = asked.chain(state.volumes_with(VolumeFeature::Standby)).collect();
    candidates.sort_by_key(|volume| (volume.create_index, volume.id));
    candidates.dedup_by_key(|volume| volume.id);
    let mut asked: Vec<_> = candidates
        .into_iter()
        .filter(|volume| !volume.is_deleted())
        .filter_map(|volume| Some((volume, policy_of(state, volume)?)))
        .collect();
    // A volume that only wants snapshots follows the standby of its neighbour. One that no job names takes no other from its job.
    asked.sort_by_cached_key(|(volume, policy)| (state.jobs_of_volume(volume).is_empty(), policy.copies == 0));
    let (mut sets, mut taken) = (Vec::new(), BTreeSet::new());
    for (volume, policy) in asked {
        let mut volumes = if policy.copies == 0 { vec![volume] } else { used_together(state, volume) };
        if state.jobs_of_volume(volume).is_empty() {
            volumes = Set::of(state, volume).map_or(volumes, |set| set.volumes);
            volumes.retain(|other| state.jobs_of_volume(other).is_empty());
        }
        if !taken.contains(&volume.id) {
            volumes.retain(|volume| taken.insert(volume.id));
            volumes.sort_by_key(|volume| (volume.create_index, volume.id));
            sets.push(Wanted { volumes, policy });
        }
    }
    sets
}

impl Wanted<'_> {
    /// The set keeps the standbys of its oldest volume that has any.
    pub fn standby(&self) -> Standby {
        let assigned = self.volumes.iter().find(|volume| volume.standby_nodes().next().is_some());
        let stored = || self.volumes.iter().filter_map(|volume| volume.standby.as_deref());
        Standby {
            nodes: assigned.into_iter().flat_map(|volume| volume.standby_nodes()).copied().collect(),
            problem: self.volumes[0].standby.as_ref().and_then(|standby| standby.problem.clone()),
            unprotected_at: stored().filter_map(|standby| standby.unprotected_at).max(),
            is_unleased: stored().any(|standby| standby.is_unleased),
            lacks_witness: stored().any(|standby| standby.lacks_witness),
            shut_down_at: stored().filter_map(|standby| standby.shut_down_at).max(),
            switch: stored().find_map(|standby| standby.switch.clone()),
            ..Standby::new(self.policy, self.volumes[0].id)
        }
    }

    /// Whether its members or its policy are new.
    pub fn has_changed(&self) -> bool {
        let is_known = |standby: &Arc<Standby>| (standby.set, standby.policy) == (self.volumes[0].id, self.policy);
        !self.volumes.iter().all(|volume| volume.standby.as_ref().is_some_and(is_known))
    }

    /// `None` if all volumes have this value already.
    pub fn write(&self, standby: &Standby, now: Timestamp) -> Option<Command> {
        let of_volume = |volume: &Volume| {
            let mut failovers = volume.standby.as_ref().map(|own| own.failovers.clone()).unwrap_or_default();
            promotion::close_losses(&mut failovers, &standby.nodes, now);
            Some(Arc::new(Standby { failovers, ..standby.clone() }))
        };
        let changed = self.volumes.iter().filter(|volume| volume.standby != of_volume(volume));
        let writes: Vec<_> = changed.map(|volume| put(volume, of_volume(volume), now).into()).collect();
        (!writes.is_empty()).then_some(Command::WriteObjects { writes })
    }
}

fn put(volume: &Volume, standby: Option<Arc<Standby>>, now: Timestamp) -> Write<Volume> {
    Write::put(Volume { standby, modify_time: now, ..volume.clone() }).if_index(Some(volume.modify_index))
}

/// Takes the standby from the volumes whose jobs no longer ask for one. While their node is away, a standby may have their only data.
pub(super) fn removals(state: &State, wanted: &[Wanted<'_>], now: Timestamp) -> Vec<Command> {
    let kept: BTreeSet<_> = wanted.iter().flat_map(|set| &set.volumes).map(|volume| volume.id).collect();
    let needless = state.volumes_with(VolumeFeature::Standby).filter(|volume| !kept.contains(&volume.id) && is_settled(state, &[volume]));
    needless.map(|volume| put(volume, None, now).into()).collect()
}

/// Whether the node of the volumes works and has their data, so that a standby may be given up.
pub(super) fn is_settled(state: &State, volumes: &[&Arc<Volume>]) -> bool {
    volumes.iter().all(|volume| {
        state.node(volume.node).is_some_and(|node| node.status == NodeStatus::Ready && !node.is_suspect)
            && matches!(volume.status, VolumeStatus::Ready { .. })
            && (volume.is_in_image().is_some() || *volume.plugin != *MKDIR_PLUGIN)
            && !volume.is_deleted()
            && !volume.is_held
            && state.volume_conflict(volume).is_none()
    })
}

/// Why the volumes can have no snapshots.
pub(super) fn unsuitable(state: &State, volumes: &[&Arc<Volume>]) -> Option<String> {
    let node = state.node(volumes[0].node)?;
    let foreign = volumes.iter().find(|volume| *volume.plugin != *MKDIR_PLUGIN);
    let foreign = foreign.map(|volume| format!("its jobs also use the volume {}, which pannier does not store itself", volume.name));
    foreign.or_else(|| Some(format!("its node {} cannot make snapshots: {}", node.name, btrfs_problem(node)?)))
}

/// Whether a failover has left this copy. Its node may have died before it could report that the copy was in use.
fn may_have_lost_writes(volume: &Volume, listed: &ListedCopy<'_>) -> bool {
    let mut failovers = volume.standby.iter().flat_map(|standby| &standby.failovers);
    failovers.any(|failover| failover.loss.is_some() && failover.from == listed.list.node && failover.from_copy == listed.copy.number)
}

/// Retires the copies of former standbys, once their volume works without them and their successors have a copy. A copy without a
/// record stays: its node may run an older release, which would delete it at once.
pub(super) fn discards(state: &State) -> Vec<Command> {
    let is_replaced = |volume: &Volume| {
        volume.standby.as_ref().is_none_or(|standby| standby.policy.copies == 0)
            || state.copies_of_volume(volume.id).any(|listed| state.is_standby_copy(listed))
    };
    let is_needless = |listed: &ListedCopy<'_>| {
        if !listed.copy.is_received() || listed.copy.record.is_none() || listed.is_discarded() {
            return false;
        }
        let volume = state.volume(listed.copy.volume).filter(|volume| is_replaced(volume) && !may_have_lost_writes(volume, listed));
        volume.is_some_and(|volume| {
            volume.standby_on(listed.list.node).is_none() && !listed.is_named_by(volume) && is_settled(state, &[volume])
        })
    };
    let of_node = |list: &Arc<NodeCopies>| {
        let needless: Vec<_> = ListedCopy::all_of(list).filter(is_needless).map(|listed| listed.copy.key()).collect();
        let changed = (!needless.is_empty())
            .then(|| NodeCopies { discarded: [&list.discarded[..], &needless].concat(), ..NodeCopies::clone(list) })?;
        Some(Write::put(changed).if_index(Some(list.modify_index)).into())
    };
    state.lists_with_received_copies().filter_map(of_node).collect()
}
