//! Decides which volumes form a set, which nodes are its standbys, and what keeps it from being protected.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::observed::{FRESH_FOR, Seen};
use super::takeover::Set;
use crate::volumes::moves::start::{self, check_target, used_together};
use pannier_model::standby::{FailoverMode, Standby, StandbyNode, StandbyPolicy, UNPROTECTED_PRECISION, btrfs_problem};
use pannier_model::volume::{MKDIR_PLUGIN, VolumeStatus};
use pannier_model::volume_copy::NodeCopies;
use pannier_model::volume_move::{MovePhase, VolumeMove};
use pannier_model::{Node, NodeStatus, Text, Volume};
use pannier_state::objects::Write;
use pannier_state::volume_copies::ListedCopy;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;

/// A standby that is down is replaced after this time. One that only reboots keeps its copy.
const REPLACED_AFTER: Duration = Duration::from_secs(120);

/// A conversion that has failed is repeated after this time.
const CONVERSION_RETRY: Duration = Duration::from_secs(600);

/// How many nodes are tried in one search. Each one takes a run of the scheduler.
const MAX_CANDIDATES: usize = 16;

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
    let asking = state.jobs().flat_map(|job| job.groups.iter().flat_map(|group| group.volumes.values()).map(move |request| (job, request)));
    let asked =
        asking.filter(|(_, request)| request.standby.is_some()).flat_map(|(job, request)| state.volumes_for(&job.key.namespace, request));
    let mut candidates: Vec<_> = asked.chain(state.volumes().filter(|volume| volume.standby.is_some())).collect();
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
        Standby {
            nodes: assigned.into_iter().flat_map(|volume| volume.standby_nodes()).copied().collect(),
            problem: self.volumes[0].standby.as_ref().and_then(|standby| standby.problem.clone()),
            unprotected_at: self.volumes.iter().filter_map(|volume| volume.standby.as_ref()?.unprotected_at).max(),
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
            let failovers = volume.standby.as_ref().map(|own| own.failovers.clone()).unwrap_or_default();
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
    let needless = state.volumes().filter(|volume| volume.standby.is_some() && !kept.contains(&volume.id) && is_settled(state, &[volume]));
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
fn unsuitable(state: &State, volumes: &[&Arc<Volume>]) -> Option<String> {
    let node = state.node(volumes[0].node)?;
    let foreign = volumes.iter().find(|volume| *volume.plugin != *MKDIR_PLUGIN);
    let foreign = foreign.map(|volume| format!("its jobs also use the volume {}, which pannier does not store itself", volume.name));
    foreign.or_else(|| Some(format!("its node {} cannot make snapshots: {}", node.name, btrfs_problem(node)?)))
}

/// Whether the node has another copy with the standby's number. A restored state may name a standby whose copy was retired since.
fn is_number_taken(state: &State, volumes: &[&Arc<Volume>], standby: &StandbyNode) -> bool {
    let mut copies = volumes.iter().flat_map(|volume| state.copies_of_volume(volume.id));
    copies.any(|listed| listed.list.node == standby.node && listed.copy.number == standby.number && !listed.copy.is_received())
}

/// Adds and replaces standbys. Returns why there are too few, or why one could not run the jobs.
pub(super) fn choose_nodes(
    state: &State,
    volumes: &[&Arc<Volume>],
    standby: &mut Standby,
    indispensable: &[String],
    now: Timestamp,
) -> Option<String> {
    let (wanted, primary) = (standby.policy.copies as usize, state.node(volumes[0].node)?);
    standby.nodes.retain(|own| state.node(own.node).is_some() && volumes.iter().all(|volume| volume.copy != own.number));
    standby.nodes.retain(|own| !is_number_taken(state, volumes, own));
    standby.nodes.truncate(wanted);
    if wanted == 0 || unsuitable(state, volumes).is_some() {
        return None;
    }
    let check = |node: &Node| {
        if node.is_metered {
            return Err(format!("{}: it has a metered link", node.name));
        }
        let checked = btrfs_problem(node).map_or_else(|| check_target(state, volumes, node, now), |problem| Err(problem.to_owned()));
        checked.map_err(|reason| format!("{}: {reason}", node.name))
    };
    // A standby that is short of room keeps its copy, because the room often returns. One that is away gets some time.
    let (mut shortage, mut leaving) = (None, Vec::new());
    for node in standby.nodes.iter().filter_map(|own| state.node(own.node)) {
        if node.status != NodeStatus::Ready {
            leaving.extend((now.waited_since(node.status_updated_at) >= REPLACED_AFTER).then_some(node.id));
        } else if let Err(reason) = check(node) {
            leaving.extend((!node.is_placeable() || standby.problem.is_some()).then_some(node.id));
            shortage = Some(format!("its standby could not take over; {reason}"));
        }
    }
    let is_free = |node: &&Arc<Node>| node.id != primary.id && standby.nodes.iter().all(|own| own.node != node.id);
    let mut candidates: Vec<_> = state.nodes().filter(|node| node.is_placeable() && !node.is_suspect).filter(is_free).collect();
    candidates.sort_by_cached_key(|node| {
        let free = node.resources.available().disk.0.saturating_sub(state.usage_of(node.id).map_or(0, |usage| usage.requested.disk.0));
        let is_indispensable = indispensable.iter().any(|name| **name == *node.name);
        (
            node.is_metered || btrfs_problem(node).is_some(),
            is_indispensable,
            node.datacenter != primary.datacenter,
            state.standby_volumes(node.id).count(),
            Reverse(free),
        )
    });
    let (mut number, mut first_reason) = (volumes.iter().map(|volume| state.last_generation(volume)).max()?, None);
    for node in candidates.into_iter().take(MAX_CANDIDATES) {
        if standby.nodes.len() - leaving.len() >= wanted {
            break;
        }
        if let Err(reason) = check(node) {
            first_reason.get_or_insert(reason);
            continue;
        }
        if let Some(replaced) = (standby.nodes.len() == wanted).then(|| leaving.pop()).flatten() {
            standby.nodes.retain(|own| own.node != replaced);
            shortage = None;
        }
        number = number.checked_add(1)?;
        standby.nodes.push(StandbyNode { node: node.id, number, assigned_at: now });
    }
    let missing =
        first_reason.map_or_else(|| "no other node is ready and eligible".to_owned(), |reason| format!("no node is suitable; {reason}"));
    let is_quorum = |node: &&Arc<Node>| indispensable.iter().any(|name| **name == *node.name);
    let server = standby.nodes.iter().filter_map(|own| state.node(own.node)).find(is_quorum);
    let server = server.map(|node| {
        format!("its standby {} is also needed for the quorum, so the volume's tasks stop while it is away; use three servers", node.name)
    });
    (standby.nodes.len() < wanted).then_some(missing).or(shortage).or(server)
}

/// The latest move of one of the volumes into an image on their own node.
fn last_conversion<'a>(state: &'a State, volumes: &[&Arc<Volume>]) -> Option<&'a Arc<VolumeMove>> {
    volumes
        .iter()
        .filter_map(|volume| state.moves_of_volume(volume.id).next())
        .filter(|row| row.source == row.target)
        .max_by_key(|row| row.number)
}

/// The move that puts the volumes into images, if it is due.
pub(super) fn conversion(state: &State, volumes: &[&Arc<Volume>], now: Timestamp) -> Option<VolumeMove> {
    let plain: Vec<_> = volumes.iter().copied().filter(|volume| volume.is_in_image() == Some(false)).collect();
    plain.first()?;
    let has_just_failed = last_conversion(state, &plain)
        .is_some_and(|row| row.phase != MovePhase::Done && now.waited_since(row.updated_at) < CONVERSION_RETRY);
    // The stop of their instances would make a deployment fail.
    let mut jobs = volumes.iter().flat_map(|volume| state.jobs_of_volume(volume));
    let is_deploying = jobs.any(|job| state.latest_deployment(&job.key).is_some_and(|deployment| deployment.status.is_active()));
    let is_free = is_settled(state, volumes) && plain.iter().all(|volume| volume.operation.is_none());
    if has_just_failed || is_deploying || !is_free || unsuitable(state, volumes).is_some() {
        return None;
    }
    start::to(state, &plain, plain[0].node, now).ok()
}

/// Records that the primary runs while a standby does not hear from it.
pub(super) fn note_unprotected(standby: &mut Standby, seen: &Seen, now: Timestamp) {
    let in_contact = seen.copies.iter().filter(|(_, copy)| copy.quiet_for < UNPROTECTED_PRECISION / 2).count();
    let is_due = standby.unprotected_at.is_none_or(|at| now.waited_since(at) >= UNPROTECTED_PRECISION);
    if seen.is_asking && seen.watched_for >= 2 * FRESH_FOR && in_contact < standby.nodes.len() && is_due {
        standby.unprotected_at = Some(now);
    }
}

/// Its text changes only if the cause does, because each change is a write.
pub(super) fn problem(
    state: &State,
    volumes: &[&Arc<Volume>],
    standby: &Standby,
    seen: &Seen,
    shortage: Option<String>,
    now: Timestamp,
) -> Option<Text> {
    let is_plain = volumes.iter().any(|volume| volume.is_in_image() == Some(false));
    let conversion = last_conversion(state, volumes).filter(|_| is_plain).and_then(|row| match &row.phase {
        MovePhase::Failed(reason) => Some(format!(
            "it cannot be converted to Btrfs; {reason}; the next attempt follows within {}",
            go_duration::format(CONVERSION_RETRY)
        )),
        _ => None,
    });
    if let Some(problem) = unsuitable(state, volumes).or(conversion) {
        return Some(problem.into());
    }
    // A new leader has heard nothing yet.
    if !standby.nodes.is_empty() && seen.watched_for < 2 * FRESH_FOR && seen.copies.len() < standby.nodes.len() {
        return standby.problem.clone().filter(|_| standby.nodes.iter().all(|own| own.assigned_at < now));
    }
    let (set, max_lag) = (Set { volumes: volumes.to_vec(), standby }, standby.policy.max_lag);
    let of_node = |own: &StandbyNode| {
        let name = &state.node(own.node)?.name;
        let Some((_, copy)) = seen.copies.iter().find(|(node, _)| *node == own.node) else {
            return Some(format!("its standby {name} does not answer"));
        };
        let cause = copy.failure.as_ref().map(|failure| format!("; {failure}")).unwrap_or_default();
        if !set.is_complete(copy, now) {
            (now.waited_since(own.assigned_at) > max_lag).then(|| format!("its standby {name} has no complete copy{cause}"))
        } else if set.lag(copy, seen, now) > max_lag {
            Some(format!(
                "the copy on {name} is more than {} behind, so it would not be used by itself{cause}",
                go_duration::format(max_lag)
            ))
        } else if seen.silence >= standby.policy.failover_after && standby.policy.failover == FailoverMode::Manual {
            Some("its node does not answer, and its failover is manual".to_owned())
        } else {
            let text = format!(
                "its node gets no UDP answers from {name}, so its tasks would stop without a leader; check the firewalls between them"
            );
            (seen.is_asking && seen.unreachable.contains(&own.node)).then_some(text)
        }
    };
    standby.nodes.iter().find_map(of_node).or(shortage).map(Text::from)
}

/// Retires the copies of former standbys, once their volume works without them and their successors have a copy. A copy without a
/// record stays: its node may run an older release, which would delete it at once.
pub(super) fn discards(state: &State) -> Vec<Command> {
    let is_replaced = |volume: &Volume| {
        volume.standby.as_ref().is_none_or(|standby| standby.policy.copies == 0)
            || state.copies_of_volume(volume.id).any(|listed| state.is_standby_copy(listed))
    };
    let is_needless = |listed: &ListedCopy<'_>| {
        let volume = state
            .volume(listed.copy.volume)
            .filter(|_| listed.copy.is_received() && listed.copy.record.is_some() && !listed.is_discarded())
            .filter(|volume| is_replaced(volume));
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
    state.objects::<NodeCopies>().filter_map(of_node).collect()
}
