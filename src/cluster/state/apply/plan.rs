//! Plans are checked against the current state and then expanded into rows.
//!
//! Safety does not depend on the leader's scheduler. A placement is dropped if its job, its node, its volumes or the capacity for it
//! are gone. Its evaluation then goes back to the scheduler instead of being completed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Transaction;
use crate::changes::AllocationChange;
use pannier_model::compact::ThinVec;
use pannier_model::fit::Usage;
use pannier_model::plan::{InPlaceUpdate, MIN_PRIORITY_GAP, Run, Stop};
use pannier_model::{
    AllocClientStatus, AllocDesiredStatus, AllocId, Allocation, EvalId, EvalStatus, Evaluation, Job, JobRef, Node, NodeId, NodeStatus,
    Plan,
    allocation::{Common, DeploymentHealth, History},
};
use pannier_util::clock::Timestamp;

impl Transaction<'_> {
    /// Returns how many placements were dropped. The plan of an `all_at_once` job contains no other job. It is applied completely or not
    /// at all; if not, its evaluations stay open.
    pub(super) fn apply_plan(&mut self, plan: &Plan) -> u32 {
        let job = plan.placements.first().and_then(|placement| self.state.jobs.get(&placement.job.key));
        let before = job.filter(|job| job.all_at_once).is_some().then(|| self.state.clone());
        let dropped = self.execute_plan(plan);
        match before {
            Some(before) if dropped > 0 => {
                *self.state = before;
                self.changes.clear();
                self.touched_jobs.clear();
                self.deployments.clear();
                u32::try_from(plan.instances()).unwrap_or(u32::MAX)
            }
            _ => dropped,
        }
    }

    fn execute_plan(&mut self, plan: &Plan) -> u32 {
        for deployment in &plan.new_deployments {
            self.new_deployment(deployment);
        }
        for update in &plan.deployment_updates {
            // This fails if an operator has ended the deployment meanwhile. That change created an evaluation, which decides again.
            let _ = self.update_deployment(update, plan.created_at);
        }
        for download in &plan.downloads {
            self.put_download(download.clone());
        }
        for stop in &plan.stops {
            self.stop_allocation(stop, plan.created_at);
        }
        let mut renewed = Renewed::default();
        for update in &plan.in_place {
            self.update_in_place(update, plan.created_at, &mut renewed);
        }
        let dropped = self.place_all(plan);
        for evaluation in &plan.evaluations {
            if let Some(stored) = self.asked_again(evaluation) {
                self.put_evaluation(&stored);
            } else if dropped.evaluations.contains(&evaluation.id) && evaluation.status == EvalStatus::Complete {
                let again = Evaluation { status: EvalStatus::Pending, ..evaluation.clone() };
                self.put_evaluation(&again);
            } else {
                self.put_evaluation(evaluation);
            }
        }
        dropped.placements
    }

    fn stop_allocation(&mut self, stop: &Stop, at: Timestamp) {
        let Some(current) = self.state.allocations.get(&stop.alloc) else { return };
        let mut row = Allocation::clone(current);
        // An evicted allocation stays evicted: its resources already belong to the allocation that preempted it.
        if row.desired_status != AllocDesiredStatus::Evict {
            row.desired_status = stop.desired;
        }
        row.desired_description = stop.description.clone();
        if let Some(status) = stop.client_status
            && !row.is_client_terminal()
        {
            row.client_status = status;
        }
        if stop.follow_up_eval.is_some() {
            row.history.follow_up_eval = stop.follow_up_eval;
        }
        if stop.preempted_by.is_some() {
            row.history.preempted_by = stop.preempted_by;
        }
        row.alloc_modify_index = self.index;
        row.modify_time = at;
        self.unlink_from_original(&row);
        self.put_allocation(row, AllocationChange::Plan);
    }

    /// If `replacement` is stopped after the original's node has reconnected, removes the original's link to it.
    fn unlink_from_original(&mut self, replacement: &Allocation) {
        if let Some(original) = replacement.original(|id| self.state.allocations.get(&id).cloned()) {
            let mut row = Allocation::clone(&original);
            row.history.next = None;
            self.put_allocation(row, AllocationChange::Plan);
        }
    }

    fn update_in_place(&mut self, update: &InPlaceUpdate, at: Timestamp, renewed: &mut Renewed) {
        let Some(current) = self.state.allocations.get(&update.alloc).cloned() else { return };
        if current.is_server_terminal() || self.state.specification(&update.job).is_none() {
            return;
        }
        let mut row = Allocation::clone(&current);
        if row.job != update.job {
            row.job = update.job.clone();
            row.alloc_modify_index = self.index;
        }
        if update.deployment.is_some() && update.deployment != row.deployment {
            row.deployment = update.deployment;
            // The node determines the health again, for this deployment.
            row.deployment_health = None;
            row.alloc_modify_index = self.index;
            self.count_placed(row.id, row.deployment, &row.group, false, at);
        }
        if update.follow_up_eval.is_some() {
            row.history.follow_up_eval = update.follow_up_eval;
        }
        // An allocation does not become `unknown` if its node came back while the plan was under way:
        // the node would not report its status again.
        let is_back = self.state.nodes.get(&row.node_id).is_some_and(|node| node.status == NodeStatus::Ready);
        if let Some(status) = update.client_status
            && !row.is_client_terminal()
            && !(is_back && status == AllocClientStatus::Unknown)
        {
            row.client_status = status;
        }
        row.modify_time = at;
        renewed.share(&current, &mut row);
        self.put_allocation(row, AllocationChange::Plan);
    }

    fn place_all(&mut self, plan: &Plan) -> Dropped {
        let mut dropped = Dropped::default();
        let mut capacity = HeldResources::default();
        let mut ordinal = plan.first_ordinal;
        for placement in &plan.placements {
            let current = self.state.jobs.get(&placement.job.key);
            let specification = self.state.specification(&placement.job).cloned();
            let is_current = current.is_some_and(|job| job.job_modify_index == placement.newest && !job.stop) && specification.is_some();
            // All rows share the names of the specification instead of the plan's copies.
            let own_group = || specification.as_ref()?.group(&placement.group).map(|group| group.name.clone());
            let own_key = specification.as_ref().map(|job| job.key.clone());
            let mut metrics = Arc::clone(&placement.metrics);
            self.state.share_metrics(&mut metrics);
            let common = Arc::new(Common {
                eval_id: placement.eval_id,
                job: JobRef { key: own_key.unwrap_or_else(|| placement.job.key.clone()), ..placement.job },
                group: own_group().unwrap_or_else(|| placement.group.clone()),
                requested: placement.requested,
                deployment: placement.deployment,
                metrics,
                create_index: self.index,
                create_time: plan.created_at,
                inputs: self.state.inputs_of(&placement.job, &placement.group),
                digests: placement.digests.clone(),
                proven_checks: placement.proven_checks.clone(),
            });
            let has_volumes = |job: &&Job| job.group(&placement.group).is_some_and(|group| self.has_managed_volumes(job, group));
            let with_volumes = specification.as_deref().filter(has_volumes);
            for run in &placement.runs {
                for instance in 0..run.count {
                    let id = AllocId::derive(plan.id_seed, ordinal);
                    ordinal += 1;
                    if !(is_current && self.place(&common, with_volumes, placement.canary, run, instance, id, &mut capacity)) {
                        dropped.placements += 1;
                        dropped.evaluations.insert(placement.eval_id);
                    }
                }
            }
        }
        self.index_new_allocations();
        dropped
    }

    /// Writes the row of one instance if its node can take it. `with_volumes`: its specification, if it has volumes that the cluster
    /// manages.
    fn place(
        &mut self,
        common: &Arc<Common>,
        with_volumes: Option<&Job>,
        canary: bool,
        run: &Run,
        instance: u32,
        id: AllocId,
        capacity: &mut HeldResources,
    ) -> bool {
        let at = common.create_time;
        let Some(node) = self.state.nodes.get(&run.node).cloned() else { return false };
        if !node.is_in_service() {
            return false;
        }
        let allocation = Allocation {
            id,
            common: Arc::clone(common),
            node_id: node.id,
            node_name: node.name.clone(),
            index: run.first_index + instance,
            ports: share_of(&run.ports, run.count, instance),
            cores: share_of(&run.cores, run.count, instance),
            devices: share_of(&run.devices, run.count, instance),
            desired_status: AllocDesiredStatus::Run,
            desired_description: self.state.texts.empty(),
            desired_transition: Default::default(),
            client_status: AllocClientStatus::Pending,
            client_description: self.state.texts.empty(),
            task_states: Default::default(),
            deployment_health: canary.then_some(DeploymentHealth { healthy: None, canary: true, timestamp: at, modify_index: self.index }),
            history: History {
                previous: run.previous,
                reschedules: run.reschedules.clone(),
                preempted: run.preempts.clone(),
                ..History::default()
            }
            .into(),
            modify_index: self.index,
            alloc_modify_index: self.index,
            modify_time: at,
            endpoints: Default::default(),
        };
        let Some(victims) = self.victims(&common.job, run) else { return false };
        if with_volumes.is_some() {
            // Volumes depend on the allocations that were placed before.
            self.index_new_allocations();
        }
        let volumes = match with_volumes.map(|job| self.admit_volumes(job, &allocation, &node)) {
            Some(None) => return false,
            admitted => admitted.flatten(),
        };
        let usage = capacity.of(self, &node);
        let before = (!victims.is_empty() || volumes.is_some()).then(|| usage.clone());
        if let Some(volumes) = &volumes {
            usage.requested.disk += volumes.disk;
        }
        for victim in victims.iter().filter(|victim| victim.holds_capacity()) {
            usage.remove(&node, victim);
        }
        if usage.try_add(&node, &allocation).is_err() {
            if let Some(before) = before {
                *usage = before;
            }
            return false;
        }
        if let Some(volumes) = volumes {
            self.write_volumes(volumes, &common.job.key);
        }
        for victim in victims {
            self.evict(&victim, id, at);
        }
        if let Some(previous) = run.previous.and_then(|previous| self.state.allocations.get(&previous)).cloned() {
            let mut replaced = Allocation::clone(&previous);
            replaced.history.next = Some(id);
            self.put_allocation(replaced, AllocationChange::Plan);
        }
        self.count_placed(allocation.id, allocation.deployment, &allocation.group, canary, at);
        self.put_allocation(allocation, AllocationChange::Plan);
        true
    }

    /// The allocations that this run evicts and that have not ended. `None`: one of them must not be evicted.
    fn victims(&self, job: &JobRef, run: &Run) -> Option<Vec<Arc<Allocation>>> {
        let priority_of = |job: &JobRef| self.state.specification(job).map_or(0, |job| job.priority);
        let mut victims = Vec::new();
        for id in &run.preempts {
            let Some(victim) = self.state.allocations.get(id).filter(|victim| !victim.is_client_terminal()) else { continue };
            let yields = priority_of(&victim.job).saturating_add(MIN_PRIORITY_GAP) <= priority_of(job);
            if !yields || victim.node_id != run.node {
                return None;
            }
            victims.push(Arc::clone(victim));
        }
        Some(victims)
    }

    fn evict(&mut self, victim: &Allocation, by: AllocId, at: Timestamp) {
        let mut row = victim.clone();
        row.desired_status = AllocDesiredStatus::Evict;
        row.desired_description = format!("Preempted by alloc ID {by}").into();
        row.history.preempted_by = Some(by);
        row.alloc_modify_index = self.index;
        row.modify_time = at;
        self.unlink_from_original(&row);
        self.put_allocation(row, AllocationChange::Plan);
    }
}

/// The [`Common`] of the last row that got another specification or deployment: the old value and the new one.
#[derive(Default)]
struct Renewed(Option<(Arc<Common>, Arc<Common>)>);

impl Renewed {
    /// Lets rows that shared their [`Common`] before an update share it afterwards, too.
    fn share(&mut self, before: &Allocation, after: &mut Allocation) {
        if Arc::ptr_eq(&before.common, &after.common) {
            return;
        }
        match &self.0 {
            Some((known, renewed)) if Arc::ptr_eq(known, &before.common) && *renewed == after.common => {
                after.common = Arc::clone(renewed);
            }
            _ => self.0 = Some((Arc::clone(&before.common), Arc::clone(&after.common))),
        }
    }
}

/// The placements that were dropped from a plan, and their evaluations.
#[derive(Default)]
struct Dropped {
    placements: u32,
    evaluations: BTreeSet<EvalId>,
}

/// The resources in use on the nodes that this plan touches, including the plan's own placements.
#[derive(Default)]
struct HeldResources(BTreeMap<NodeId, Usage>);

impl HeldResources {
    fn of(&mut self, transaction: &Transaction<'_>, node: &Node) -> &mut Usage {
        self.0.entry(node.id).or_insert_with(|| transaction.state.usage_of(node.id).map(|usage| Usage::clone(usage)).unwrap_or_default())
    }
}

/// The `instance`-th of `count` equal shares of a run's flat list.
fn share_of<T: Clone>(all: &[T], count: u32, instance: u32) -> ThinVec<T> {
    let each = all.len() / count.max(1) as usize;
    all.iter().skip(each * instance as usize).take(each).cloned().collect()
}
