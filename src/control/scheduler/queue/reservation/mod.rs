//! Holds room for the first job in line, as in EASY backfilling (Lifka, 1995).
//!
//! A reservation names a node, and the allocations there whose end makes room for one instance. A batch job further back may use that
//! node if its time limit ends before theirs, or if the instance will fit beside it. Other types of jobs ignore reservations.
//!
//! Each round makes its reservations anew, and only when a batch job follows. Nothing is stored, so none can be left over.

mod quota;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use self::quota::QuotaReservation;
use super::shape::is_placed_together;
use crate::feasibility::{GroupProfile, distinct_hosts, distinct_properties};
use crate::group_placement::footprint;
use crate::packing::{Fleet, Footprint, NodeOrd};
use crate::{Scheduler, StateView, in_flight, volumes};
use pannier_model::copy_on_write::CopyOnWrite;
use pannier_model::fit::Usage;
use pannier_model::quota::QuotaDimension;
use pannier_model::{Allocation, Job, JobKey, JobType, Node, NodeId, Plan, TaskGroup, Text, neighbours};
use pannier_util::clock::Timestamp;

/// Work without a time limit counts as endless after this time, so that no node is held for ever.
const ENDLESS_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Numbers of instances without a place, by group.
type Queued = BTreeMap<Text, u32>;

/// An allocation that is meant to end.
type Ending = (End, Arc<Allocation>);

#[derive(Debug, Default)]
pub struct Reservations {
    is_off: bool,
    /// The jobs that this round has passed, in order, and that were not considered for a reservation yet.
    candidates: Vec<Candidate>,
    /// At most one for each node.
    current: Vec<Reservation>,
    /// At most one for each limit of a quota.
    quotas: Vec<QuotaReservation>,
    /// What the first `plans_read` plans of this round place.
    planned: BTreeMap<NodeOrd, Vec<Ending>>,
    plans_read: usize,
    /// Jobs for which others were held back. They keep their turn, although the shares of the others fall while room is cleared.
    holders: BTreeSet<JobKey>,
    /// Read on demand, and kept until it expires or the node changes.
    occupancy: BTreeMap<NodeOrd, Occupancy>,
    /// When the first [`Restriction::FailedStarts`] of this round changes.
    end_of_pause: Option<Timestamp>,
}

#[derive(Debug)]
struct Candidate {
    job: JobKey,
    queued: CopyOnWrite<Queued>,
    /// The job was not tried, so it may fit already.
    is_deferred: bool,
}

#[derive(Debug)]
struct Reservation {
    job: JobKey,
    footprint: Footprint,
    opening: Opening,
}

/// How a node gets room for an instance.
#[derive(Debug)]
struct Opening {
    ord: NodeOrd,
    /// The allocations that have to end.
    awaited: Vec<Arc<Allocation>>,
    /// When the last of them ends.
    at: End,
}

/// When work ends, from the soonest to the least certain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Now,
    By(Timestamp),
    Unlimited,
    /// The work is part of a plan in flight, or a service of this round. The round after that plan knows more.
    Unknown,
}

/// What runs on a node.
#[derive(Debug)]
struct Occupancy {
    /// What services, volumes and endless work hold.
    lasting: Usage,
    /// The other allocations, by their end and then by age.
    ending: Vec<Ending>,
    /// When the first of them begins to count as endless.
    expires_at: Option<Timestamp>,
}

/// What keeps a group from free room or free quota, and may end without a change of that room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restriction {
    Node {
        holder: JobKey,
        node: NodeId,
        /// See [`Reservation::limit`].
        limit: Option<u32>,
    },
    Quota {
        dimension: QuotaDimension,
        held: i128,
        /// The number of waiting groups that have to respect it.
        groups: usize,
    },
    /// See [`Scheduler::avoided_nodes`].
    FailedStarts(BTreeSet<NodeId>),
}

impl End {
    /// Whether an instance that starts now is certain to have ended by then.
    fn leaves_time_for(self, group: &TaskGroup, now: Timestamp) -> bool {
        matches!((self, group.max_run_duration), (Self::By(end), Some(duration)) if now + duration <= end)
    }
}

impl Reservations {
    /// Records that the job has had its turn and still waits.
    pub fn note_unplaced(&mut self, job: &JobKey, queued: &CopyOnWrite<Queued>) {
        self.candidates.push(Candidate { job: job.clone(), queued: queued.clone(), is_deferred: false });
    }

    /// Records that the job cannot take its turn in this round.
    pub fn note_deferred(&mut self, job: &JobKey, queued: &CopyOnWrite<Queued>) {
        self.candidates.push(Candidate { job: job.clone(), queued: queued.clone(), is_deferred: true });
    }

    pub fn note_served(&mut self, job: &JobKey) {
        self.holders.remove(job);
    }

    pub fn keeps_turn(&self, job: &JobKey) -> bool {
        self.holders.contains(job)
    }

    pub fn forget_node(&mut self, ord: NodeOrd) {
        self.occupancy.remove(&ord);
    }

    /// When a restriction of this round may end without a change of the state.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        let on_nodes = self.current.iter().filter_map(|reservation| self.occupancy.get(&reservation.opening.ord)?.expires_at);
        on_nodes.chain(self.quotas.iter().filter_map(|reservation| reservation.expires_at)).chain(self.end_of_pause).min()
    }

    pub fn end_round(&mut self) {
        self.candidates.clear();
        self.current.clear();
        self.quotas.clear();
        self.planned.clear();
        self.plans_read = 0;
        self.end_of_pause = None;
    }

    /// Whether the instance fits on the node when all work there has ended that is meant to end.
    pub fn will_have_room(&mut self, view: &dyn StateView, fleet: &Fleet, ord: NodeOrd, wanted: &Footprint, now: Timestamp) -> bool {
        wanted.fits(fleet, ord, &self.occupancy_of(view, fleet, ord, now).lasting)
    }

    fn occupancy_of(&mut self, view: &dyn StateView, fleet: &Fleet, ord: NodeOrd, now: Timestamp) -> &Occupancy {
        let read = || Occupancy::read(view, fleet.node(ord), now);
        let known = self.occupancy.entry(ord).or_insert_with(read);
        if known.expires_at.is_some_and(|at| at <= now) {
            *known = read();
        }
        known
    }

    /// Learns when the work ends that the round has placed so far.
    fn read_plans(&mut self, view: &dyn StateView, fleet: &Fleet, plans: &[(JobKey, Plan)], now: Timestamp) {
        for placement in plans.iter().skip(self.plans_read).flat_map(|(_, plan)| &plan.placements) {
            for allocation in in_flight::instances(placement, now) {
                let Some(end) = end_of(view, &allocation) else { break };
                let Some(ord) = fleet.ord(allocation.node_id) else { continue };
                self.planned.entry(ord).or_default().push((end, Arc::new(allocation)));
            }
        }
        self.plans_read = plans.len();
    }

    /// The nodes that may take fewer instances of the group than they have room for, each with that number.
    pub fn limits(&self, fleet: &Fleet, job: &Job, group: &TaskGroup, profile: &GroupProfile, now: Timestamp) -> Vec<(NodeOrd, u32)> {
        let binding = self.current.iter().filter(|reservation| reservation.binds(fleet, job, profile));
        binding.filter_map(|reservation| Some((reservation.opening.ord, reservation.limit(fleet, group, profile, now)?))).collect()
    }
}

impl Reservation {
    fn binds(&self, fleet: &Fleet, job: &Job, profile: &GroupProfile) -> bool {
        job.job_type == JobType::Batch && job.key != self.job && profile.allows(fleet, self.opening.ord, None)
    }

    /// How many instances of the group may start on the node. `None` if all that fit may.
    fn limit(&self, fleet: &Fleet, group: &TaskGroup, profile: &GroupProfile, now: Timestamp) -> Option<u32> {
        if self.opening.at.leaves_time_for(group, now) {
            return None;
        }
        let ord = self.opening.ord;
        let passing = footprint(group, profile);
        let mut present = fleet.usage(ord).clone();
        let mut future = present.clone();
        for allocation in &self.opening.awaited {
            future.remove(fleet.node(ord), allocation);
        }
        for allowed in 0..group.count {
            let grant = passing.choose(fleet, ord, &present)?;
            grant.add_to(&mut present, 1);
            grant.add_to(&mut future, 1);
            if !self.footprint.fits(fleet, ord, &future) {
                return Some(allowed);
            }
        }
        None
    }
}

impl Occupancy {
    fn read(view: &dyn StateView, node: &Node, now: Timestamp) -> Self {
        let mut lasting = view.usage_on_node(node);
        let mut ending = Vec::new();
        let mut expires_at: Option<Timestamp> = None;
        for allocation in view.allocations_on_node(node.id).into_iter().filter(|allocation| allocation.holds_capacity()) {
            let Some(end) = end_of(view, &allocation) else { continue };
            let endless_from = (end == End::Unlimited).then(|| allocation.create_time + ENDLESS_AFTER);
            if endless_from.is_none_or(|from| now < from) {
                expires_at = expires_at.into_iter().chain(endless_from).min();
                lasting.remove(node, &allocation);
                ending.push((end, allocation));
            }
        }
        ending.sort_by_key(|(end, allocation)| (*end, allocation.create_index, allocation.id));
        Self { lasting, ending, expires_at }
    }

    /// Returns `None` if the instance will never fit on the node.
    fn opening(&self, fleet: &Fleet, ord: NodeOrd, wanted: &Footprint, planned: &[Ending]) -> Option<Opening> {
        if !wanted.fits(fleet, ord, &self.lasting) {
            return None;
        }
        let node = fleet.node(ord);
        let mut usage = fleet.usage(ord).clone();
        let mut ending: Vec<&Ending> = self.ending.iter().chain(planned).collect();
        ending.sort_by_key(|(end, _)| *end);
        let mut ended = 0;
        while !wanted.fits(fleet, ord, &usage) {
            let Some((_, allocation)) = ending.get(ended) else {
                return Some(Opening { ord, awaited: Vec::new(), at: End::Unknown });
            };
            usage.remove(node, allocation);
            ended += 1;
        }
        // An allocation that may stay uses up spare room. Otherwise that room would be given away again in each round.
        let mut opening = Opening { ord, awaited: Vec::new(), at: End::Now };
        for (end, allocation) in ending[..ended].iter().rev() {
            usage.add(node, allocation);
            if !wanted.fits(fleet, ord, &usage) {
                usage.remove(node, allocation);
                opening.awaited.push(Arc::clone(allocation));
                opening.at = opening.at.max(*end);
            }
        }
        Some(opening)
    }
}

impl Scheduler {
    /// Lets every job take any free room, for comparisons.
    #[cfg(any(test, feature = "testing"))]
    pub fn turn_off_reservations(&mut self) {
        self.reservations.is_off = true;
    }

    /// Makes the reservations of the jobs that the round has passed. `plans` are those that it has made so far.
    pub(super) fn make_reservations(&mut self, view: &dyn StateView, plans: &[(JobKey, Plan)], now: Timestamp) {
        if self.reservations.is_off || self.reservations.candidates.is_empty() {
            return;
        }
        self.reservations.read_plans(view, &self.fleet, plans, now);
        for candidate in std::mem::take(&mut self.reservations.candidates) {
            let Some(job) = view.job(&candidate.job) else { continue };
            let found =
                waiting_groups(&job, &candidate.queued).find_map(|group| self.reserve(view, &job, group, candidate.is_deferred, now));
            self.reservations.current.extend(found);
            let of_quota =
                waiting_groups(&job, &candidate.queued).find_map(|group| self.reserve_quota(view, &job, group, candidate.is_deferred, now));
            self.reservations.quotas.extend(of_quota);
        }
    }

    /// Chooses the node that has room soonest or, without time limits, after the fewest ends.
    fn reserve(&mut self, view: &dyn StateView, job: &Job, group: &TaskGroup, is_deferred: bool, now: Timestamp) -> Option<Reservation> {
        let profile = self.profile(view, job, group);
        let is_first = !self.reservations.current.iter().any(|earlier| profile.allows(&self.fleet, earlier.opening.ord, None));
        if !is_first || !can_hold_room(view, job, group) {
            return None;
        }
        let held = self.held_quota(view, job, group, now);
        if !self.has_quota_for_one(view, job, group, &held) {
            return None;
        }
        let mut avoided = self.avoided_nodes(view, job, group, now).nodes;
        if let Some(is_of_job) = distinct_hosts(job, group) {
            let instances = view.allocations_of_job(&job.key).into_iter().filter(|row| !row.is_terminal());
            avoided.extend(instances.filter(|row| is_of_job || row.group == group.name).map(|row| row.node_id));
        }
        let fleet = &self.fleet;
        let wanted = footprint(group, &profile);
        let is_suitable = |ord: NodeOrd| profile.allows(fleet, ord, None) && !avoided.contains(&fleet.node(ord).id);
        let mut openings = Vec::new();
        for ord in fleet.placeable().filter(|ord| is_suitable(*ord) && wanted.has_ports(fleet, *ord)) {
            let lacks_something_else = !is_deferred && wanted.fits(fleet, ord, fleet.usage(ord));
            if !lacks_something_else {
                let planned = self.reservations.planned.get(&ord).cloned().unwrap_or_default();
                let occupancy = self.reservations.occupancy_of(view, fleet, ord, now);
                openings.extend(occupancy.opening(fleet, ord, &wanted, &planned));
            }
        }
        let opening = openings.into_iter().min_by_key(|opening| (opening.at, opening.awaited.len(), fleet.node(opening.ord).id))?;
        Some(Reservation { job: job.key.clone(), footprint: wanted, opening })
    }

    /// What keeps waiting instances of the job from free room. The jobs that hold it keep their turn from now on.
    pub(super) fn restrictions(&mut self, view: &dyn StateView, key: &JobKey, queued: &Queued, now: Timestamp) -> Vec<Restriction> {
        let Some(job) = view.job(key).filter(|job| job.job_type == JobType::Batch) else { return Vec::new() };
        let mut restrictions = self.quota_restrictions(view, &job, queued, now);
        for group in waiting_groups(&job, queued) {
            let avoided = self.avoided_nodes(view, &job, group, now);
            self.reservations.end_of_pause = self.reservations.end_of_pause.into_iter().chain(avoided.until).min();
            if !avoided.nodes.is_empty() {
                restrictions.push(Restriction::FailedStarts(avoided.nodes));
            }
            let profile = self.profile(view, &job, group);
            let fleet = &self.fleet;
            for reservation in self.reservations.current.iter().filter(|reservation| reservation.binds(fleet, &job, &profile)) {
                let limit = reservation.limit(fleet, group, &profile, now);
                if limit.is_some() {
                    self.reservations.holders.insert(reservation.job.clone());
                }
                // The groups of such a job may exceed the spare room only together.
                if limit.is_some() || job.all_at_once {
                    restrictions.push(Restriction::Node {
                        holder: reservation.job.clone(),
                        node: fleet.node(reservation.opening.ord).id,
                        limit,
                    });
                }
            }
        }
        restrictions
    }
}

/// The groups that have instances without a place.
pub fn waiting_groups<'a>(job: &'a Job, queued: &'a Queued) -> impl Iterator<Item = &'a TaskGroup> {
    queued.iter().filter(|(_, count)| **count > 0).filter_map(move |(name, _)| job.group(name))
}

/// Whether room on any suitable node is enough to start an instance.
pub fn can_use_any_room(view: &dyn StateView, job: &Job, group: &TaskGroup) -> bool {
    can_hold_room(view, job, group) && distinct_hosts(job, group).is_none()
}

/// Whether room on one node is enough, and the round can tell on which. That is not so with a managed or `per_alloc` volume,
/// `distinct_property`, a constraint on another job, or instances that must start together.
fn can_hold_room(view: &dyn StateView, job: &Job, group: &TaskGroup) -> bool {
    let has_distinct_property = distinct_properties(job, group).next().is_some();
    let depends_on_instances = is_placed_together(job) || has_distinct_property || !neighbours::required_by(job).is_empty();
    let depends_on_volumes = volumes::is_managed(view, job, group) || group.volumes.values().any(|volume| volume.per_alloc);
    matches!(job.job_type, JobType::Batch | JobType::Service) && !job.stop && !depends_on_instances && !depends_on_volumes
}

/// Returns `None` if the allocation is not meant to end. The node counts the time limit from the start of the tasks, so the estimate is
/// a little early, which lets fewer jobs pass.
fn end_of(view: &dyn StateView, allocation: &Allocation) -> Option<End> {
    if allocation.is_server_terminal() {
        return Some(End::Now);
    }
    let job = view.job_spec(&allocation.job)?;
    let group = job.group(&allocation.group).filter(|group| job.runs_to_end(group))?;
    Some(group.max_run_duration.map_or(End::Unlimited, |duration| End::By(allocation.create_time + duration)))
}
