//! Holds an update back until nodes have the images and artifacts of the new version.
//!
//! The scheduler first decides as if nothing had to be downloaded. That shows which nodes get the new instances. If one of them is not
//! prepared, it decides again without the stops, and orders the downloads. So a download reserves nothing, and `max_parallel` limits how
//! many nodes download at once.
//!
//! An update with `max_parallel = 0` gets a deployment for this purpose alone, which shows the wait and reports a failure.
//!
//! Before anything stops or a migration runs, one node also tests the downloads of every other group. The progress deadline does not run
//! during a download, but limits its wait for disk space. In a drain, an instance stays until its next node has downloaded, or until the
//! deadline. `alloc stop` and updates of batch jobs do not wait. With stages, a failed download is retried an hour after the deployment
//! ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::decision::{Decision, Reconciled};
use super::deployment;
use super::reconcile::{Context, has_started, is_away};
use super::view::StateView;
use pannier_model::deployment::FailureCause;
use pannier_model::download::{ATTRIBUTE, Download, DownloadKey, DownloadStatus, Purpose, can_download};
use pannier_model::plan::DeploymentUpdate;
use pannier_model::pushed_image::short_name;
use pannier_model::{
    AllocClientStatus, AllocId, Allocation, Deployment, DeploymentId, DeploymentStatus, Job, JobKey, NodeId, NodeStatus, StopReason, Task,
    TaskGroup,
};
use pannier_util::clock::Timestamp;

/// How long a deployment that only downloads waits for the start of a new instance.
const START_LIMIT: Duration = Duration::from_secs(300);

/// Whether the node will report on this download. A node that is away keeps its order for as long as it keeps the old instance.
pub fn is_in_progress(view: &dyn StateView, download: &Download) -> bool {
    let Some((old, node)) = view.allocation(download.stand_in).zip(view.node(download.key.node)) else { return false };
    let keeps_instance = old.node_id == node.id && !old.is_terminal() && node.attributes.contains_key(ATTRIBUTE);
    download.status == DownloadStatus::Pending && (can_download(&node) || keeps_instance)
}

/// Whether a stop may interrupt the instance's work. A node that has just returned has not reported on its instances yet.
pub fn may_be_running(row: &Allocation) -> bool {
    matches!(row.client_status, AllocClientStatus::Running | AllocClientStatus::Unknown)
}

/// No progress is due while a node downloads for the deployment, and the end of a download counts as progress. A node that is away holds
/// the deadline only while the other nodes have nothing left to prove. `allocations` are those of the job.
pub fn extend_deadline(view: &dyn StateView, current: &Deployment, allocations: &[Arc<Allocation>], due: Timestamp) -> Option<Timestamp> {
    let live = || allocations.iter().filter(|row| !row.is_terminal());
    let new = || live().filter(|row| row.job == current.job);
    let has_other_work = current.groups.values().any(|group| group.unhealthy > 0)
        || live().any(|row| !is_away(view, row) && (row.job != current.job || row.health() != Some(true)));
    let holds_deadline = |id: NodeId| !has_other_work || view.node(id).is_some_and(|node| node.status == NodeStatus::Ready);
    let orders = view.downloads_of(current.id).unwrap_or_default();
    let awaits_order = orders.iter().any(|row| is_in_progress(view, row) && holds_deadline(row.key.node));
    if awaits_order || new().any(|row| row.is_downloading() && holds_deadline(row.node_id)) {
        return None;
    }
    let allowance = current.groups.values().map(|group| group.progress_deadline).max().unwrap_or_default();
    Some(new().filter_map(|row| row.downloaded_at()).fold(due, |due, at| due.max(at + allowance)))
}

/// The downloads to order if the decision has to wait. The list is empty if it waits for earlier orders.
/// `deployment` is that of the decision, or the one that it gets if it has to wait.
pub fn awaited(view: &dyn StateView, key: &JobKey, deployment: DeploymentId, decision: &Decision) -> Option<Vec<Download>> {
    if decision.is_postponed {
        return None;
    }
    // Without a release, some server may not know downloads.
    let job =
        view.job(key).filter(|job| job.release.is_some() && !job.stop && !job.is_template() && !decision.again && !decision.is_staged)?;
    let known = view.downloads_of(deployment)?;
    // Other deployments stop their groups themselves when they are paused or have failed.
    let is_halted = |row: Arc<Deployment>| row.id == deployment && row.only_downloads() && row.status != DeploymentStatus::Running;
    if known.iter().any(|row| row.failure().is_some()) || view.latest_deployment(key).is_some_and(is_halted) {
        return Some(Vec::new());
    }
    if !is_running(view, key, decision) || !is_hard_to_undo(view, &job, decision) {
        return None;
    }
    let mut orders = None;
    for ((node, group), stand_in) in needed(view, &job, decision, &known) {
        let key = DownloadKey { node, purpose: Purpose::Update(deployment), group: group.into() };
        match known.iter().find(|row| row.key == key) {
            Some(row) if row.status == DownloadStatus::Complete => {}
            Some(row) if is_in_progress(view, row) => _ = orders.get_or_insert_with(Vec::new),
            _ => orders.get_or_insert_with(Vec::new).push(Download::pending(key, stand_in)),
        }
    }
    orders
}

/// Ends a deployment that only downloads when the new instances have started. Until then, the nodes keep what they have downloaded.
pub fn settle(context: &Context<'_>, current: &Deployment, rows: &[Arc<Allocation>], groups: &[Reconciled<'_>], decision: &mut Decision) {
    decision.deployment = Some(current.id);
    let is_open = groups.iter().any(|group| !group.changes.places.is_empty()) || rows.iter().any(|row| is_starting(current, row));
    let is_overdue = start_deadline(context.view, current, rows).is_some_and(|deadline| deadline <= context.now);
    if current.status == DeploymentStatus::Running && !context.awaits_downloads && (!is_open || is_overdue) {
        decision.deployment_updates.push(deployment::succeeded(current));
    }
}

/// When a deployment that only downloads ends although an instance has not started. `None` before the first stop.
pub fn start_deadline(view: &dyn StateView, current: &Deployment, rows: &[Arc<Allocation>]) -> Option<Timestamp> {
    let is_reachable = |download: &Download| view.node(download.key.node).is_some_and(|node| can_download(&node));
    if view.downloads_of(current.id)?.iter().any(|row| row.is_open() && is_reachable(row)) {
        return None;
    }
    let is_stopped = |row: &Allocation| row.is_server_terminal() && row.alloc_modify_index > current.create_index;
    let last_change = rows.iter().filter(|row| is_stopped(row) || is_starting(current, row)).map(|row| row.modify_time).max()?;
    Some(last_change + START_LIMIT)
}

fn is_starting(current: &Deployment, row: &Allocation) -> bool {
    let is_pending = !row.is_terminal() && row.client_status == AllocClientStatus::Pending && !row.is_retrying();
    row.create_index > current.create_index && is_pending && !has_started(row)
}

/// Whether the update goes on.
fn is_running(view: &dyn StateView, key: &JobKey, decision: &Decision) -> bool {
    let has_failed = decision.deployment_updates.iter().any(|update| update.status == DeploymentStatus::Failed);
    decision.deployment.is_none()
        || decision.new_deployment.is_some()
        || (!has_failed && view.latest_deployment(key).is_some_and(|row| row.status.is_active()))
}

/// Whether the decision stops an instance for the new version, begins the update with a change of a count, or starts a migration.
fn is_hard_to_undo(view: &dyn StateView, job: &Job, decision: &Decision) -> bool {
    let is_removed = |id| view.allocation(id).is_some_and(|row| job.group(&row.group).is_none());
    let changes_count = || {
        decision.stops.iter().any(|stop| stop.reason == StopReason::NotNeeded)
            || decision.placements.iter().any(|placement| !placement.canary && placement.job == job.reference())
    };
    (decision.put_off > 0 && changes_count())
        || decision.stops.iter().any(|stop| stop.reason == StopReason::Updated || is_removed(stop.alloc))
        || decision.placements.iter().any(|placement| job.group(&placement.group).is_some_and(|group| group.run_once))
}

/// The nodes and groups of the downloads that the decision depends on, each with its [`Download::stand_in`].
fn needed<'a>(view: &dyn StateView, job: &'a Job, decision: &Decision, known: &[Arc<Download>]) -> BTreeMap<(NodeId, &'a str), AllocId> {
    let mut running = view.allocations_of_job(&job.key);
    running.retain(|row| !row.is_terminal() && !row.is_retrying() && may_be_running(row));
    let can_ask = |node: NodeId| view.node(node).is_some_and(|node| can_download(&node));
    let replaced: BTreeSet<AllocId> =
        decision.stops.iter().filter(|stop| stop.reason == StopReason::Updated).map(|stop| stop.alloc).collect();
    let runs = decision.placements.iter().flat_map(|placement| &placement.runs);
    let chosen: BTreeMap<AllocId, NodeId> = runs.filter_map(|run| Some((run.previous?, run.node))).collect();
    let mut needed = BTreeMap::new();
    for group in job.groups.iter().filter(|group| group.count > 0 && group.has_downloads()) {
        let own = || running.iter().filter(|row| row.group == group.name);
        let before = needed.len();
        for old in own().filter(|row| replaced.contains(&row.id)) {
            // An instance without a place gets that of the old one.
            let node = chosen.get(&old.id).copied().unwrap_or(old.node_id);
            let has_all = || own().any(|row| row.node_id == node && has_same_sources(view, row, job, group));
            if can_ask(node) && (group.tasks.iter().any(|task| is_fetched_at_each_start(job, task)) || !has_all()) {
                needed.insert((node, &*group.name), old.id);
            }
        }
        // One node tries the sources of a group whose turn comes later. So a mistake in one group stops no other.
        let is_tried = needed.len() > before
            || known.iter().any(|row| row.key.group == group.name && row.status == DownloadStatus::Complete)
            || own().any(|row| has_same_sources(view, row, job, group));
        let is_skipped = group.run_once && job.release.as_ref().is_some_and(|release| release.finished_steps.contains_key(&group.name));
        if !is_tried && !is_skipped {
            let mut candidates = own().chain(&running).filter(|row| row.job.modify_index != job.job_modify_index && can_ask(row.node_id));
            let suits = |id| view.node(id).is_some_and(|node| !crate::suitable_nodes(job, group, &mut std::iter::once(&*node)).is_empty());
            needed.extend(candidates.find(|row| suits(row.node_id)).map(|row| ((row.node_id, &*group.name), row.id)));
        }
    }
    needed
}

fn is_fetched_at_each_start(job: &Job, task: &Task) -> bool {
    let may_change = |image: &str| image.contains("${") || short_name(image).ends_with(":latest") || task.config.is_true("force_pull");
    !task.artifacts.is_empty() || task.image().is_some_and(may_change) || job.refreshes_tag(task)
}

/// Whether the successor of this allocation fetches anything.
pub fn needs_other_sources(view: &dyn StateView, row: &Allocation, job: &Job, group: &TaskGroup) -> bool {
    group.tasks.iter().any(|task| is_fetched_at_each_start(job, task)) || !has_same_sources(view, row, job, group)
}

/// Whether the allocation has started from the images and artifacts that `group` names.
fn has_same_sources(view: &dyn StateView, row: &Allocation, job: &Job, group: &TaskGroup) -> bool {
    let Some(old_job) = view.job_spec(&row.job) else { return false };
    let Some(old_group) = old_job.group(&group.name) else { return false };
    let is_same = |task: &Task, old: &Task| {
        let has_references = task.image().into_iter().chain(task.artifacts.iter().map(|row| &*row.source)).any(|text| text.contains("${"));
        let resolves_alike = (&task.env, &task.meta, &group.meta, &job.meta) == (&old.env, &old.meta, &old_group.meta, &old_job.meta);
        let has_same_images = task.image() == old.image() && task.pre_start_images().eq(old.pre_start_images());
        has_same_images && task.artifacts == old.artifacts && (!has_references || resolves_alike)
    };
    !job.has_other_digests(&old_job, group)
        && group.tasks.iter().all(|task| old_group.task(&task.name).is_some_and(|old| is_same(task, old)))
}

/// The pause before a node that has returned repeats a failed download.
const LATE_RETRY: Duration = Duration::from_secs(120);

/// When late nodes or a rollback get another deployment, if this one has failed only in a download. That has stopped no instance, and
/// nobody would submit the job again. The controller of a project repeats its rollbacks itself.
pub fn retry_at(job: &Job, failed: &Deployment) -> Option<Timestamp> {
    let is_harmless = FailureCause::of(failed) == Some(FailureCause::Download) && failed.groups.values().all(|group| group.unhealthy == 0);
    let is_unattended = deployment::is_for_late_nodes(job) || (job.is_automatic_revert() && job.project().is_none());
    (is_harmless && is_unattended).then(|| failed.modify_time + LATE_RETRY)
}

/// The end of a deployment with a failed download. If it has stopped nothing yet, the job goes back even without `auto_revert`: the old
/// instances need their variables when they restart.
pub fn failure(view: &dyn StateView, deployment: &Deployment, allocations: &[Arc<Allocation>]) -> Option<DeploymentUpdate> {
    let downloads = view.downloads_of(deployment.id)?;
    let (key, cause) = downloads.iter().find_map(|row| Some((&row.key, row.failure()?)))?;
    let node = view.node(key.node).map_or_else(|| key.node.short(), |node| node.name.to_string());
    let why = format!("{} for group {:?} on node {node}: {cause}", FailureCause::Download.code(), key.group);
    let has_stopped = |row: &Arc<Allocation>| {
        row.is_server_terminal() && row.create_index < deployment.create_index && row.alloc_modify_index >= deployment.create_index
    };
    // Versions without a deployment never become stable.
    let is_running = |job: &Job| allocations.iter().any(|row| !row.is_terminal() && row.job == job.reference());
    let works = |job: &Job| if deployment.only_downloads() { is_running(job) } else { job.stable };
    let versions = view.job_versions(&deployment.job.key);
    let mut candidates = versions.iter().skip(1).take(if deployment.only_downloads() { usize::MAX } else { 1 });
    let follows_working = candidates.any(|job| works(job) && !job.stop);
    let is_late = versions.first().is_some_and(|job| deployment::is_for_late_nodes(job));
    let goes_back = follows_working && !is_late && !allocations.iter().any(has_stopped);
    Some(if goes_back { deployment::rollback(view, deployment, &why, works) } else { deployment::failure(view, deployment, &why) })
}
