//! The only writer of the state: a pure function from (state, index, command) to (state, reply, changes).
//!
//! It is deterministic (rule 1 of `src/ARCHITECTURE.md`): no clock, no randomness, no I/O, no unordered
//! map. Ids and times are part of the command.

mod admission;
mod allocations;
mod batches;
mod children;
mod deployments;
mod downloads;
mod evaluations;
mod garbage;
mod invariants;
mod jobs;
mod log_writers;
mod lost_volumes;
mod nodes;
mod objects;
mod plan;
mod projects;
mod release_variables;
mod releases;
mod restore;
mod results;
mod run_records;
mod runs;
mod security;
mod sites;
mod steps;
mod ties;
mod variables;
mod version_tags;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::changes::AllocationChange;
use crate::command::{Command, Rejection, Reply, Request};
use crate::jobs::job_status;
use crate::objects::Write;
use crate::runs::BatchKey;
use crate::{Change, Changes, State, Table};
use pannier_model::autopilot::AutopilotConfig;
use pannier_model::namespace::Namespace;
use pannier_model::node_pool::NodePool;
use pannier_model::signing_key::SigningKey;
use pannier_model::{Allocation, Deployment, DeploymentId, Eligibility, Evaluation, Job, JobKey, Node};
use pannier_util::clock::Timestamp;

/// How many requests are remembered for deduplication. At a thousand per second this covers half a
/// minute, and every retry has come by then.
const REMEMBERED_REQUESTS: usize = 32_768;

impl State {
    /// Applies one log entry. A rejected command changes nothing but the index.
    pub fn apply(&mut self, index: u64, request: &Request) -> (Result<Reply, Rejection>, Changes) {
        debug_assert!(index > self.index, "entries are applied once and in order");
        if request.id != 0
            && let Some(first) = self.requests.get(&request.id).copied()
        {
            self.index = index;
            return (Ok(Reply { index: first, dropped_placements: 0 }), Changes { index, changes: Vec::new() });
        }
        if let Command::Restore { restore, digest } = &request.command {
            return (self.restore(index, request.id, *restore, digest), Changes { index, changes: Vec::new() });
        }
        let mut transaction = Transaction {
            state: self,
            index,
            changes: Vec::new(),
            touched_jobs: BTreeSet::new(),
            touched_batches: BTreeMap::new(),
            deployments: BTreeMap::new(),
            unindexed: Vec::new(),
        };
        let services_before = transaction.state.services.version();
        let outcome = transaction.execute(&request.command);
        debug_assert!(transaction.unindexed.is_empty(), "only plans add allocations, and they index them");
        if outcome.is_ok() {
            transaction.settle_deployments();
            transaction.settle_downloads();
            transaction.settle_jobs();
        }
        let changes = transaction.changes;
        debug_assert!(outcome.is_ok() || changes.is_empty(), "a rejected command leaves nothing half done");
        if cfg!(debug_assertions) {
            invariants::check(self, index, &changes);
        }
        for change in &changes {
            self.table_indexes.0[change.table() as usize] = index;
        }
        if self.services.version() != services_before {
            self.table_indexes.0[Table::Services as usize] = index;
        }
        self.index = index;
        if request.id != 0 && outcome.is_ok() {
            self.remember(request.id, index);
        }
        (outcome, Changes { index, changes })
    }

    /// Whether [`Self::applied_at`] still knows every proposal after this index.
    pub fn remembers_proposals_after(&self, index: u64) -> bool {
        self.requests.len() < REMEMBERED_REQUESTS || self.requests_by_index.get_min().is_some_and(|(oldest, _)| *oldest <= index)
    }

    fn remember(&mut self, id: u128, index: u64) {
        self.requests.insert(id, index);
        self.requests_by_index.insert((index, id));
        if self.requests.len() > REMEMBERED_REQUESTS
            && let Some(oldest) = self.requests_by_index.get_min().copied()
        {
            self.requests_by_index.remove(&oldest);
            self.requests.remove(&oldest.1);
        }
    }
}

/// A command that is being applied.
struct Transaction<'a> {
    state: &'a mut State,
    index: u64,
    changes: Vec<Change>,
    /// Jobs whose status may have changed.
    touched_jobs: BTreeSet<JobKey>,
    /// Batches that may have to halt or may have room for further jobs, with the time of their change.
    touched_batches: BTreeMap<BatchKey, Timestamp>,
    /// Deployments that this command has changed and that are not written yet.
    deployments: BTreeMap<DeploymentId, Deployment>,
    /// New allocations that are in their table, but not in the indexes yet.
    unindexed: Vec<Arc<Allocation>>,
}

impl Transaction<'_> {
    fn execute(&mut self, command: &Command) -> Result<Reply, Rejection> {
        let mut dropped_placements = 0;
        match command {
            Command::Noop => {}
            Command::RecordRequest { record } => self.state.request_records.put(self.index, Arc::clone(record)),
            Command::ForgetRequest { key } => self.state.request_records.remove(*key),
            Command::RegisterJob { job, submission, enforce_index, evaluation, at } => {
                self.check_dependencies(job)?;
                let scaled = self.state.with_scaled_counts(job).map(Arc::new);
                self.register_job(scaled.as_ref().unwrap_or(job), submission.as_ref(), *enforce_index, *at)?;
                self.put_evaluations(evaluation.as_deref());
            }
            Command::DeregisterJob { key, purge, evaluation, no_shutdown_delay, at, submitter } => {
                if !self.cancel_run_without_job(key, *at) {
                    self.deregister_job(key, *purge, *no_shutdown_delay, submitter.clone(), *at)?;
                    self.put_evaluations(evaluation.as_deref());
                }
            }
            Command::RegisterNode { node, evaluations, at } => {
                self.register_node(node, *at);
                self.put_evaluations(evaluations);
            }
            Command::SetNodeStatus { node, status, description, evaluations, at, event } => {
                self.update_node(*node, *at, *event, |row| {
                    row.status = *status;
                    row.is_suspect = false;
                    row.status_description = description.clone();
                })?;
                self.put_evaluations(evaluations);
            }
            Command::SetSuspectNodes { suspect, recovered } => {
                self.set_suspect(suspect, true);
                self.set_suspect(recovered, false);
            }
            Command::SetNodeEligibility { node, eligibility, evaluations, at, event } => {
                self.update_node(*node, *at, *event, |row| row.eligibility = *eligibility)?;
                self.put_evaluations(evaluations);
            }
            Command::SetNodeHold { node, hold, evaluations } => {
                let row = Node::clone(self.state.nodes.get(node).ok_or(Rejection::NodeNotFound)?);
                self.put_node(Node { hold: hold.clone(), ..row });
                self.put_evaluations(evaluations);
            }
            Command::SetNodeDrain { node, drain, eligibility, evaluations, at, event, record } => {
                self.update_node(*node, *at, *event, |row| {
                    if drain.is_none() && row.drain.is_none() && *eligibility == Eligibility::Ineligible {
                        // The drain has ended already, and the eligibility was set when it ended.
                        return;
                    }
                    if row.drain != *drain {
                        row.last_drain.clone_from(record);
                    }
                    row.drain = drain.clone();
                    row.eligibility = *eligibility;
                })?;
                self.put_evaluations(evaluations);
            }
            Command::PurgeNode { node, evaluations, at } => {
                self.purge_node(*node, *at)?;
                self.put_evaluations(evaluations);
            }
            Command::UpsertEvaluations { evaluations } => self.put_evaluations(evaluations),
            Command::ApplyPlan { plan } => dropped_placements = self.apply_plan(plan),
            Command::ApplyPlanAt { index, plan } => {
                if *index != self.index {
                    return Err(Rejection::ObjectConflict { noun: "state".into(), expected: *index, found: self.index });
                }
                dropped_placements = self.apply_plan(plan);
            }
            Command::UpdateAllocations { updates, evaluations, at } => {
                self.update_allocations(updates, *at);
                self.put_evaluations(evaluations);
            }
            Command::SetDesiredTransitions { transitions, evaluations, at } => {
                self.set_desired_transitions(transitions, *at)?;
                self.put_evaluations(evaluations);
            }
            Command::SetSchedulerConfig { config, check_index } => {
                let found = self.state.scheduler_config.modify_index;
                if let Some(expected) = check_index.filter(|expected| *expected != found) {
                    return Err(Rejection::SchedulerConfigConflict { expected, found });
                }
                let create_index = self.state.scheduler_config.create_index;
                self.state.scheduler_config =
                    pannier_model::scheduler_config::SchedulerConfig { create_index, modify_index: self.index, ..config.clone() };
                self.changes.push(Change::SchedulerConfig);
            }
            Command::SetJobStability { key, version, stable } => self.set_job_stability(key, *version, *stable)?,
            Command::CollectGarbage { collected } => self.collect_garbage(collected),
            Command::UpdateDeployment { update, evaluation, at } => {
                self.update_deployment(update, *at)?;
                self.put_evaluations(evaluation.as_deref());
            }
            Command::SetAllocationHealth { deployment, healthy, unhealthy, evaluation, at } => {
                self.set_allocation_health(*deployment, healthy, unhealthy, *at)?;
                self.put_evaluations(evaluation.as_deref());
            }
            Command::FinishDownload { key, status, evaluation, at } => {
                self.finish_download(key, status, *at);
                self.put_evaluations(evaluation.as_deref());
            }
            Command::ReencryptRelease { version, group, items, former } => self.reencrypt_release(version, group, former, items),
            Command::SetImageTag { key, tag } => self.set_image_tag(key, tag)?,
            Command::SetCanaryWeight { deployment, weight, at } => self.set_canary_weight(*deployment, *weight, *at)?,
            Command::LaunchPeriodic { parent, scheduled, child, at, rewinds } => {
                self.launch_periodic(parent, *scheduled, child.as_deref(), *at, *rewinds)?;
            }
            Command::StartChild { parent, idempotency_token, child, at } => {
                self.start_child(parent, idempotency_token.as_ref(), child, *at)?;
            }
            Command::StartRuns { runs } => self.start_runs(runs)?,
            Command::CancelBatch { key, submitter, at } => self.cancel_batch(key, submitter.as_ref(), *at)?,
            Command::HaltBatch { key, seen_index, at } => self.halt_batch(key, *seen_index, *at),
            Command::ForgetBatches { keys } => self.forget_batches(keys),
            Command::ArchiveRuns { writes, through, kept } => {
                self.write_objects(writes)?;
                self.state.runs.remove_unarchived(*through, kept);
                self.mark_changed(Table::UnarchivedRuns);
            }
            Command::KeepResults { copies } => self.keep_results(copies)?,
            Command::DeleteRuns { runs, writes } => self.delete_runs(runs, writes)?,
            Command::ChangeSecurity { change } => self.change_security(change)?,
            Command::ScaleJob { key, group, event, job, submission, enforce_index, evaluation, at } => {
                if let Some(job) = job {
                    self.register_job(job, submission.as_ref(), *enforce_index, *at)?;
                }
                self.keep_scaling_event(key, group, event)?;
                self.put_evaluations(evaluation.as_deref());
            }
            Command::SetCount { key, group, enforce_index, event, evaluation } => {
                self.set_count(key, group, *enforce_index, event)?;
                self.put_evaluation(evaluation);
            }
            Command::RetryJob { key, evaluation, repeats_handlers } => {
                self.retry_job(key, *repeats_handlers)?;
                self.put_evaluations([&**evaluation]);
            }
            Command::AddSigningKey { key } => {
                // An existing key got a key pair for another algorithm. It keeps its index.
                let known = self.state.signing_keys.iter().find(|(_, known)| known.id == key.id).map(|(index, _)| *index);
                self.state.signing_keys.insert(known.unwrap_or(self.index), Arc::new(SigningKey::clone(key)));
            }
            Command::RemoveSigningKey { id } => {
                let newest = self.state.signing_keys.get_max().map(|(index, _)| *index);
                let found = self.state.signing_keys.iter().find(|(index, key)| key.id == *id && Some(**index) != newest);
                if let Some(index) = found.map(|(index, _)| *index) {
                    self.state.signing_keys.remove(&index);
                }
            }
            Command::SetAutopilotConfig { config, check_index } => {
                let found = self.state.autopilot.modify_index;
                if let Some(expected) = check_index.filter(|expected| *expected != found) {
                    return Err(Rejection::AutopilotConfigConflict { expected, found });
                }
                let create_index = self.state.autopilot.create_index;
                self.state.autopilot = AutopilotConfig { create_index, modify_index: self.index, ..config.clone() };
            }
            Command::UpsertNodePool { pool } => self.write_objects(&[Write::put(NodePool::clone(pool)).into()])?,
            Command::DeleteNodePool { name } => self.write_objects(&[Write::<NodePool>::delete(name.clone()).into()])?,
            Command::ChangeVariable { key, change, at } => self.change_variable(key, change, *at)?,
            Command::ChangeRootKeys { change } => self.change_root_keys(change)?,
            Command::UpsertNamespace { namespace } => self.write_objects(&[Write::put(Namespace::clone(namespace)).into()])?,
            Command::DeleteNamespace { name } => self.write_objects(&[Write::<Namespace>::delete(name.clone()).into()])?,
            Command::WriteObjects { writes } => self.write_objects(writes)?,
            Command::ChangeProject { change } => self.change_project(change)?,
            Command::TagJobVersion { key, version, tag } => self.tag_version(key, *version, tag)?,
            Command::UntagJobVersion { key, name } => self.untag_version(key, name)?,
            Command::RedeployJob { key, enforce_index, evaluation, at, submitter } => {
                self.redeploy_job(key, *enforce_index, submitter.clone(), *at)?;
                self.put_evaluations(evaluation.as_deref());
            }
            Command::StageRestore { restore, part, bytes } => self.state.staged_restore.add(*restore, *part, bytes)?,
            Command::Restore { .. } => debug_assert!(false, "a restore is not part of a transaction"),
        }
        Ok(Reply { index: self.index, dropped_placements })
    }

    /// Brings steps, runs and batches up to date. A batch may then start or stop jobs, for which the same follows.
    fn settle_jobs(&mut self) {
        let mut settled = 0;
        loop {
            self.settle_workflows(settled);
            self.settle_runs(settled);
            settled = self.changes.len();
            self.settle_batches();
            if self.changes.len() == settled {
                return;
            }
        }
    }

    /// Writes the status of every job whose allocations, evaluations or specification changed.
    fn settle_job_statuses(&mut self) {
        for key in std::mem::take(&mut self.touched_jobs) {
            let Some(job) = self.state.jobs.get(&key) else { continue };
            let status = job_status::of(self.state, job);
            if status != job.status {
                let job = Arc::new(Job { status, modify_index: self.index, ..Job::clone(job) });
                self.put_job_row(job, false);
            }
        }
    }

    /// Replaces the newest row of a job in both tables that hold it.
    fn put_job_row(&mut self, job: Arc<Job>, registered: bool) {
        let key = job.key.clone();
        self.state.specifications.insert((key.clone(), job.job_modify_index), Arc::clone(&job));
        let before = self.state.jobs.insert(key.clone(), Arc::clone(&job));
        self.state.index_job(before.as_deref(), Some(&job));
        if registered {
            self.track_family(before.as_deref(), &job);
            self.state.routes.index(before.as_deref(), Some(&job));
            self.state.claims.index(before.as_deref(), Some(&job));
            self.renew_steps(before.as_deref(), Some(&job));
        }
        self.changes.push(Change::Job { key, before, after: Some(job), registered });
    }

    fn touch_job(&mut self, key: &JobKey) {
        if !self.touched_jobs.contains(key) {
            self.touched_jobs.insert(key.clone());
        }
    }

    fn put_node(&mut self, node: Node) {
        let eligibility = if self.state.is_retired(node.id) { Eligibility::Ineligible } else { node.eligibility };
        let node = Arc::new(Node { modify_index: self.index, eligibility, ..node });
        let has_new_status =
            self.state.nodes.get(&node.id).is_some_and(|before| (before.status, before.is_suspect) != (node.status, node.is_suspect));
        if has_new_status {
            self.state.hide_services_on(node.id);
        }
        let before = self.state.nodes.insert(node.id, Arc::clone(&node));
        if has_new_status {
            self.state.show_services_on(node.id);
        }
        if before.as_ref().is_none_or(|before| before.resources != node.resources) {
            self.state.recount_usage(node.id);
        }
        self.resend_changed_ties(before.as_deref(), &node);
        self.settle_site_of_node(before.as_deref(), Some(&*node));
        self.changes.push(Change::Node { before, after: Some(node) });
    }

    /// Inserts or replaces an allocation. Indexes lack a new one until [`Self::index_new_allocations`] is called.
    fn put_allocation(&mut self, allocation: Allocation, source: AllocationChange) {
        let allocation = Arc::new(Allocation { modify_index: self.index, ..allocation });
        let before = self.state.allocations.insert(Arc::clone(&allocation));
        if let Some(before) = &before {
            self.index_new_allocations();
            self.state.index_allocation(before, Some(&allocation));
            // A job's status depends on whether it has allocations that are not terminal.
            if before.is_terminal() != allocation.is_terminal() {
                self.touch_job(&allocation.job.key);
            }
        } else {
            self.unindexed.push(Arc::clone(&allocation));
        }
        self.changes.push(Change::Allocation { before, after: Some(allocation), source });
    }

    fn index_new_allocations(&mut self) {
        if self.unindexed.is_empty() {
            return;
        }
        let rows = std::mem::take(&mut self.unindexed);
        self.state.index_new_allocations(&rows);
        for of_job in rows.chunk_by(|one, other| Arc::ptr_eq(&one.common, &other.common)) {
            self.touch_job(&of_job[0].job.key);
            self.state.note_start(&of_job[0].job.key, self.index);
            self.note_log_writers(&of_job[0].job.key.namespace, of_job);
        }
    }

    fn put_evaluation(&mut self, evaluation: &Evaluation) {
        let before = self.state.evaluations.get(&evaluation.id).cloned();
        let create_index = before.as_ref().map_or(self.index, |row| row.create_index);
        let mut row = Evaluation { create_index, modify_index: self.index, ..evaluation.clone() };
        self.state.share_evaluation(&mut row);
        let row = Arc::new(row);
        self.state.evaluations.insert(row.id, Arc::clone(&row));
        self.state.evaluations_by_job.insert((row.job.clone(), row.id));
        if before.is_none() {
            self.state.creation_order.evaluations.insert((create_index, row.id));
        }
        if row.is_terminal() {
            self.state.open_evaluations.remove(&row.id);
            self.state.open_evaluations_by_job.remove(&(row.job.clone(), row.id));
        } else {
            self.state.open_evaluations.insert(row.id);
            self.state.open_evaluations_by_job.insert((row.job.clone(), row.id));
        }
        self.state.index_waiting_run(before.as_deref(), &row);
        self.state.count_reservation(before.as_deref(), &row);
        self.touched_jobs.insert(row.job.clone());
        self.changes.push(Change::Evaluation { before, after: Some(row) });
    }
}
