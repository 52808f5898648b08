//! What to do about one job: reconciliation and placement of all its groups.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::absent_data;
use super::budget::Obstacle;
use super::deployment;
use super::downloads;
use super::feasibility::{GroupProfile, misplaced};
use super::inherited_checks;
use super::inherited_images;
use super::late_nodes::{self, HaltedUpdate};
use super::lost_addresses::unreachable_allocations;
use super::move_order::Moves;
use super::node_reverts;
use super::node_steps::NodeSteps;
use super::packing::Fleet;
use super::reconcile::{self, ChangeCounts, Comparison, Context, Difference, GroupChanges, Placeability, StopOrder, WaitingAllocation};
use super::removed_groups;
use super::same_node::{SameNode, groups_on_its_node};
use super::silent_nodes::UnsteadyNodes;
use super::staging;
use super::steps;
use super::versions::Versions;
use super::view::StateView;
use super::volumes::{self, JobVolumes, VolumeCheck};
use super::{DueJob, Scheduler};
use pannier_model::download::Download;
use pannier_model::plan::{DeploymentUpdate, Placement, PlacementMetrics};
use pannier_model::{
    AllocId, Allocation, Deployment, DeploymentId, DeploymentStatus, EvalId, EvalStatus, EvalTrigger, Job, JobKey, JobRef, JobType, NodeId,
    StopReason, Task, TaskGroup, Text,
};
use pannier_util::clock::Timestamp;

/// No evaluation follows when an instance outside the deployment recovers, so an update that waits for one looks at this interval.
const RECHECK: Duration = Duration::from_secs(5);

/// Everything that shall change for one job.
#[derive(Debug, Default)]
pub struct Decision {
    /// A node is on its way back, and no report may announce the next step.
    pub continues_reverts: bool,
    /// An instance waits for its turn to move, and no report may announce that.
    pub continues_moves: bool,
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
    /// When something may have ended that the job waits for. Commands do not wait for that time.
    pub recheck_at: Option<Timestamp>,
    /// What keeps the update from stopping further instances.
    pub obstacle: Option<Obstacle>,
    pub change_counts: BTreeMap<Text, ChangeCounts>,
    /// Allocations that are preempted.
    pub evicted: Vec<Arc<Allocation>>,
    /// The new orders, if the update waits for downloads.
    pub downloads: Option<Vec<Download>>,
    /// The instances of removed groups, and those beyond a lower count, that go on until their successors have taken over.
    pub serving: Vec<Arc<Allocation>>,
    /// The decision is part of a release in stages, which orders its own downloads.
    pub is_staged: bool,
    /// The whole release waits for a hold, and so do its downloads.
    pub is_postponed: bool,
}

/// A group with its changes, before it is placed.
pub struct Reconciled<'a> {
    pub group: &'a TaskGroup,
    pub profile: Arc<GroupProfile>,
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
            let nodes = removed_groups::nodes_with_room(view, &self.fleet, &decision.serving, &job, group);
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
        let repeated_starts = self.repeated_starts(view, &job, &allocations, now);
        let due_ids = due.ids();
        let waiting = waiting_evaluations(view, &due.key, &due_ids);
        let deployment::DeploymentState { mut current, mut update } =
            deployment::current_state(view, &job, &allocations, self.leads_since, now);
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
        let mut taken = volumes::displaced(view, &allocations);
        let readdressed = unreachable_allocations(view, &job, &allocations);
        let strays = same_node.iter().flat_map(|rule| rule.strays(view, &job, &allocations));
        let mut displaced: BTreeSet<AllocId> = strays.chain(&taken | &readdressed).collect();
        let moves = Moves { view, job: &job, allocations: &allocations, displaced: &displaced, is_being_deployed: current.is_some(), now };
        let order = if self.is_forecast { moves.order().without_waits() } else { moves.order() };
        taken.extend(&order.followers);
        displaced.extend(&order.followers);
        displaced.extend(order.returning.keys());
        let stages = staged.as_ref().map(|step| &step.turns);
        let versions = &Versions::of(view, &job, &allocations, stages, &self.nodes_with_holds, now);
        decision.is_postponed = versions.is_postponed;
        let permits = &allocations.iter().map(|allocation| allocation.id).filter(|id| self.permits.contains(id)).collect();
        let node_steps = NodeSteps::of(view, &job, &allocations, versions, current, now);
        let context = Context {
            view,
            job: &job,
            reference,
            now,
            due: &due_ids,
            waiting: &waiting,
            deployment: current,
            awaits_downloads,
            displaced: &displaced,
            staying: &order.staying,
            repeated_starts: &repeated_starts,
            versions,
            permits,
            node_steps: node_steps.as_ref(),
        };

        let mut by_group: BTreeMap<&str, Vec<Arc<Allocation>>> = BTreeMap::new();
        for allocation in
            allocations.iter().filter(|allocation| !versions.takes_back(allocation) && !order.succeeded.contains(&allocation.id))
        {
            by_group.entry(&allocation.group).or_default().push(Arc::clone(allocation));
        }
        removed_groups::adopt_renamed(view, &job, &mut by_group, attempt == Attempt::NeedsRoom);
        let mut comparison = Comparison::new(&context);
        let mut reconciled = Vec::with_capacity(groups.len());
        for (group, step) in groups {
            let profile = self.profile(view, &job, group);
            self.load_neighbours(view, &profile);
            let mut own = by_group.remove(&*group.name).unwrap_or_default();
            let surplus = removed_groups::take_surplus(&context, group, &mut own);
            let misplaced = LazyCell::new(|| misplaced(&self.fleet, &self.neighbours, &job, group, &profile, &allocations));
            let has_volumes = matches!(job.job_type, JobType::System | JobType::SysBatch) && volumes::is_managed(view, &job, group);
            let volumes = has_volumes.then(|| JobVolumes::new(view).check(&job, group, 0, &BTreeSet::new()));
            let fit = NodeFit { view, job: &job, fleet: &self.fleet, profile: &profile, misplaced, volumes, versions };
            let mut changes = reconcile::reconcile_group(&context, group, step.as_deref(), &own, &mut comparison, &fit);
            if !surplus.is_empty() {
                // A plan shows the whole change, and not only its first step.
                changes.counts.stop += u32::try_from(surplus.len()).unwrap_or(u32::MAX);
                by_group.insert(&group.name, surplus);
            }
            changes.explain_migrations(&taken, StopReason::VolumeTaken);
            changes.explain_migrations(&readdressed, StopReason::AddressChanged);
            changes.prefer_same_node(&readdressed);
            order.postpone_starts(group, &mut changes);
            order.send_back(&mut changes);
            reconciled.push(Reconciled { group, profile, changes });
        }
        volumes::displace_own_writers(&context, &mut reconciled);
        match current.filter(|current| current.only_downloads()) {
            Some(current) => downloads::settle(&context, current, &allocations, &reconciled, &mut decision),
            None => decision.settle_deployment(&context, &reconciled, staged.as_ref(), new_id),
        }
        if awaits_downloads {
            removed_groups::postpone_successors(view, &job, &allocations, &mut reconciled);
        }
        let may_remove = !awaits_downloads && (job.job_type == JobType::System || stages.is_none_or(|stages| stages.is_in_last_stage));
        for (name, instances) in by_group {
            // A drain or an operation on a volume waits for their end, whatever the update waits for.
            let is_due =
                |row: &Arc<Allocation>| (may_remove && context.has_turn(row)) || row.desired_transition.migrate || taken.contains(&row.id);
            let (removed, postponed): (Vec<_>, Vec<_>) = instances.into_iter().partition(is_due);
            removed_groups::note_absent_nodes(view, postponed, &mut decision);
            if removed.is_empty() {
                continue;
            }
            let serves = |row: &Arc<Allocation>| {
                attempt == Attempt::First && removed_groups::still_serves(&context, &decision, &reconciled, name, row)
            };
            let (serving, removed): (Vec<_>, Vec<_>) = removed.into_iter().partition(serves);
            decision.serving.extend(serving);
            let stops = reconcile::stop_all(view, &removed);
            decision.tally_stops(name, &stops);
            decision.stops.extend(stops);
            decision.stops.extend(removed_groups::settle_failures(&job, &removed));
        }
        self.revert_nodes(&context, &versions.reverts, &allocations, &mut reconciled, &mut decision);
        let deployed = current.or(decision.new_deployment.as_ref());
        let members: BTreeSet<Text> = deployed.iter().flat_map(|deployment| deployment.groups.keys().cloned()).collect();
        let stopping = stopping(&allocations, &decision.stops, &reconciled);
        let mut budget = self.ledger.budget(view, &job.key);
        if budget.is_limited() {
            leaving(&allocations, &decision.stops, &reconciled).into_iter().for_each(|row| budget.release(row));
        }
        let silent: Vec<_> = reconciled.iter().flat_map(|group| &group.changes.silent).cloned().collect();
        let unsteady = UnsteadyNodes::of(view, &self.fleet, &silent, now);
        let withheld = absent_data::withhold(&context, same_node.as_ref(), &mut reconciled);
        self.place_all(&context, due.primary.id, seed, reconciled, same_node, &unsteady, &members, &stopping, &mut budget, &mut decision);
        if let Some(step) = &staged {
            step.count_placements(&job, &mut decision);
        }
        order.conclude(&job, &mut budget, &mut decision);
        decision.plan_recheck(&context, &allocations);
        decision.queue_withheld(withheld);
        decision.keep_unreplaced(silent, &unsteady);
        decision.mark_unconfirmed_stops(view, &allocations);
        volumes::note_left_volumes(view, &job, &allocations, &mut decision.placements);
        inherited_images::pass_on(&job, &allocations, &mut comparison, &mut decision.placements);
        inherited_checks::pass_on(view, &job, &allocations, &mut decision.placements);
        node_reverts::restore_images(&job, versions, &allocations, &mut decision);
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

    pub(super) fn load_neighbours(&mut self, view: &dyn StateView, profile: &GroupProfile) {
        for job in profile.requirements.neighbours() {
            self.neighbours.load(view, job);
        }
    }
}

impl Reconciled<'_> {
    /// Whether the newest version replaces the instances of the group, and has reached none of them.
    fn is_left_out(&self, context: &Context<'_>) -> bool {
        let is_outdated =
            |row: &Arc<Allocation>| reconcile::difference(context.view, context.job, &row.job, self.group) == Difference::Destructive;
        self.changes.is_all_away() && !self.changes.keep.is_empty() && self.changes.keep.iter().all(is_outdated)
    }
}

/// Whether the newest version has left out a group whose tasks no other group runs. A job may have an equal group for each site, and
/// a late site must not take the others back.
fn has_untested_group(context: &Context<'_>, reconciled: &[Reconciled<'_>]) -> bool {
    let (left_out, reached): (Vec<_>, Vec<_>) = reconciled.iter().partition(|group| group.is_left_out(context));
    let is_tested = |task: &Task| {
        let mut others = reached.iter().flat_map(|other| &other.group.tasks);
        others.any(|other| other.name == task.name && other.config == task.config)
    };
    !left_out.iter().flat_map(|own| &own.group.tasks).all(is_tested)
}

impl Decision {
    /// The placement failures that users see. The wait for the job's own old instances is a normal step of an update.
    pub fn reported_failures(&self) -> BTreeMap<Text, Arc<PlacementMetrics>> {
        if self.waits_for_own_instances { BTreeMap::new() } else { self.failed.clone() }
    }

    /// When the job has to be evaluated again.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.next_set.into_iter().chain(self.recheck_at).min()
    }

    fn plan_recheck(&mut self, context: &Context<'_>, allocations: &[Arc<Allocation>]) {
        let awaits_canary = context.deployment.is_some_and(|current| deployment::awaits_recovery_of_canary(context.view, current));
        // Outside a deployment, no report follows an update in place.
        let may_open_gate = context.node_steps.is_some() && self.in_place.iter().any(|(_, deployment)| deployment.is_none());
        let soon = (self.obstacle.is_some() || self.continues_reverts || self.continues_moves || awaits_canary || may_open_gate)
            .then(|| next_multiple(context.now, RECHECK));
        let is_held = |allocation: &Arc<Allocation>| allocation.is_current() && context.versions.holds(allocation.node_id);
        let feels_hold = || !self.failed.is_empty() || context.job.job_type == JobType::System || allocations.iter().any(is_held);
        let end_of_hold = match context.versions.next_release() {
            Some(end) if feels_hold() => Some(end),
            _ => None,
        };
        let next_condition = context.node_steps.and_then(|steps| steps.recheck_at(context.now));
        let next_download = context.deployment.and_then(|current| downloads::retry_at(context.job, current));
        let halted = context.deployment.and_then(|current| HaltedUpdate::of(context.view, context.job, current, allocations, context.now));
        let next_attempt = halted.is_some().then(|| next_multiple(context.now, late_nodes::RECHECK));
        self.recheck_at = soon.into_iter().chain(next_download).chain(next_attempt).chain(end_of_hold).chain(next_condition).min();
    }

    /// Starts the deployment that the groups need, or ends the current one if nothing is left to do.
    fn settle_deployment(
        &mut self,
        context: &Context<'_>,
        reconciled: &[Reconciled<'_>],
        staged: Option<&staging::Step>,
        id: DeploymentId,
    ) {
        let Context { job, now, .. } = *context;
        if let Some(current) = context.deployment {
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
            if is_done && has_untested_group(context, reconciled) {
                // The deployment that updates this group later makes the version stable.
                let success = self.deployment_updates.iter_mut().filter(|update| update.status == DeploymentStatus::Successful);
                success.for_each(|update| update.is_unproven = true);
            }
        } else {
            self.start_deployment(job, reconciled, staged, id, now);
        }
        if let Some(step) = staged {
            self.is_staged = true;
            self.next_set = if step.fails_at_start && self.new_deployment.is_some() { Some(now) } else { step.wake_at };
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

/// The next multiple of the interval. Evaluations in between then share one timer.
fn next_multiple(now: Timestamp, interval: Duration) -> Timestamp {
    let nanoseconds = i64::try_from(interval.as_nanos()).unwrap_or(i64::MAX);
    Timestamp((now.0 / nanoseconds + 1) * nanoseconds)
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
    decision.mark_unconfirmed_stops(view, allocations);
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

/// Pending evaluations of the job that are not due yet.
fn waiting_evaluations(view: &dyn StateView, key: &JobKey, due: &BTreeSet<EvalId>) -> BTreeMap<EvalId, EvalTrigger> {
    let evaluations = view.open_evaluations_of_job(key);
    let waiting = evaluations.iter().filter(|evaluation| evaluation.status == EvalStatus::Pending && !due.contains(&evaluation.id));
    waiting.map(|evaluation| (evaluation.id, evaluation.trigger)).collect()
}

struct NodeFit<'a, F> {
    view: &'a dyn StateView,
    job: &'a Job,
    fleet: &'a Fleet,
    profile: &'a GroupProfile,
    /// See [`misplaced`]. Computed on first use.
    misplaced: LazyCell<BTreeSet<AllocId>, F>,
    /// For a system job with volumes that the cluster manages.
    volumes: Option<VolumeCheck<'a>>,
    versions: &'a Versions<'a>,
}

impl<F: FnOnce() -> BTreeSet<AllocId>> Placeability for NodeFit<'_, F> {
    fn may_stay(&self, allocation: &Allocation) -> bool {
        let is_allowed = self.fleet.ord(allocation.node_id).is_some_and(|ord| self.profile.allows(self.fleet, ord, None));
        is_allowed && !self.misplaced.contains(&allocation.id)
    }

    fn eligible_nodes(&self) -> Vec<NodeId> {
        let allowed = self.fleet.placeable().filter(|ord| self.profile.allows(self.fleet, *ord, None));
        let nodes = allowed.map(|ord| self.fleet.node(ord)).filter(|node| !self.versions.has_gone_back(node.id));
        // No group starts on a box that waits for its data, and no deployment waits for that box.
        let nodes = nodes.filter(|node| !self.view.lacks_site_data(self.job, node));
        nodes.filter(|node| self.volumes.as_ref().is_none_or(|volumes| !volumes.excludes(node))).map(|node| node.id).collect()
    }
}
