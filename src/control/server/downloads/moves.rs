//! Keeps an instance of a service running until the node that it moves to has its images and artifacts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::drains::{job_type, migration};
use crate::{Server, View};
use pannier_model::download::{Download, DownloadKey, Purpose, can_download};
use pannier_model::volume_move::VolumeMove;
use pannier_model::{AllocClientStatus, AllocId, Allocation, JobType, Node, NodeId, NodeStatus};
use pannier_scheduler::Scheduler;
use pannier_state::command::Request;
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

fn needs_download(state: &State, row: &Allocation) -> bool {
    !row.is_terminal()
        && row.client_status == AllocClientStatus::Running
        && job_type(state, row) == Some(JobType::Service)
        && state.specification(&row.job).and_then(|job| job.group(&row.group)).is_some_and(pannier_model::TaskGroup::has_downloads)
}

pub(super) fn order(state: &State, row: &Allocation, node: NodeId, purpose: Purpose) -> Option<Download> {
    can_download(state.node(node)?).then(|| Download::pending(DownloadKey { node, purpose, group: row.group.clone() }, row.id))
}

fn stays_together(state: &State, row: &Allocation) -> bool {
    state.job(&row.job.key).is_some_and(|job| job.keeps_on_its_node(&row.group))
}

/// The allocation, if its drain has time for a download.
fn able_to_wait(state: &State, id: AllocId, now: Timestamp) -> Option<&Arc<Allocation>> {
    let has_time = |node: &Arc<Node>| {
        node.status == NodeStatus::Ready && node.drain.as_ref().is_some_and(|drain| drain.force_at.is_none_or(|at| at > now))
    };
    state.allocation(id).filter(|row| needs_download(state, row) && state.node(row.node_id).is_some_and(has_time))
}

/// The missing orders for allocations whose turn in a drain has come. The scheduler chooses the nodes in a copy of the state, and later
/// prefers those that have downloaded.
pub(crate) fn for_drain(state: &State, leaving: &[AllocId], now: Timestamp) -> Vec<Download> {
    let unordered = leaving.iter().filter(|id| state.downloads_for(Purpose::Drain(**id)).next().is_none());
    let rows: BTreeMap<_, _> = unordered.filter_map(|id| Some((*id, able_to_wait(state, *id, now)?))).collect();
    if rows.is_empty() {
        return Vec::new();
    }
    let (transitions, evaluations) = migration(state, leaving, now);
    let command = Command::SetDesiredTransitions { transitions, evaluations: Vec::new(), at: now };
    let mut after = state.clone();
    if after.apply(state.index() + 1, &Request { id: 0, command }).0.is_err() {
        return Vec::new();
    }
    let due: Vec<_> = evaluations.into_iter().map(Arc::new).collect();
    let plan = Scheduler::for_forecast().process(&View(&after), &due, random_u128(), now);
    let runs = plan.placements.iter().flat_map(|placement| &placement.runs);
    runs.filter_map(|run| order(state, rows.get(&run.previous?)?, run.node, Purpose::Drain(run.previous?))).collect()
}

/// Removes the allocations that wait for a download. Those of a job with `same_node` wait for each other.
pub(crate) fn hold_back(state: &State, leaving: &mut Vec<AllocId>, now: Timestamp) {
    let open = leaving.iter().filter(|id| state.downloads_for(Purpose::Drain(**id)).any(|row| row.is_open()));
    let held: BTreeMap<_, _> = open.filter_map(|id| Some((*id, able_to_wait(state, *id, now)?))).collect();
    let jobs: BTreeSet<_> = held.values().filter(|row| stays_together(state, row)).map(|row| &row.job.key).collect();
    leaving.retain(|id| {
        !held.contains_key(id) && state.allocation(*id).is_none_or(|row| !(jobs.contains(&row.job.key) && stays_together(state, row)))
    });
}

/// The download that a move of a rebalancing depends on: the stored one, or a new order.
pub(crate) fn for_rebalancing(state: &State, row: &Allocation, target: NodeId) -> Option<Download> {
    let order = order(state, row, target, Purpose::Drain(row.id)).filter(|_| needs_download(state, row))?;
    Some(state.object::<Download>(&order.key).map_or(order, |stored| Download::clone(stored)))
}

pub(crate) fn of_volume_move<'a>(state: &'a State, row: &'a VolumeMove) -> impl Iterator<Item = &'a Arc<Download>> {
    state
        .downloads_on_node(row.target)
        .filter(|download| matches!(download.key.purpose, Purpose::VolumeMove(number, _) if number == row.number))
}

impl Server {
    /// The writes that store the orders. Only a job that has releases gets them.
    pub(crate) fn download_writes(&self, state: &State, orders: Vec<Download>) -> Vec<AnyWrite> {
        match orders.first().and_then(|first| state.specification(&state.allocation(first.stand_in)?.job)) {
            Some(job) if self.can_have_release(job) => orders.into_iter().map(|row| Write::put(row).into()).collect(),
            _ => Vec::new(),
        }
    }
}
