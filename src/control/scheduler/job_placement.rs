//! Places the instances that the reconciliation of a job has asked for, group by group.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::Scheduler;
use super::decision::{Decision, Reconciled};
use super::feasibility::GroupProfile;
use super::group_placement::{self, GroupOutcome, GroupRequest, Live};
use super::packing::Fleet;
use super::preempt::Preemptor;
use super::quota::Budget;
use super::reconcile::{Context, GroupChanges, Instance, PredecessorAction, StopOrder};
use super::removed_groups::former_group;
use super::same_node::SameNode;
use super::silent_nodes::UnsteadyNodes;
use super::versions::{AllowedNodes, Versions};
use super::volumes::{self, JobVolumes};
use pannier_model::fit::Usage;
use pannier_model::plan::PlacementMetrics;
use pannier_model::scheduler_config::SchedulerAlgorithm;
use pannier_model::workflow::IndexSet;
use pannier_model::{Allocation, EvalId, Job, JobRef, JobType, NodeId, StopReason, TaskGroup, Text};

impl Scheduler {
    #[allow(clippy::too_many_arguments, reason = "one call, in one place")]
    pub(super) fn place_all(
        &mut self,
        context: &Context<'_>,
        eval: EvalId,
        seed: u128,
        reconciled: Vec<Reconciled<'_>>,
        mut same_node: Option<SameNode>,
        unsteady: &UnsteadyNodes,
        members: &BTreeSet<Text>,
        stopping: &[&Allocation],
        budget: &mut Budget<'_>,
        decision: &mut Decision,
    ) {
        let view = context.view;
        let job = &**context.job;
        let start = self.fleet.checkpoint();
        let evictions = self.residents.checkpoint();
        let newest = job.job_modify_index;
        let mut live = live_instances(&self.fleet, &reconciled);
        // Such runs often use more than they ask for, so they end sooner on all nodes than packed on one.
        let algorithm = if job.is_of_runs_api() { SchedulerAlgorithm::Spread } else { view.algorithm_in(&job.node_pool) };
        let preempts = view.config().preempts(job.job_type);
        let mut conditional_stops: Vec<StopOrder> = Vec::new();
        let mut lacks_capacity = false;
        // Building a map from a list takes far fewer comparisons of names than an insertion for each group.
        let mut counts_of_groups = Vec::with_capacity(reconciled.len());
        let mut queued_of_groups = Vec::with_capacity(reconciled.len());
        decision.placements.reserve(reconciled.iter().filter(|row| !row.changes.places.is_empty()).count());
        let mut volumes = JobVolumes::new(view);
        reconciled.iter().filter(|row| !row.group.volumes.is_empty()).for_each(|row| volumes.add_group(row.group, &row.profile));
        for (position, Reconciled { group, profile, changes }) in reconciled.into_iter().enumerate() {
            let joins_deployment = members.contains(&group.name) && !changes.holds_deployment;
            let deployment = if joins_deployment { decision.deployment } else { None };
            let replaces_silent = !changes.silent.is_empty() && job.job_type != JobType::System;
            let GroupChanges {
                stops,
                mut in_place,
                waiting_allocations,
                places,
                put_off,
                capacity,
                next_set,
                mut counts,
                keep,
                mut displaces,
                obstacle,
                ..
            } = changes;
            let wanted = Instance::number(&places);
            let has_canaries = places.iter().any(|place| place.canary && place.only_on.is_none());
            let mut queued = 0;
            budget.set_held(&self.held_quota(view, job, group, context.now));
            admit_in_place(budget, job, group, &mut in_place);
            let mut batches = batches(places);
            let mut same_node = if group.any_node { None } else { same_node.as_mut() };
            if matches!(same_node, Some(SameNode::Open(_))) {
                split_off_first(&mut batches);
            }
            let mut batches = VecDeque::from(batches);
            for number in 0_u64.. {
                let Some(Batch { spec, canary, places, held_nodes }) = batches.pop_front() else { break };
                let older = spec.and_then(|spec| view.job_spec(&spec));
                let own = older.as_ref().and_then(|older| Some((&**older, former_group(job, older, group)?)));
                let (job, group) = own.unwrap_or((job, group));
                let profile = if own.is_some() { self.profile(view, job, group) } else { Arc::clone(&profile) };
                let reference = job.reference();
                let salt = (seed as u64) ^ (eval.0 as u64) ^ position as u64 ^ number << 32;
                let deployment = if own.is_none() { deployment } else { None };
                self.load_neighbours(view, &profile);
                let allowed = held_nodes.map(AllowedNodes::Only).or_else(|| context.versions.nodes_for(job, group));
                let may_fall_back = allowed.is_some() && !canary && !group.run_once && job.job_type == JobType::Service;
                let asked = if may_fall_back { places.clone() } else { Vec::new() };
                let displaced = if own.is_none() { std::mem::take(&mut displaces) } else { Vec::new() };
                let avoided = self.avoided_nodes(view, job, group, context.now);
                let request = GroupRequest {
                    view,
                    job,
                    reference: &reference,
                    newest,
                    group,
                    position,
                    is_first: keep.is_empty() && number == 0,
                    profile: &profile,
                    eval,
                    deployment,
                    canary,
                    algorithm,
                    salt,
                    instance: None,
                    volumes: None,
                    same_node: same_node.as_deref(),
                    unsteady: Some(&unsteady.nodes).filter(|nodes| replaces_silent && !nodes.is_empty()),
                    failing: Some(&avoided.nodes).filter(|nodes| !nodes.is_empty()),
                    needs_free_disk: false,
                    allowed: allowed.as_ref(),
                    neighbours: &self.neighbours,
                    stopping,
                    reservations: Some((&self.reservations, context.now)),
                };
                let preemptor = if preempts { Preemptor::new(view, &self.in_flight, &mut self.residents, job) } else { None };
                let fleet = &mut self.fleet;
                let has_volumes = volumes::is_managed(view, job, group);
                let mut outcome = if has_volumes {
                    volumes.stop(stopping.iter().map(|row| row.id).chain(conditional_stops.iter().map(|stop| stop.alloc)));
                    volumes.stop(displaced.iter().copied());
                    group_placement::place_with_volumes(fleet, &request, places, capacity, &mut live, preemptor, budget, &mut volumes)
                } else {
                    group_placement::place_group(fleet, &request, &places, capacity, &mut live, preemptor, budget)
                };
                if let Some((rule, metrics)) = same_node.as_ref().zip(outcome.failed.as_mut()) {
                    rule.explain(view, has_volumes, Arc::make_mut(metrics));
                }
                if let Some((rule, run)) = same_node.as_mut().zip(outcome.placements.iter().flat_map(|row| &row.runs).next()) {
                    rule.settle(run.node);
                }
                if outcome.placed > 0 {
                    outcome.stops.extend(displaced.into_iter().map(|alloc| StopOrder {
                        alloc,
                        reason: StopReason::Updated,
                        client_status: None,
                    }));
                }
                match allowed {
                    Some(AllowedNodes::Except(held)) if outcome.queued as usize > outcome.vacated && !budget.is_exhausted() => {
                        batches.extend(fallback_batches(context.versions, group, &held, &asked, &outcome));
                    }
                    // The first attempt has counted and explained these instances.
                    Some(AllowedNodes::Only(_)) => {
                        queued = u32::saturating_sub(queued, u32::try_from(outcome.placed).unwrap_or(u32::MAX));
                        outcome.queued = 0;
                        outcome.failed = None;
                        if queued == 0 {
                            decision.failed.remove(&group.name);
                        }
                    }
                    _ => {}
                }
                counts.destructive -= outcome.put_off;
                counts.ignore += outcome.put_off;
                decision.put_off += outcome.put_off;
                decision.placements.extend(outcome.placements);
                conditional_stops.extend(outcome.stops);
                decision.failed.extend(outcome.failed.map(|metrics| (group.name.clone(), metrics)));
                counts.preemptions += u32::try_from(outcome.evicted.len()).unwrap_or(u32::MAX);
                decision.evicted.extend(outcome.evicted);
                queued += outcome.queued;
                lacks_capacity |= outcome.queued as usize > outcome.vacated;
            }
            if budget.is_exhausted() {
                queued += budget.refused();
                lacks_capacity = true;
                // Clients report that no node was eligible unless some were evaluated.
                let PlacementMetrics { nodes_evaluated, nodes_in_pool, .. } = *profile.counts();
                let bare = || Arc::new(PlacementMetrics { nodes_evaluated, nodes_in_pool, ..PlacementMetrics::default() });
                budget.explain(Arc::make_mut(decision.failed.entry(group.name.clone()).or_insert_with(bare)), queued, has_canaries);
            }
            if job.job_type == JobType::Batch
                && let Some(metrics) = decision.failed.get_mut(&group.name)
                && !fits_on_empty_node(&self.fleet, group, &profile)
            {
                Arc::make_mut(metrics).mark_unplaceable();
            }
            decision.stops.extend(stops);
            decision.in_place.extend(in_place.into_iter().map(|allocation| (allocation, deployment)));
            decision.waiting_allocations.extend(waiting_allocations);
            decision.put_off += put_off;
            decision.obstacle = decision.obstacle.take().or(obstacle);
            decision.next_set = decision.next_set.into_iter().chain(next_set).min();
            counts_of_groups.push((group.name.clone(), counts));
            queued_of_groups.push((group.name.clone(), if job.all_at_once { wanted } else { queued }));
        }
        decision.change_counts.append(&mut BTreeMap::from_iter(counts_of_groups));
        decision.queued.append(&mut BTreeMap::from_iter(queued_of_groups));
        if job.all_at_once && !decision.failed.is_empty() {
            // All or nothing: instances that found a place give it back.
            self.fleet.roll_back(start);
            self.residents.roll_back(evictions);
            decision.placements.clear();
            decision.evicted.clear();
            decision.change_counts.values_mut().for_each(|counts| counts.preemptions = 0);
            return;
        }
        if job.all_at_once {
            decision.queued.values_mut().for_each(|queued| *queued = 0);
        }
        decision.stops.extend(conditional_stops);
        decision.waits_for_own_instances = !decision.failed.is_empty() && !lacks_capacity;
    }
}

/// Whether a suitable node could hold an instance if it were empty. It may be down or draining.
fn fits_on_empty_node(fleet: &Fleet, group: &TaskGroup, profile: &GroupProfile) -> bool {
    let (wanted, empty) = (group_placement::footprint(group, profile), Usage::default());
    let could_hold = |ord| profile.allows(fleet, ord, None) && wanted.fits(fleet, ord, &empty);
    fleet.placeable().any(could_hold) || fleet.unplaceable().into_iter().any(could_hold)
}

/// Keeps the updates in place that the quota allows. They can add to the usage of a node pool, if the job's `node_pool` changes.
fn admit_in_place(budget: &mut Budget<'_>, job: &Job, group: &TaskGroup, in_place: &mut Vec<Arc<Allocation>>) {
    if !budget.is_limited() {
        return;
    }
    in_place.retain(|row| {
        if !row.is_counted() {
            return true;
        }
        let cost = budget.cost(job, group, row.requested, Some(row));
        let fits = budget.room(&cost) > 0;
        if fits {
            budget.charge(&cost, 1);
        } else {
            budget.refuse(&cost, 1);
        }
        fits
    });
}

/// Instances that share a specification and are all canaries or all not.
struct Batch {
    spec: Option<JobRef>,
    canary: bool,
    places: Vec<Instance>,
    /// Set for a second attempt, on the held nodes that the first one has left out.
    held_nodes: Option<BTreeSet<NodeId>>,
}

/// The instances that have found no place may still run on a `held` node, in its version. An update would gain nothing by that.
fn fallback_batches(
    versions: &Versions<'_>,
    group: &TaskGroup,
    held: &BTreeSet<NodeId>,
    asked: &[Instance],
    outcome: &GroupOutcome,
) -> Vec<Batch> {
    let Some(version) = versions.fallback(held, group) else { return Vec::new() };
    let mut placed = IndexSet::default();
    for run in outcome.placements.iter().flat_map(|placement| &placement.runs) {
        (run.first_index..run.first_index + run.count).for_each(|index| placed.insert(index));
    }
    let last: BTreeMap<u32, &Allocation> = versions.last_allocations(group);
    let mut unplaced = Vec::new();
    for run in asked.iter().filter(|run| run.predecessor_action != PredecessorAction::StopToFreeCapacity) {
        for range in IndexSet::from(run.index..run.index.saturating_add(run.count)).without(&placed).ranges() {
            let newest = last.range(range.clone()).map(|(_, allocation)| *allocation).max_by_key(|allocation| allocation.job.modify_index);
            let spec = versions.not_before_data(version.clone(), group, newest);
            unplaced.extend(run.between(range.start, range.end).map(|part| Instance { spec, ..part }));
        }
    }
    batches(unplaced).into_iter().map(|batch| Batch { held_nodes: Some(held.clone()), ..batch }).collect()
}

/// Instances of older specifications come first, because they replace allocations that ran. Nearly always there is one batch.
fn batches(places: Vec<Instance>) -> Vec<Batch> {
    if places.iter().all(|place| place.spec.is_none() && !place.canary) {
        return vec![Batch { spec: None, canary: false, places, held_nodes: None }];
    }
    let mut batches: Vec<Batch> = Vec::new();
    for place in places {
        match batches.iter_mut().find(|batch| batch.spec == place.spec && batch.canary == place.canary) {
            Some(batch) => batch.places.push(place),
            None => batches.push(Batch { spec: place.spec.clone(), canary: place.canary, places: vec![place], held_nodes: None }),
        }
    }
    batches.sort_by_key(|batch| (batch.spec.is_none(), batch.canary));
    batches
}

/// Gives the first instance a batch of its own, so that its node is known when the others are placed.
fn split_off_first(batches: &mut Vec<Batch>) {
    let Some(Batch { spec, canary, places, .. }) = batches.first_mut().filter(|batch| Instance::number(&batch.places) > 1) else { return };
    let run = places.remove(0);
    let first = Batch {
        spec: spec.clone(),
        canary: *canary,
        places: run.between(run.index, run.index + 1).into_iter().collect(),
        held_nodes: None,
    };
    places.splice(..0, run.between(run.index + 1, run.index.saturating_add(run.count)));
    batches.insert(0, first);
}

/// The instances of all groups that keep their place: `distinct_hosts` and `distinct_property` may apply to the whole job.
fn live_instances(fleet: &Fleet, reconciled: &[Reconciled<'_>]) -> Vec<Live> {
    let mut live = Vec::new();
    for (position, Reconciled { changes, .. }) in reconciled.iter().enumerate() {
        let replaced = |instance: &&Instance| instance.predecessor_action == PredecessorAction::StopToFreeCapacity;
        let leaving: BTreeSet<_> =
            changes.places.iter().filter(replaced).filter_map(|instance| Some(instance.previous.as_ref()?.id)).collect();
        // A promoted canary replaces the instance that has its name.
        let new_canaries = changes.places.iter().filter(|place| place.canary && place.only_on.is_none()).map(|place| place.index);
        let canaries: BTreeSet<u32> =
            changes.keep.iter().filter(|other| other.is_canary()).map(|other| other.index).chain(new_canaries).collect();
        for allocation in &changes.keep {
            if let Some(ord) = fleet.ord(allocation.node_id) {
                let has_canary = !allocation.is_canary() && canaries.contains(&allocation.index);
                let leaving = has_canary || leaving.contains(&allocation.id) || fleet.node(ord).drain.is_some();
                live.push(Live { ord, count: 1, group: position, leaving });
            }
        }
    }
    live
}
