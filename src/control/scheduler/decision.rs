//! What to do about one job: reconciliation and placement of all its groups.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::deployment;
use super::downloads;
use super::feasibility::{GroupProfile, misplaced};
use super::group_placement::{self, GroupRequest, Live};
use super::inherited_images;
use super::lost_addresses::unreachable_allocations;
use super::packing::Fleet;
use super::preempt::Preemptor;
use super::quota::Budget;
use super::reconcile::{
    self, ChangeCounts, Comparison, Context, GroupChanges, Instance, Placeability, PredecessorAction, StopOrder, WaitingAllocation,
};
use super::removed_groups;
use super::same_node::{SameNode, groups_on_its_node};
use super::silent_nodes::UnsteadyNodes;
use super::staging;
use super::steps;
use super::view::StateView;
use super::volumes::{self, JobVolumes, VolumeCheck};
use super::{DueJob, Scheduler};
use pannier_model::download::Download;
use pannier_model::plan::{DeploymentUpdate, Placement, PlacementMetrics};
use pannier_model::{
    AllocId, Allocation, Deployment, DeploymentId, DeploymentStatus, EvalId, EvalStatus, Job, JobKey, JobRef, JobType, NodeId, StopReason,
    TaskGroup, Text,
};
use pannier_util::clock::Timestamp;

/// Everything that shall change for one job.
#[derive(Debug, Default)]
pub struct Decision {
    pub placements: Vec<Placement>,
    pub stops: Vec<StopOrder>,
    /// Allocations to update in place, each with the deployment that it joins.
    pub in_place: Vec<(Arc<Allocation>, Option<DeploymentId>)>,
    pub new_deployment: Option<Deployment>,
    pub deployment_updates: Vec<DeploymentUpdate>,
    /// The deployment that these changes belong to.
    pub deployment: Option<DeploymentId>,
    /// The only decision is that the job goes back to an older version. It has to be evaluated again.
    pub again: bool,
    /// The specification that allocations run after an in-place update.
    pub reference: Option<JobRef>,
    pub waiting_allocations: Vec<WaitingAllocation>,
    pub failed: BTreeMap<Text, Arc<PlacementMetrics>>,
    /// All instances without a place get one when old instances of the job have ended, such as those with the same static port.
    pub waits_for_own_instances: bool,
    /// Number of instances without a place, by group.
    pub queued: BTreeMap<Text, u32>,
    pub put_off: u32,
    /// When the next set of postponed updates or replacements may start.
    pub next_set: Option<Timestamp>,
    pub change_counts: BTreeMap<Text, ChangeCounts>,
    /// Allocations that are preempted.
    pub evicted: Vec<Arc<Allocation>>,
    /// The new orders, if the update waits for downloads.
    pub downloads: Option<Vec<Download>>,
    /// The instances of removed groups that go on until their successors have taken over.
    pub serving: Vec<Arc<Allocation>>,
    /// The decision is part of a release in stages, which orders its own downloads.
    pub is_staged: bool,
}

/// A group with its changes, before it is placed.
pub struct Reconciled<'a> {
    pub group: &'a TaskGroup,
    profile: Arc<GroupProfile>,
    pub changes: GroupChanges,
}

/// What an earlier attempt at the same decision has found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    /// New instances need the room of removed groups.
    NeedsRoom,
    AwaitsDownloads,
}

impl Scheduler {
    pub(super) fn decide(&mut self, view: &dyn StateView, due: &DueJob, seed: u128, now: Timestamp) -> Decision {
        let (start, evictions) = (self.fleet.checkpoint(), self.residents.checkpoint());
        let mut decision = self.decide_once(view, due, seed, now, Attempt::First);
        if self.needs_room_of_removed_groups(view, &due.key, &decision) {
            self.fleet.roll_back(start);
            self.residents.roll_back(evictions);
            decision = self.decide_once(view, due, seed, now, Attempt::NeedsRoom);
        }
        let id = decision.deployment.unwrap_or_else(|| deployment::id_for(seed, due.primary.id));
        let Some(orders) = downloads::awaited(view, &due.key, id, &decision) else { return decision };
        self.fleet.roll_back(start);
        self.residents.roll_back(evictions);
        let mut decision = Decision { downloads: Some(orders), ..self.decide_once(view, due, seed, now, Attempt::AwaitsDownloads) };
        if decision.deployment.is_none() {
            decision.deployment = Some(id);
            decision.new_deployment = view.job(&due.key).map(|job| deployment::for_downloads(&job, id, now));
        }
        decision
    }

    fn needs_room_of_removed_groups(&mut self, view: &dyn StateView, key: &JobKey, decision: &Decision) -> bool {
        if decision.serving.is_empty() || decision.waits_for_own_instances {
            return false;
        }
        let Some(job) = view.job(key) else { return false };
        decision.failed.keys().filter_map(|name| job.group(name)).any(|group| {
            let profile = self.profile(view, &job, group);
            let nodes = removed_groups::nodes_with_room(&self.fleet, &decision.serving, group);
            nodes.into_iter().any(|ord| self.fleet.node(ord).is_placeable() && profile.allows(&self.fleet, ord, None))
        })
    }

    fn decide_once(&mut self, view: &dyn StateView, due: &DueJob, seed: u128, now: Timestamp, attempt: Attempt) -> Decision {
        let awaits_downloads = attempt == Attempt::AwaitsDownloads;
        let job = match view.job(&due.key) {
            Some(job) if !job.stop && !job.is_template() => job,
            stopped => return stop_everything(view, &due.key, stopped.as_deref(), &view.allocations_of_job(&due.key)),
        };
        let (groups, allocations) = steps::to_reconcile(view, &job);
        let due_ids = due.ids();
        let waiting = waiting_evaluations(view, &due.key, &due_ids);
        let deployment::DeploymentState { mut current, mut update } = deployment::current_state(view, &job, &allocations, now);
        let new_id = deployment::id_for(seed, due.primary.id);
        let mut staged = staging::step(view, &job, &allocations, current.as_ref(), new_id, now);
        if let Some((current, failure)) = current.as_mut().zip(staged.as_mut().and_then(|step| step.failure.take())) {
            current.status = failure.status;
            update = Some(failure);
        }
        let mut decision = Decision { reference: Some(job.reference()), downloads: awaits_downloads.then(Vec::new), ..Decision::default() };
        decision.again = update.as_ref().is_some_and(|update| update.revert_to.is_some());
        decision.deployment_updates.extend(update);
        if decision.again {
            decision.deployment = current.map(|current| current.id);
            return decision;
        }
        let current = current.as_ref();
        let reference = job.reference();
        let same_node = (job.same_node && job.groups.iter().any(|group| !group.any_node)).then(|| self.same_node(view, &job));
        let taken = volumes::displaced(view, &allocations);
        let readdressed = unreachable_allocations(view, &job, &allocations);
        let displaced = &same_node.iter().flat_map(|rule| rule.strays(view, &job, &allocations)).chain(&taken | &readdressed).collect();
        let (due_ids, waiting, gate) = (&due_ids, &waiting, staged.as_ref().map(|step| &step.gate));
        let context =
            Context { view, job: &job, reference, now, due: due_ids, waiting, deployment: current, awaits_downloads, displaced, gate };

        let mut by_group: BTreeMap<&str, Vec<Arc<Allocation>>> = BTreeMap::new();
        for allocation in &allocations {
            by_group.entry(&allocation.group).or_default().push(Arc::clone(allocation));
        }
        let mut comparison = Comparison::new(&context);
        let mut reconciled = Vec::with_capacity(groups.len());
        for (group, step) in groups {
            let profile = self.profile(view, &job, group);
            self.load_neighbours(view, &profile);
            let own = by_group.remove(&*group.name).unwrap_or_default();
            let misplaced = LazyCell::new(|| misplaced(&self.fleet, &self.neighbours, &job, group, &profile, &allocations));
            let has_volumes = matches!(job.job_type, JobType::System | JobType::SysBatch) && volumes::is_managed(view, &job, group);
            let volumes = has_volumes.then(|| JobVolumes::new(view).check(&job, group, 0, &BTreeSet::new()));
            let fit = NodeFit { fleet: &self.fleet, profile: &profile, misplaced, volumes };
            let mut changes = reconcile::reconcile_group(&context, group, step.as_deref(), &own, &mut comparison, &fit);
            changes.explain_migrations(&taken, StopReason::VolumeTaken);
            changes.explain_migrations(&readdressed, StopReason::AddressChanged);
            changes.prefer_same_node(&readdressed);
            reconciled.push(Reconciled { group, profile, changes });
        }
        match current.filter(|current| current.only_downloads()) {
            Some(current) => downloads::settle(&context, current, &allocations, &reconciled, &mut decision),
            None => decision.settle_deployment(&job, current, &reconciled, staged.as_ref(), new_id, now),
        }
        if awaits_downloads {
            removed_groups::postpone_successors(view, &job, &allocations, &mut reconciled);
        }
        let may_remove = !awaits_downloads && (job.job_type == JobType::System || gate.is_none_or(|gate| gate.is_in_last_stage));
        for (name, mut removed) in by_group {
            // An operation on a volume waits for the end of its users, whatever the update waits for.
            removed.retain(|row| (may_remove && context.has_turn(row)) || context.displaced.contains(&row.id));
            if removed.is_empty() {
                continue;
            }
            let serves =
                |row: &Arc<Allocation>| attempt == Attempt::First && removed_groups::still_serves(&context, &decision, &reconciled, row);
            let (serving, removed): (Vec<_>, Vec<_>) = removed.into_iter().partition(serves);
            decision.serving.extend(serving);
            let stops = reconcile::stop_all(view, &removed);
            decision.tally_stops(name, &stops);
            decision.stops.extend(stops);
        }
        let deployed = current.or(decision.new_deployment.as_ref());
        let members: BTreeSet<Text> = deployed.iter().flat_map(|deployment| deployment.groups.keys().cloned()).collect();
        let stopping = stopping(&allocations, &decision.stops, &reconciled);
        let mut budget = self.ledger.budget(view, &job.key);
        if budget.is_limited() {
            leaving(&allocations, &decision.stops, &reconciled).into_iter().for_each(|row| budget.release(row));
        }
        let silent: Vec<_> = reconciled.iter().flat_map(|group| &group.changes.silent).cloned().collect();
        let unsteady = UnsteadyNodes::of(view, &self.fleet, &silent, now);
        self.place_all(view, &job, due.primary.id, seed, reconciled, same_node, &unsteady, &members, &stopping, &mut budget, &mut decision);
        decision.keep_unreplaced(silent, &unsteady);
        volumes::note_left_volumes(view, &job, &allocations, &mut decision.placements);
        inherited_images::pass_on(&job, &allocations, &mut comparison, &mut decision.placements);
        decision
    }

    /// The profile of a group with volumes that the cluster manages leaves out all volumes: a [`VolumeCheck`] decides on them.
    pub(super) fn profile(&mut self, view: &dyn StateView, job: &Job, group: &TaskGroup) -> Arc<GroupProfile> {
        let needs_network = (group.needs_cluster_address() || job.spreads_aliases()) && view.has_cluster_network();
        if volumes::is_managed(view, job, group) {
            return self.profiles.get(job, &TaskGroup { volumes: BTreeMap::new(), ..group.clone() }, needs_network, self.fleet.classes());
        }
        self.profiles.get(job, group, needs_network, self.fleet.classes())
    }

    fn same_node(&mut self, view: &dyn StateView, job: &Job) -> SameNode {
        let profiles = groups_on_its_node(job).map(|group| self.profile(view, job, group)).collect();
        let mut allocations = view.allocations_of_job(&job.key);
        allocations.retain(|row| job.keeps_on_its_node(&row.group));
        SameNode::of(view, &self.fleet, job, &allocations, profiles)
    }

    fn load_neighbours(&mut self, view: &dyn StateView, profile: &GroupProfile) {
        for job in profile.requirements.neighbours() {
            self.neighbours.load(view, job);
        }
    }

    #[allow(clippy::too_many_arguments, reason = "one call, in one place")]
    fn place_all(
        &mut self,
        view: &dyn StateView,
        job: &Job,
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
        let start = self.fleet.checkpoint();
        let evictions = self.residents.checkpoint();
        let newest = job.job_modify_index;
        let mut live = live_instances(&self.fleet, &reconciled);
        let algorithm = view.algorithm_in(&job.node_pool);
        let preempts = view.config().preempts(job.job_type);
        let mut conditional_stops: Vec<StopOrder> = Vec::new();
        let mut lacks_capacity = false;
        let mut volumes = JobVolumes::new(view);
        reconciled.iter().filter(|row| !row.group.volumes.is_empty()).for_each(|row| volumes.add_group(row.group, &row.profile));
        for (position, Reconciled { group, profile, changes }) in reconciled.into_iter().enumerate() {
            let deployment = decision.deployment.filter(|_| members.contains(&group.name) && !changes.holds_deployment);
            let replaces_silent = !changes.silent.is_empty() && job.job_type != JobType::System;
            let GroupChanges { stops, mut in_place, waiting_allocations, places, put_off, capacity, next_set, mut counts, keep, .. } =
                changes;
            let wanted = Instance::number(&places);
            let has_canaries = places.iter().any(|place| place.canary && place.only_on.is_none());
            let mut queued = 0;
            admit_in_place(budget, job, group, &mut in_place);
            let mut batches = batches(places);
            let mut same_node = same_node.as_mut().filter(|_| !group.any_node);
            if matches!(same_node, Some(SameNode::Open(_))) {
                split_off_first(&mut batches);
            }
            for (number, Batch { spec, canary, places }) in batches.into_iter().enumerate() {
                let older = spec.and_then(|spec| view.job_spec(&spec));
                let own = older.as_ref().and_then(|older| Some((&**older, older.group(&group.name)?)));
                let (job, group) = own.unwrap_or((job, group));
                let profile = if own.is_some() { self.profile(view, job, group) } else { Arc::clone(&profile) };
                let reference = job.reference();
                let salt = (seed as u64) ^ (eval.0 as u64) ^ position as u64 ^ (number as u64) << 32;
                let deployment = deployment.filter(|_| own.is_none());
                self.load_neighbours(view, &profile);
                let request = GroupRequest {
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
                    neighbours: &self.neighbours,
                    stopping,
                };
                let preemptor = if preempts { Preemptor::new(view, &self.in_flight, &mut self.residents, job) } else { None };
                let fleet = &mut self.fleet;
                let has_volumes = volumes::is_managed(view, job, group);
                let mut outcome = if has_volumes {
                    volumes.stop(stopping.iter().map(|row| row.id).chain(conditional_stops.iter().map(|stop| stop.alloc)));
                    group_placement::place_with_volumes(fleet, &request, places, capacity, &mut live, preemptor, budget, &mut volumes)
                } else {
                    group_placement::place_group(fleet, &request, places, capacity, &mut live, preemptor, budget)
                };
                if let Some((rule, metrics)) = same_node.as_ref().zip(outcome.failed.as_mut()) {
                    rule.explain(view, has_volumes, Arc::make_mut(metrics));
                }
                if let Some((rule, run)) = same_node.as_mut().zip(outcome.placements.iter().flat_map(|row| &row.runs).next()) {
                    rule.settle(run.node);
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
            decision.stops.extend(stops);
            decision.in_place.extend(in_place.into_iter().map(|allocation| (allocation, deployment)));
            decision.waiting_allocations.extend(waiting_allocations);
            decision.put_off += put_off;
            decision.next_set = decision.next_set.into_iter().chain(next_set).min();
            decision.change_counts.insert(group.name.clone(), counts);
            decision.queued.insert(group.name.clone(), if job.all_at_once { wanted } else { queued });
        }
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

impl Decision {
    /// The placement failures that users see. The wait for the job's own old instances is a normal step of an update.
    pub fn reported_failures(&self) -> BTreeMap<Text, Arc<PlacementMetrics>> {
        if self.waits_for_own_instances { BTreeMap::new() } else { self.failed.clone() }
    }

    /// Starts the deployment that the groups need, or ends the current one if nothing is left to do.
    fn settle_deployment(
        &mut self,
        job: &Job,
        current: Option<&Deployment>,
        reconciled: &[Reconciled<'_>],
        staged: Option<&staging::Step>,
        id: DeploymentId,
        now: Timestamp,
    ) {
        if let Some(current) = current {
            self.deployment = Some(current.id);
            let mut members = reconciled.iter().filter(|group| current.groups.contains_key(&group.group.name));
            let is_held = self.downloads.is_some() || reconciled.iter().any(|group| group.changes.holds_deployment);
            let is_done = !is_held && members.all(|group| !group.changes.unfinished);
            match staged {
                _ if current.status != DeploymentStatus::Running => {}
                Some(step) => self.deployment_updates.extend(step.update(current, is_done)),
                // Supersedes a promotion decided in the same evaluation, after which nothing is left to do.
                None => self.deployment_updates.extend(is_done.then(|| deployment::succeeded(current))),
            }
        } else {
            self.start_deployment(job, reconciled, staged, id, now);
        }
        if let Some(step) = staged {
            self.is_staged = true;
            self.next_set = step.wake_at;
            self.downloads = Some(step.downloads.clone());
        }
    }

    fn start_deployment(
        &mut self,
        job: &Job,
        reconciled: &[Reconciled<'_>],
        staged: Option<&staging::Step>,
        id: DeploymentId,
        now: Timestamp,
    ) {
        let member = |group: &Reconciled<'_>| Some((group.group.name.clone(), group.changes.initial_state.clone()?));
        let starts = |group: &Reconciled<'_>| group.changes.starts_deployment && group.changes.initial_state.is_some();
        if reconciled.iter().any(starts) {
            let started = deployment::started(job, reconciled.iter().filter_map(member).collect(), id, now);
            self.deployment = Some(id);
            self.new_deployment = Some(staged.into_iter().fold(started, |started, step| step.start(job, started)));
        }
    }

    fn tally_stops(&mut self, group: &str, stops: &[StopOrder]) {
        self.change_counts.entry(group.into()).or_default().stop += u32::try_from(stops.len()).unwrap_or(u32::MAX);
    }
}

fn stop_everything(view: &dyn StateView, key: &JobKey, job: Option<&Job>, allocations: &[Arc<Allocation>]) -> Decision {
    let mut decision = Decision { stops: reconcile::stop_all(view, allocations), ..Decision::default() };
    decision.deployment_updates.extend(deployment::cancelled_with_job(view, key));
    for group in job.into_iter().flat_map(|job| &job.groups) {
        decision.queued.insert(group.name.clone(), 0);
    }
    let stopped: BTreeSet<_> = decision.stops.iter().map(|order| order.alloc).collect();
    for allocation in allocations.iter().filter(|allocation| stopped.contains(&allocation.id)) {
        decision.change_counts.entry(allocation.group.clone()).or_default().stop += 1;
    }
    decision
}

/// The allocations that hold resources, and were stopped earlier or are stopped now whatever is placed.
fn stopping<'a>(allocations: &'a [Arc<Allocation>], stops: &[StopOrder], reconciled: &[Reconciled<'_>]) -> Vec<&'a Allocation> {
    let orders = stops.iter().chain(reconciled.iter().flat_map(|group| &group.changes.stops));
    let stopped: BTreeSet<AllocId> = orders.map(|order| order.alloc).collect();
    let rows = allocations.iter().map(|row| &**row);
    rows.filter(|row| row.holds_capacity() && (row.is_server_terminal() || stopped.contains(&row.id))).collect()
}

/// The allocations that no longer count for a quota after this decision, whatever is placed.
fn leaving<'a>(allocations: &'a [Arc<Allocation>], stops: &[StopOrder], reconciled: &[Reconciled<'_>]) -> Vec<&'a Allocation> {
    let stopped = stops.iter().chain(reconciled.iter().flat_map(|group| &group.changes.stops)).map(|order| order.alloc);
    let waiting = reconciled.iter().flat_map(|group| &group.changes.waiting_allocations);
    let ids: BTreeSet<AllocId> = stopped.chain(waiting.filter(|waiting| waiting.disconnected).map(|waiting| waiting.alloc.id)).collect();
    allocations.iter().map(|row| &**row).filter(|row| ids.contains(&row.id)).collect()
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

/// Pending evaluations of the job that are not due yet.
fn waiting_evaluations(view: &dyn StateView, key: &JobKey, due: &BTreeSet<EvalId>) -> BTreeSet<EvalId> {
    let evaluations = view.evaluations_of_job(key);
    let waiting = evaluations.iter().filter(|evaluation| evaluation.status == EvalStatus::Pending && !due.contains(&evaluation.id));
    waiting.map(|evaluation| evaluation.id).collect()
}

/// Instances that share a specification and are all canaries or all not.
struct Batch {
    spec: Option<JobRef>,
    canary: bool,
    places: Vec<Instance>,
}

/// Instances of older specifications come first, because they replace allocations that ran. Nearly always there is one batch.
fn batches(places: Vec<Instance>) -> Vec<Batch> {
    if places.iter().all(|place| place.spec.is_none() && !place.canary) {
        return vec![Batch { spec: None, canary: false, places }];
    }
    let mut batches: Vec<Batch> = Vec::new();
    for place in places {
        match batches.iter_mut().find(|batch| batch.spec == place.spec && batch.canary == place.canary) {
            Some(batch) => batch.places.push(place),
            None => batches.push(Batch { spec: place.spec.clone(), canary: place.canary, places: vec![place] }),
        }
    }
    batches.sort_by_key(|batch| (batch.spec.is_none(), batch.canary));
    batches
}

/// Gives the first instance a batch of its own, so that its node is known when the others are placed.
fn split_off_first(batches: &mut Vec<Batch>) {
    let Some(Batch { spec, canary, places }) = batches.first_mut().filter(|batch| Instance::number(&batch.places) > 1) else { return };
    let run = places.remove(0);
    let first = Batch { spec: spec.clone(), canary: *canary, places: run.between(run.index, run.index + 1).into_iter().collect() };
    places.splice(..0, run.between(run.index + 1, run.index.saturating_add(run.count)));
    batches.insert(0, first);
}

/// The instances of all groups that keep their place: `distinct_hosts` and `distinct_property` may apply to the whole job.
fn live_instances(fleet: &Fleet, reconciled: &[Reconciled<'_>]) -> Vec<Live> {
    let mut live = Vec::new();
    for (position, Reconciled { changes, .. }) in reconciled.iter().enumerate() {
        let replaced = |instance: &&reconcile::Instance| instance.predecessor_action == PredecessorAction::StopToFreeCapacity;
        let leaving: BTreeSet<_> =
            changes.places.iter().filter(replaced).filter_map(|instance| Some(instance.previous.as_ref()?.id)).collect();
        for allocation in &changes.keep {
            if let Some(ord) = fleet.ord(allocation.node_id) {
                live.push(Live { ord, count: 1, group: position, leaving: leaving.contains(&allocation.id) });
            }
        }
    }
    live
}

struct NodeFit<'a, F> {
    fleet: &'a Fleet,
    profile: &'a GroupProfile,
    /// See [`misplaced`]. Computed on first use.
    misplaced: LazyCell<BTreeSet<AllocId>, F>,
    /// For a system job with volumes that the cluster manages.
    volumes: Option<VolumeCheck<'a>>,
}

impl<F: FnOnce() -> BTreeSet<AllocId>> Placeability for NodeFit<'_, F> {
    fn may_stay(&self, allocation: &Allocation) -> bool {
        let is_allowed = self.fleet.ord(allocation.node_id).is_some_and(|ord| self.profile.allows(self.fleet, ord, None));
        is_allowed && !self.misplaced.contains(&allocation.id)
    }

    fn eligible_nodes(&self) -> Vec<NodeId> {
        let allowed = self.fleet.placeable().filter(|ord| self.profile.allows(self.fleet, *ord, None));
        let nodes = allowed.map(|ord| self.fleet.node(ord));
        nodes.filter(|node| self.volumes.as_ref().is_none_or(|volumes| !volumes.excludes(node))).map(|node| node.id).collect()
    }
}
