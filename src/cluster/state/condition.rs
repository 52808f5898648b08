//! The condition of a job: how many of its instances run, and what is wrong with the others.
//!
//! Everything that shows a job uses this module, so that all views agree. An instance counts as running only if its
//! [verdict](pannier_model::verdict) allows that. This module adds the causes, and remembers a crash loop between its crashes.

mod instance;
mod task;

use std::collections::{BTreeMap, BTreeSet};

use self::instance::Instance;
use crate::State;
use crate::problems::order::causes_first;
use crate::runs::outcome::failure_of_allocation;
use pannier_model::download::{DownloadKey, Purpose};
use pannier_model::node::DISK_PROBLEM;
use pannier_model::{
    AllocId, Allocation, Deployment, DeploymentStatus, EvalStatus, Evaluation, Job, JobType, NodeId, NodeStatus, Text, node_pool,
};
use pannier_util::clock::Timestamp;

pub use self::instance::of_instance;
pub(crate) use self::task::{cause, last_failure};
pub use self::task::{is_restarting, next_start};
pub use pannier_model::job_report::{JobHealth, ProblemKind};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobCondition {
    pub health: JobHealth,
    /// The desired number of instances. For a system job this is one on each suitable node.
    pub wanted: u32,
    /// Instances that run without a known problem.
    pub running: u32,
    /// The running instances that are canaries: they run beside an older version until they are promoted.
    pub canaries: u32,
    /// Instances that have finished their work.
    pub complete: u32,
    /// When the last task ended; `None` while instances run or start.
    pub finished_at: Option<Timestamp>,
    pub problems: Vec<JobProblem>,
}

/// A problem that several instances of a group have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobProblem {
    pub kind: ProblemKind,
    pub group: Text,
    /// Number of instances.
    pub count: u32,
    /// The cause, in words.
    pub cause: String,
    /// One of the instances, with the affected task; `None` for problems that are not about single instances.
    pub example: Option<Example>,
    pub next_try: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Example {
    pub allocation: AllocId,
    pub node: Text,
    /// Empty if no single task is the cause.
    pub task: Text,
    pub restarts: u32,
    /// Whether the task was ever started, and so may have written something.
    pub has_run: bool,
}

/// The condition of a job, and what it does not say about single nodes.
#[derive(Debug)]
pub struct ConditionDetails {
    pub condition: JobCondition,
    /// The instances of a system job on silent nodes that `wanted` leaves out. Nothing replaces them, and their state is unknown.
    pub unknown: u32,
    /// By the kind, the group and the cause of a problem.
    nodes: BTreeMap<(ProblemKind, Text, String), BTreeSet<NodeId>>,
}

impl ConditionDetails {
    /// The nodes of the instances that have the problem. Empty for a problem without an example.
    pub fn nodes_with(&self, problem: &JobProblem) -> BTreeSet<NodeId> {
        self.nodes.get(&(problem.kind, problem.group.clone(), problem.cause.clone())).cloned().unwrap_or_default()
    }
}

impl State {
    pub fn condition(&self, job: &Job, now: Timestamp) -> JobCondition {
        self.condition_details(job, now).condition
    }

    pub fn condition_details(&self, job: &Job, now: Timestamp) -> ConditionDetails {
        let mut nodes: BTreeMap<(ProblemKind, Text, String), BTreeSet<NodeId>> = BTreeMap::new();
        let mut condition = JobCondition {
            health: JobHealth::Running,
            wanted: 0,
            running: 0,
            canaries: 0,
            complete: 0,
            finished_at: None,
            problems: Vec::new(),
        };
        if job.stop || job.is_template() {
            condition.health = if job.stop { JobHealth::Stopped } else { JobHealth::Template };
            return ConditionDetails { condition, unknown: 0, nodes };
        }
        let (mut starting, mut stopped) = (0, 0);
        let mut is_over = true;
        let mut instances: BTreeMap<&Text, u32> = BTreeMap::new();
        let is_everywhere = matches!(job.job_type, JobType::System | JobType::SysBatch);
        // Instances of a system job are identified by their nodes.
        let instance_of = |row: &Allocation| (row.group.clone(), if is_everywhere { row.node_id.0 } else { row.index.into() });
        // Allocations of an earlier job with the same name do not count.
        let has_steps = self.has_steps(&job.key);
        let counts = |row: &Allocation| row.job.modify_index >= job.create_index && !(has_steps && self.is_superseded(job, row));
        let rows: Vec<_> = self.allocations_of_job(&job.key).filter(|row| counts(row)).collect();
        let runs_once = |row: &Allocation| !job.job_type.is_batch() && job.group(&row.group).is_some_and(|group| group.run_once);
        let mut newest: BTreeMap<_, u64> = BTreeMap::new();
        for row in &rows {
            let index = newest.entry(instance_of(row)).or_default();
            *index = row.create_index.max(*index);
        }
        let is_replaced =
            |row: &Allocation| row.history.next.is_some() || row.is_client_terminal() && newest[&instance_of(row)] > row.create_index;
        // The scheduler still has to decide whether failed instances are replaced.
        let undecided = self
            .open_evaluations_of_job(&job.key)
            .find(|evaluation| evaluation.status == EvalStatus::Pending && evaluation.wait_until.is_none())
            .map(|evaluation| evaluation.create_time);
        let mut specifications = BTreeSet::new();
        // An instance that moves serves until its successor is healthy.
        let is_serving = |row: &Allocation| !row.is_terminal() && matches!(self.instance(job, row, now), Instance::Runs);
        let moving = rows.iter().filter(|row| row.history.next.is_some() && is_serving(row));
        let mut served_by_predecessor: BTreeSet<_> = moving.map(|row| instance_of(row)).collect();
        // An instance that waits for its replacement counts below, as one without a place.
        let (stopped_rows, current): (Vec<_>, Vec<_>) =
            rows.into_iter().filter(|row| !is_replaced(row)).partition(|row| row.is_server_terminal());
        // Nothing does the work of a sysbatch job for a node that was lost or drained, so its run has failed.
        for row in stopped_rows.into_iter().filter(|row| job.job_type == JobType::SysBatch && row.job == job.reference()) {
            *instances.entry(&row.group).or_default() += 1;
            add(&mut condition.problems, cut_short(job, row));
        }
        let (silent, others): (Vec<_>, Vec<_>) = current.into_iter().partition(|row| self.is_unreplaced(row));
        for row in others {
            if row.ran_successfully() && self.specification(&row.job).is_some_and(|version| version.is_step_per_node(&row.group)) {
                continue;
            }
            if !(row.is_client_terminal() && runs_once(row)) {
                specifications.insert(row.job.modify_index);
            }
            *instances.entry(&row.group).or_default() += 1;
            is_over &= row.is_client_terminal();
            condition.finished_at = condition.finished_at.max(row.task_states.values().filter_map(|state| state.finished_at).max());
            match self.instance(job, row, now) {
                Instance::Runs if runs_once(row) => starting += 1,
                Instance::Runs => {
                    served_by_predecessor.remove(&instance_of(row));
                    condition.running += 1;
                    condition.canaries += u32::from(row.is_canary());
                }
                Instance::Ended => {
                    condition.complete += 1;
                    stopped += u32::from(row.is_stopped_in_place());
                }
                Instance::Starts => starting += 1,
                Instance::Troubled { kind, task, restarts, cause, next_try } => {
                    let has_run = row.task_states.get(&task).is_none_or(|state| state.started_at.is_some());
                    let example = Example { allocation: row.id, node: row.node_name.clone(), task, restarts, has_run };
                    let next_try = next_try.or(undecided.filter(|_| kind == ProblemKind::Failed));
                    nodes.entry((kind, row.group.clone(), cause.clone())).or_default().insert(row.node_id);
                    add(
                        &mut condition.problems,
                        JobProblem { kind, group: row.group.clone(), count: 1, cause, example: Some(example), next_try },
                    );
                }
            }
        }
        condition.running += served_by_predecessor.len() as u32;
        let mut wanted = 0;
        let blocked = self.open_evaluations_of_job(&job.key).filter(|evaluation| evaluation.status == EvalStatus::Blocked);
        let blocked = blocked.max_by_key(|evaluation| evaluation.create_index);
        for group in &job.groups {
            let queued = blocked.and_then(|evaluation| evaluation.queued.get(&group.name)).copied().unwrap_or_default();
            let there = instances.get(&group.name).copied().unwrap_or_default();
            let follows_others = is_everywhere && group.count > 0 && !group.run_once && !group.depends_on.is_empty();
            if follows_others && there == 0 && group.constraints.is_empty() && !instances.is_empty() {
                starting += 1;
            }
            wanted += if is_everywhere { there + queued } else { group.count };
            match blocked.filter(|_| queued > 0) {
                // The instances only wait until the job's old ones have stopped.
                Some(evaluation) if evaluation.failed_groups.is_empty() => starting += queued,
                Some(evaluation) => {
                    condition.problems.push(self.unplaced(job, &group.name, queued, evaluation));
                    for row in silent.iter().filter(|row| row.group == group.name) {
                        add(&mut condition.problems, on_silent_node(row));
                    }
                }
                None => {}
            }
        }
        if is_everywhere {
            // The nodes of later stages keep a group that was renamed or removed.
            wanted += instances.iter().filter(|(name, _)| job.group(name).is_none()).map(|(_, count)| *count).sum::<u32>();
        }
        // A system job queues nothing for a silent node. Without any other instance, it is not known to run.
        let mut unknown = 0;
        if job.job_type == JobType::System && wanted == 0 {
            for row in &silent {
                wanted += 1;
                add(&mut condition.problems, on_silent_node(row));
            }
        } else if job.job_type == JobType::System {
            unknown = silent.iter().filter(|row| !self.is_retired(row.node_id)).count() as u32;
        }
        condition.wanted = wanted;
        condition.finished_at = condition.finished_at.filter(|_| is_over);
        let is_unfinished = self.add_steps(job, &mut condition) && (stopped == 0 || condition.running + stopped < condition.wanted);
        starting += u32::from(is_unfinished && (condition.running == 0 || !job.job_type.is_batch()));
        let wanted = condition.wanted;
        let all_run = condition.problems.is_empty() && condition.running >= wanted;
        let has_recovered = || all_run && !self.has_missed_stages(job) && specifications.iter().all(|index| self.is_same_as(job, *index));
        let failed_deployment = self.failed_deployment(job).filter(|_| !has_recovered());
        condition.problems.extend(failed_deployment);
        for (group, cause) in self.latest_deployment(&job.key).into_iter().flat_map(|row| self.downloads_without_room(row)) {
            add(&mut condition.problems, JobProblem { kind: ProblemKind::Starting, group, count: 1, cause, example: None, next_try: None });
        }
        condition.problems.sort_by(|a, b| a.kind.cmp(&b.kind).then(b.count.cmp(&a.count)));
        let is_open_run = || job.is_run() && self.unfinished_status(job).is_some();
        condition.health = match condition.problems.first().map(|problem| problem.kind) {
            Some(ProblemKind::Failed | ProblemKind::Deployment { .. }) => JobHealth::Failed,
            Some(ProblemKind::Restarting) => JobHealth::Restarting,
            Some(ProblemKind::Unplaced) => JobHealth::Unplaced,
            Some(ProblemKind::Unhealthy | ProblemKind::Disconnected) => JobHealth::Unhealthy,
            Some(ProblemKind::Starting) => JobHealth::Starting,
            None if has_steps && job.job_type.is_batch() && condition.running > 0 => JobHealth::Running,
            None if starting > 0 => JobHealth::Starting,
            None if job.is_asleep() => JobHealth::Asleep,
            None if condition.running == 0 && stopped > 0 => JobHealth::Stopped,
            None if condition.running == 0 && condition.complete > 0 && !is_open_run() => JobHealth::Complete,
            None if condition.running + stopped < wanted && condition.complete == 0 => JobHealth::Starting,
            None => JobHealth::Running,
        };
        causes_first(job, &mut condition.problems);
        ConditionDetails { condition, unknown, nodes }
    }

    /// The groups whose downloads for the deployment are on nodes that report a lack of room, each with that report.
    pub fn downloads_without_room(&self, deployment: &Deployment) -> Vec<(Text, String)> {
        if deployment.groups.values().all(|group| group.downloading == 0) {
            return Vec::new();
        }
        let describe = |key: &DownloadKey| {
            let node = self.node(key.node)?;
            Some((key.group.clone(), format!("on node {}, {}", node.name, node.attributes.get(DISK_PROBLEM)?)))
        };
        self.downloads_for(Purpose::Update(deployment.id)).filter(|row| row.is_open()).filter_map(|row| describe(&row.key)).collect()
    }

    /// Whether a system job has failed before its last stage. The nodes of later stages may then lack an instance, and none is queued.
    fn has_missed_stages(&self, job: &Job) -> bool {
        let Some(staging) = job.staging.as_ref().filter(|_| job.job_type == JobType::System) else { return false };
        let progress = self.failed_deployment_of(job).and_then(|failed| failed.progress);
        progress.is_some_and(|progress| progress.stage as usize + 1 < staging.all_stages().len())
    }

    /// Whether the specification that was registered at `index` is that of `job`.
    fn is_same_as(&self, job: &Job, index: u64) -> bool {
        self.specifications.get(&(job.key.clone(), index)).is_some_and(|other| other.same_specification(job))
    }

    /// The problem of a group with `count` instances that the blocked `evaluation` could not place.
    fn unplaced(&self, job: &Job, group: &Text, count: u32, evaluation: &Evaluation) -> JobProblem {
        let metrics = evaluation.failed_groups.get(group);
        let missing = metrics.into_iter().flat_map(|metrics| &metrics.missing);
        let missing = missing.take(2).map(|missing| missing.what.to_string()).collect::<Vec<_>>();
        let is_unplaceable = metrics.is_some_and(|metrics| metrics.is_unplaceable());
        let of_nodes = || match (is_unplaceable, missing.is_empty()) {
            (true, true) => format!("no node of pool {} could ever hold it, even when empty", job.node_pool),
            (true, false) => format!("no node could ever hold it, even when empty ({})", missing.join("; ")),
            (false, true) => self.no_candidates(&job.node_pool),
            (false, false) => format!("no node fits ({})", missing.join("; ")),
        };
        let cause = match metrics.and_then(|metrics| Some((metrics.quota.as_ref()?, metrics.lacks_only_quota()))) {
            Some((quota, true)) => quota.to_string(),
            Some((quota, false)) => format!("{}, and {quota}", of_nodes()),
            None => of_nodes(),
        };
        JobProblem { kind: ProblemKind::Unplaced, group: group.clone(), count, cause, example: None, next_try: None }
    }

    /// Why the scheduler had no node to choose from. Looks at two nodes only, because there may be thousands of jobs and nodes.
    fn no_candidates(&self, pool: &str) -> String {
        let mut nodes = self.nodes().filter(|node| pool == node_pool::ALL || *node.pool == *pool);
        let (Some(node), other) = (nodes.next(), nodes.next()) else { return format!("there is no node in pool {pool}") };
        let name = &node.name;
        match other {
            _ if node.is_placeable() => "no node can take it".to_owned(),
            Some(_) => "all nodes are down, ineligible, outdated or being drained".to_owned(),
            None if node.status != NodeStatus::Ready => format!("the only node, {name}, is {}", node.status.name()),
            None if node.drain.is_some() => format!("the only node, {name}, is being drained"),
            None if node.is_outdated() => format!("the only node, {name}, waits for `pannier operator upgrade`"),
            None => format!("the only node, {name}, is ineligible"),
        }
    }

    /// The last deployment, if it belongs to this version and has failed.
    pub fn failed_deployment_of(&self, job: &Job) -> Option<&Deployment> {
        let deployment: &Deployment = self.latest_deployment(&job.key)?;
        let is_own = deployment.job.version == job.version && deployment.job_create_index == job.create_index;
        (is_own && deployment.status == DeploymentStatus::Failed).then_some(deployment)
    }

    /// The current version, if it has failed, also on single nodes, and `submitted` is the same job. Submitting it then tries again.
    pub fn version_to_redeploy(&self, submitted: &Job) -> Option<&Job> {
        let current: &Job = self.job(&submitted.key)?;
        if self.failed_deployment_of(current).is_none() && !self.can_retry_reverted_nodes(current) {
            return None;
        }
        let scaled = self.with_scaled_counts(submitted);
        (!current.stop && current.same_specification(scaled.as_ref().unwrap_or(submitted))).then_some(current)
    }

    /// The problem that the deployment of this version has failed.
    fn failed_deployment(&self, job: &Job) -> Option<JobProblem> {
        let deployment = self.failed_deployment_of(job)?;
        let stable = self.job_versions(&job.key).into_iter().find(|other| other.stable && !other.stop && other.version < job.version);
        let is_rollback = stable.as_ref().is_some_and(|stable| stable.same_specification(job));
        let kind = ProblemKind::Deployment { version: job.version, stable: stable.map(|stable| stable.version), is_rollback };
        let cause = deployment.status_description.to_string();
        Some(JobProblem { kind, group: Text::default(), count: 0, cause, example: None, next_try: None })
    }
}

/// Only the node's agent, or its connection to the servers, may have failed.
fn on_silent_node(row: &Allocation) -> JobProblem {
    let cause = format!("node {} is silent, and its instances may still serve", row.node_name);
    JobProblem { kind: ProblemKind::Disconnected, group: row.group.clone(), count: 1, cause, example: None, next_try: None }
}

/// The cause is the one that the record of the run has.
fn cut_short(job: &Job, row: &Allocation) -> JobProblem {
    let (_, cause) = failure_of_allocation(job, row);
    let has_run = row.task_states.values().any(|task| task.started_at.is_some());
    let example = Example { allocation: row.id, node: row.node_name.clone(), task: Text::default(), restarts: 0, has_run };
    JobProblem { kind: ProblemKind::Failed, group: row.group.clone(), count: 1, cause, example: Some(example), next_try: None }
}

/// Adds a problem, or counts it together with an equal one.
fn add(problems: &mut Vec<JobProblem>, new: JobProblem) {
    match problems.iter_mut().find(|known| known.kind == new.kind && known.group == new.group && known.cause == new.cause) {
        Some(known) => {
            known.count += 1;
            known.next_try = known.next_try.into_iter().chain(new.next_try).min();
        }
        None => problems.push(new),
    }
}
