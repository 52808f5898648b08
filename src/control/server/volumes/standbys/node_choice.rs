//! Chooses the standbys of a set. A standby stays until enough others can take over, so a set may have more than its policy asks for.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use super::assignment::unsuitable;
use super::set::Situation;
use crate::volumes::moves::start::check_target;
use pannier_model::standby::{Readiness, StandbyNode, btrfs_problem};
use pannier_model::{Node, NodeStatus};

/// A standby that is down gets a successor after this time. One that only reboots needs none.
const REPLACED_AFTER: Duration = Duration::from_secs(120);
const REPLACED_IN_MAINTENANCE: Duration = Duration::from_secs(10 * 60);

/// How many nodes are tried in one search. Each one takes runs of the scheduler.
const MAX_CANDIDATES: usize = 16;

pub(super) struct Choice {
    pub nodes: Vec<StandbyNode>,
    /// Why there are too few, or why one of them is a poor choice.
    pub shortage: Option<String>,
}

pub(super) fn choose(situation: &Situation<'_>) -> Choice {
    let Situation { state, set, now, .. } = *situation;
    let wanted = set.standby.policy.copies as usize;
    let mut nodes = kept(situation);
    if wanted == 0 || unsuitable(state, &set.volumes).is_some() {
        return Choice { nodes, shortage: None };
    }
    let working = nodes.iter().filter(|own| !needs_successor(situation, own)).count();
    let staying = nodes.iter().filter(|own| is_lasting(situation, own)).count();
    // A successor may turn out to be no better, for example without an imported image. The data must not spread to all nodes then.
    let eligible = nodes.iter().filter(|own| state.node(own.node).is_some_and(|node| node.is_placeable())).count();
    let goal = nodes.len() + wanted.saturating_sub(staying).min((2 * wanted).saturating_sub(eligible));
    let generations = set.volumes.iter().map(|volume| state.last_generation(volume));
    let mut number = generations.chain(set.standby.nodes.iter().map(|own| own.number)).fold(0, u32::max);
    let mut first_reason = None;
    for node in candidates(situation, &nodes) {
        if nodes.len() >= goal {
            break;
        }
        if working >= wanted && situation.is_indispensable(node.id) {
            continue;
        }
        let misfit = || check_target(state, &set.volumes, node, now).err().map(|error| error.to_string());
        if let Some(reason) = lack_of(node).map(str::to_owned).or_else(misfit) {
            first_reason.get_or_insert_with(|| format!("no node is suitable; {}: {reason}", node.name));
            continue;
        }
        let Some(next) = number.checked_add(1) else { break };
        number = next;
        nodes.push(StandbyNode { node: node.id, number, assigned_at: now, readiness: Readiness::Unknown });
    }
    let shortage = if nodes.len() < wanted {
        Some(first_reason.unwrap_or_else(|| "no other node is ready and eligible".to_owned()))
    } else {
        nodes.iter().find_map(|own| drawback(state.node(own.node)?))
    };
    Choice { nodes, shortage }
}

fn lack_of(node: &Node) -> Option<&str> {
    if node.is_metered { Some("it has a metered link") } else { btrfs_problem(node) }
}

fn drawback(node: &Node) -> Option<String> {
    Some(format!("its standby {} is not suitable: {}", node.name, lack_of(node)?))
}

/// The current standbys that stay.
fn kept(situation: &Situation<'_>) -> Vec<StandbyNode> {
    let Situation { state, set, seen, .. } = *situation;
    let wanted = set.standby.policy.copies as usize;
    let mut nodes = set.standby.nodes.clone();
    nodes.retain(|own| state.node(own.node).is_some() && !is_number_taken(situation, own));
    let is_sound = |own: &StandbyNode| {
        situation.readiness(own.node) == Readiness::Ready && !situation.is_downloading(own.node) && is_lasting(situation, own)
    };
    let sound: Vec<_> = nodes.iter().copied().filter(is_sound).take(wanted).collect();
    // A switch needs both of its nodes. While the primary is silent, any standby may have the newest data.
    let may_drop = wanted == 0 || (seen.is_asking && set.standby.active_switch().is_none());
    if sound.len() == wanted && may_drop { sound } else { nodes }
}

/// Whether another copy has the standby's number. A restored state may name a standby whose copy was retired since.
fn is_number_taken(situation: &Situation<'_>, own: &StandbyNode) -> bool {
    let volumes = &situation.set.volumes;
    let mut copies = volumes.iter().flat_map(|volume| situation.state.copies_of_volume(volume.id));
    volumes.iter().any(|volume| volume.copy == own.number)
        || copies.any(|listed| listed.list.node == own.node && listed.copy.number == own.number && !listed.copy.is_received())
}

fn is_lasting(situation: &Situation<'_>, own: &StandbyNode) -> bool {
    !needs_successor(situation, own) && !should_be_witness(situation, own)
}

/// Whether the standby is needed for the quorum, and another node in its place would make the failover automatic.
fn should_be_witness(situation: &Situation<'_>, own: &StandbyNode) -> bool {
    let Situation { state, set, .. } = *situation;
    if !situation.prevents_automatic_failover(own.node) || situation.is_indispensable(set.primary()) {
        return false;
    }
    let others = state.nodes().filter(|node| node.id != set.primary() && !situation.is_indispensable(node.id));
    others.filter(|node| node.is_placeable() && lack_of(node).is_none()).count() >= set.standby.policy.copies as usize
}

fn needs_successor(situation: &Situation<'_>, own: &StandbyNode) -> bool {
    let Situation { state, set, now, .. } = *situation;
    let Some(node) = state.node(own.node) else { return true };
    if let Some(since) = state.maintenance_since(node) {
        return now.waited_since(since) >= REPLACED_IN_MAINTENANCE;
    }
    if node.status != NodeStatus::Ready {
        return now.waited_since(node.status_updated_at) >= REPLACED_AFTER;
    }
    let readiness = situation.readiness(own.node);
    let is_unfit = matches!(readiness, Readiness::NoRoom | Readiness::Damaged | Readiness::CannotRunJobs | Readiness::LacksImages);
    // Room often returns at once, so the problem must have been recorded before.
    !node.is_placeable() || lack_of(node).is_some() || (is_unfit && set.standby.problem.is_some())
}

/// The nodes that could become a standby, the best one first.
fn candidates<'a>(situation: &Situation<'a>, chosen: &[StandbyNode]) -> Vec<&'a Arc<Node>> {
    let state = situation.state;
    let Some(primary) = situation.primary() else { return Vec::new() };
    let mut nodes: Vec<_> = state.nodes().filter(|node| node.is_placeable() && !node.is_suspect).collect();
    nodes.retain(|node| node.id != primary.id && chosen.iter().all(|own| own.node != node.id));
    nodes.sort_by_cached_key(|node| {
        let free = node.resources.available().disk.0.saturating_sub(state.usage_of(node.id).map_or(0, |usage| usage.requested.disk.0));
        (
            lack_of(node).is_some(),
            node.is_short_of_disk(),
            situation.is_indispensable(node.id),
            node.datacenter != primary.datacenter,
            state.standby_volumes(node.id).count(),
            Reverse(free),
        )
    });
    nodes.truncate(MAX_CANDIDATES);
    nodes
}
