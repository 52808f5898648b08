//! Decides whether a deployment continues, is promoted, fails (and perhaps reverts the job), or ends.
//!
//! All decisions are made when the job is evaluated. A health report from a node or an action of an operator creates an evaluation, and
//! the server's watcher creates one when a progress deadline passes.
//!
//! While no instance has failed, the progress deadline begins again under a new leader. After the clock was set back, a deployment fails
//! with its next unhealthy instance, instead of at its deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::downloads;
use super::late_nodes::HaltedUpdate;
use super::node_reverts;
use super::node_steps;
use super::reconcile::{RescheduleDecision, has_started, is_away, reschedule_decision, waits_for_nodes};
use super::staging;
use super::steps;
use super::view::StateView;
use crate::budget::Judge;
use crate::versions::{has_been_stable, is_automatic_revert};
use pannier_model::deployment::description;
use pannier_model::fleet::{Progress, StageState};
use pannier_model::plan::DeploymentUpdate;
use pannier_model::project::Defaults;
use pannier_model::{Allocation, Deployment, DeploymentGroup, DeploymentId, DeploymentStatus, EvalId, Job, JobType, Text};
use pannier_util::clock::Timestamp;

/// Separates deployment ids from other ids that are derived from the same seed.
const DEPLOYMENT_STREAM: u128 = 0x6465_706c_6f79_6d65_6e74_5f69_6473_0001;

/// The state of a job's deployment before its groups are reconciled.
#[derive(Debug, Default)]
pub struct DeploymentState {
    /// The deployment of the newest specification, as it is after `update`; it may have failed, or be paused.
    pub current: Option<Deployment>,
    pub update: Option<DeploymentUpdate>,
}

/// Brings the latest deployment of a running job up to date.
pub fn current_state(
    view: &dyn StateView,
    job: &Job,
    allocations: &[Arc<Allocation>],
    leads_since: Option<Timestamp>,
    now: Timestamp,
) -> DeploymentState {
    let Some(latest) = view.latest_deployment(&job.key) else {
        return DeploymentState::default();
    };
    if latest.job != job.reference() {
        let update = latest.status.is_active().then(|| ended(&latest, DeploymentStatus::Cancelled, description::NEWER_JOB));
        return DeploymentState { current: None, update };
    }
    let mut current = Deployment::clone(&latest);
    let update = match latest.status {
        DeploymentStatus::Successful | DeploymentStatus::Cancelled => return DeploymentState::default(),
        // The version is proved, so it still goes to the nodes that return.
        DeploymentStatus::Failed if latest.progress.is_some_and(|row| row.state == StageState::Finished) => {
            return DeploymentState::default();
        }
        DeploymentStatus::Failed if node_reverts::has_contained_failure(job, &latest, allocations) => return DeploymentState::default(),
        DeploymentStatus::Failed if downloads::retry_at(job, &latest).is_some_and(|at| at <= now) => return DeploymentState::default(),
        DeploymentStatus::Failed if HaltedUpdate::of(view, job, &latest, allocations, now).is_some_and(|halted| halted.may_continue()) => {
            return DeploymentState::default();
        }
        DeploymentStatus::Failed | DeploymentStatus::Paused => None,
        DeploymentStatus::Running if latest.progress.is_some() => None,
        DeploymentStatus::Running => steps::failure(view, &latest, job)
            .or_else(|| node_steps::failure(view, &latest, job, allocations))
            .or_else(|| downloads::failure(view, &latest, allocations))
            .or_else(|| match verdict(view, &latest, job, allocations, leads_since, now) {
                Verdict::GoOn => None,
                Verdict::Promote(groups) => Some(promotion(&latest, groups)),
                Verdict::FailOnLateNode => Some(ended(&latest, DeploymentStatus::Failed, description::UNHEALTHY)),
                Verdict::Fail(why) => Some(failure(view, &latest, why)),
            }),
    };
    if let Some(update) = &update {
        current.status = update.status;
        if update.status == DeploymentStatus::Failed {
            current.status_description = update.description.clone();
            current.modify_time = now;
        }
        for name in &update.promote {
            if let Some(group) = current.groups.get_mut(name) {
                group.promoted = true;
            }
        }
    }
    DeploymentState { current: Some(current), update }
}

/// The update that ends the deployment of a stopped job.
pub fn cancelled_with_job(view: &dyn StateView, key: &pannier_model::JobKey) -> Option<DeploymentUpdate> {
    let latest = view.latest_deployment(key).filter(|latest| latest.status.is_active())?;
    Some(ended(&latest, DeploymentStatus::Cancelled, description::JOB_STOPPED))
}

pub fn succeeded(deployment: &Deployment) -> DeploymentUpdate {
    let description = if deployment.only_downloads() { description::DOWNLOADED } else { description::SUCCESSFUL };
    DeploymentUpdate { is_unproven: deployment.only_downloads(), ..ended(deployment, DeploymentStatus::Successful, description) }
}

fn ended(deployment: &Deployment, status: DeploymentStatus, description: &str) -> DeploymentUpdate {
    DeploymentUpdate {
        id: deployment.id,
        status,
        description: description.into(),
        promote: Vec::new(),
        revert_to: None,
        is_unproven: false,
        progress: None,
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    GoOn,
    Promote(Vec<Text>),
    Fail(&'static str),
    /// That node goes back alone.
    FailOnLateNode,
}

fn verdict(
    view: &dyn StateView,
    deployment: &Deployment,
    job: &Job,
    allocations: &[Arc<Allocation>],
    leads_since: Option<Timestamp>,
    now: Timestamp,
) -> Verdict {
    let is_hopeless = |row: &Arc<Allocation>| {
        row.deployment == Some(deployment.id) && row.health() == Some(false) && fails_deployment(deployment, job, allocations, row, now)
    };
    // Only stages tolerate a node that goes back.
    let reverts = node_reverts::find(view, job, allocations, &BTreeSet::new(), now);
    let goes_back = |row: &Arc<Allocation>| row.deployment == Some(deployment.id) && reverts.contains_key(&row.node_id);
    if job.stable && allocations.iter().any(goes_back) {
        return Verdict::FailOnLateNode;
    }
    if allocations.iter().any(is_hopeless) || allocations.iter().any(goes_back) {
        return Verdict::Fail(description::UNHEALTHY);
    }
    if deadlines(view, deployment, allocations, leads_since).any(|deadline| deadline <= now) {
        return Verdict::Fail(description::NO_PROGRESS);
    }
    let not_started = steps::not_started(view, job);
    let waiting: Vec<_> =
        deployment.groups.iter().filter(|(name, group)| group.awaits_promotion() && !not_started.contains(*name)).collect();
    let is_ready = |group: &DeploymentGroup| group.auto_promote && healthy_canaries(view, group) >= group.desired_canaries;
    if !waiting.is_empty() && waiting.iter().all(|(_, group)| is_ready(group)) {
        return Verdict::Promote(waiting.into_iter().map(|(name, _)| name.clone()).collect());
    }
    Verdict::GoOn
}

/// Whether an unhealthy instance fails the deployment at once: the group has no usable progress deadline, or the instance
/// has no reschedule attempt left before it.
fn fails_deployment(deployment: &Deployment, job: &Job, allocations: &[Arc<Allocation>], row: &Allocation, now: Timestamp) -> bool {
    let Some(state) = deployment.groups.get(&row.group) else {
        return false;
    };
    let was_clock_wrong = state.require_progress_by.is_some_and(|due| (due - state.progress_deadline).is_ahead_of(now));
    // Another attempt would stop the version to which the node has gone back.
    let is_abandoned = row.is_abandoned_by_node();
    if state.progress_deadline.is_zero() || was_clock_wrong || is_abandoned {
        return true;
    }
    let is_over = row.has_failed() && row.history.next.is_none() && !row.is_server_terminal();
    // Other instances that may still become healthy give the deployment more time.
    let is_last = || {
        let is_open = |other: &&Arc<Allocation>| other.deployment == row.deployment && !other.is_terminal() && other.health().is_none();
        !allocations.iter().filter(|other| other.group == row.group).any(|other| is_open(&other))
    };
    let gave_up = |group: &pannier_model::TaskGroup| match reschedule_decision(row, &group.reschedule, now) {
        RescheduleDecision::Never => !lets_others_finish(deployment, job, row),
        // Its node tries it again, so it may recover until the progress deadline, as a replacement could.
        _ if row.is_retrying() => false,
        RescheduleDecision::Later(at) => state.require_progress_by.is_some_and(|due| at >= due) && is_last(),
        RescheduleDecision::Now => false,
    };
    is_over && !row.desired_transition.force_reschedule && job.group(&row.group).is_some_and(gave_up)
}

/// Whether the other services of a Compose project still start after this crash, as in Docker. The deployment fails when they have.
fn lets_others_finish(deployment: &Deployment, job: &Job, crashed: &Allocation) -> bool {
    if !Defaults::of_job(job).is_docker() || !has_started(crashed) || crashed.is_canary() {
        return false;
    }
    let mut dependencies = job.groups.iter().flat_map(|group| &group.depends_on);
    let is_required = dependencies.any(|dependency| dependency.group == crashed.group && !dependency.is_optional);
    !is_required && deployment.groups.values().any(|group| group.unhealthy == 0 && !group.is_complete())
}

/// The progress deadline of each group that still has to make progress.
fn deadlines<'a>(
    view: &'a dyn StateView,
    deployment: &'a Deployment,
    allocations: &'a [Arc<Allocation>],
    leads_since: Option<Timestamp>,
) -> impl Iterator<Item = Timestamp> + 'a {
    let after_downloads = downloads::extend_deadline(view, deployment, allocations, Timestamp::default());
    deployment.groups.iter().filter_map(move |(name, group)| {
        let earliest = after_downloads?;
        let due = deadline(view, deployment, allocations, name, group)?.max(earliest);
        let due = node_steps::extend_deadline(view, deployment, due)?;
        let due = allow_for_suspensions(allocations, name, group, due)?;
        allow_for_absent_nodes(view, deployment, allocations, name, group, allow_for_new_leader(leads_since, group, due))
    })
}

/// Nothing is placed or reported without a leader. So under a new one, a group without failures gets a full progress deadline.
fn allow_for_new_leader(leads_since: Option<Timestamp>, group: &DeploymentGroup, due: Timestamp) -> Timestamp {
    match leads_since {
        Some(since) if group.unhealthy == 0 => due.max(since + group.progress_deadline),
        _ => due,
    }
}

/// No progress is due while the lease of a volume suspends an instance. Afterwards its group gets a full progress deadline.
fn allow_for_suspensions(allocations: &[Arc<Allocation>], name: &str, group: &DeploymentGroup, mut due: Timestamp) -> Option<Timestamp> {
    for allocation in allocations.iter().filter(|allocation| *allocation.group == *name && !allocation.is_terminal()) {
        if allocation.task_states.values().any(pannier_model::TaskState::is_suspended) {
            return None;
        }
        if let Some(continued_at) = allocation.continued_at() {
            due = due.max(continued_at + group.progress_deadline);
        }
    }
    Some(due)
}

/// Adjusts the deadline of a group whose instances keep their place while their node is away. No progress is due while only such instances
/// are left, and a node that returns gets a full progress deadline.
fn allow_for_absent_nodes(
    view: &dyn StateView,
    deployment: &Deployment,
    allocations: &[Arc<Allocation>],
    name: &str,
    group: &DeploymentGroup,
    due: Timestamp,
) -> Option<Timestamp> {
    let Some(job) = view.job(&deployment.job.key) else { return Some(due) };
    let holds_places = job.job_type == JobType::System || job.group(name).is_some_and(waits_for_nodes);
    if !holds_places || group.awaits_promotion() || group.unhealthy > 0 {
        return Some(due);
    }
    let live: Vec<_> = allocations.iter().filter(|row| *row.group == *name && !row.is_terminal()).collect();
    let unproved = live.iter().filter(|row| row.job != deployment.job || row.health() != Some(true));
    let (away, reachable): (Vec<&&Arc<Allocation>>, Vec<_>) = unproved.partition(|row| is_away(view, row));
    if !away.is_empty() && reachable.is_empty() && live.len() >= group.desired_total as usize {
        return None;
    }
    let last_return = reachable.iter().filter_map(|row| Some(view.node(row.node_id)?.status_updated_at)).max();
    Some(last_return.map_or(due, |at| due.max(at + group.progress_deadline)))
}

/// When the group must have made progress; `None` if no progress is due. If a healthy instance has ended, its replacement gets a full
/// progress deadline. `allocations` are those of the job.
fn deadline(
    view: &dyn StateView,
    deployment: &Deployment,
    allocations: &[Arc<Allocation>],
    name: &str,
    group: &DeploymentGroup,
) -> Option<Timestamp> {
    let due = group.require_progress_by?;
    let (members, wanted): (Vec<_>, _) = if group.awaits_promotion() {
        let canaries = group.placed_canaries.iter().filter_map(|id| view.allocation(*id));
        (canaries.filter(|canary| !(group.auto_promote && has_relapsed(view, canary))).collect(), group.desired_canaries)
    } else if group.is_complete() {
        let is_member = |row: &&Arc<Allocation>| row.deployment == Some(deployment.id) && *row.group == *name;
        let members: Vec<_> = allocations.iter().filter(is_member).cloned().collect();
        // An instance that has failed after it was healthy keeps the deployment open, but its node never ends it.
        let is_retrying = |row: &Arc<Allocation>| row.is_retrying() && !row.is_server_terminal();
        if members.iter().any(is_retrying) && deployment.groups.values().all(DeploymentGroup::is_complete) {
            return deployment.groups.values().filter_map(|other| other.require_progress_by).max();
        }
        // `desired_total` does not apply to a system job: it loses an instance with each lost node and gains one with each new node.
        if view.job(&deployment.job.key).is_none_or(|job| job.job_type == JobType::System) {
            let unproved = members.iter().filter(|row| !row.is_terminal() && row.health() != Some(true));
            return unproved.map(|row| due.max(row.create_time + group.progress_deadline)).min();
        }
        (members, group.desired_total)
    } else {
        return Some(due);
    };
    let (ended, healthy): (Vec<_>, Vec<_>) = members.iter().filter(|row| row.health() == Some(true)).partition(|row| row.is_terminal());
    let last_end = ended.iter().map(|row| row.modify_time + group.progress_deadline).max();
    if healthy.len() >= wanted as usize { None } else { last_end.max(Some(due)) }
}

/// The first time at which a running deployment ends unless something becomes healthy before. A time after `now` may be too early: ask
/// again then.
pub fn next_deadline(view: &dyn StateView, deployment: &Deployment, now: Timestamp) -> Option<Timestamp> {
    if deployment.status != DeploymentStatus::Running {
        return None;
    }
    if deployment.progress.is_some() {
        return staging::deadline(view, deployment, now);
    }
    if deployment.only_downloads() {
        return downloads::start_deadline(view, deployment, &view.allocations_of_job(&deployment.job.key));
    }
    // Allocations can only postpone a deadline, and reading them is expensive.
    let earliest = deployment.groups.values().filter_map(|group| group.require_progress_by).min()?;
    if earliest > now {
        return Some(earliest);
    }
    deadlines(view, deployment, &view.allocations_of_job(&deployment.job.key), None).min()
}

/// Whether a canary has been healthy, and does not work now. Its promotion would stop an instance that does.
fn has_relapsed(view: &dyn StateView, canary: &Allocation) -> bool {
    if canary.health() != Some(true) || canary.is_terminal() || canary.is_stopped_in_place() {
        return false;
    }
    view.job(&canary.job.key).is_some_and(|job| !Judge::new(view, &job, canary.modify_time).health(canary).works())
}

pub fn awaits_recovery_of_canary(view: &dyn StateView, deployment: &Deployment) -> bool {
    let waiting = deployment.groups.values().filter(|group| group.auto_promote && group.awaits_promotion());
    let mut canaries = waiting.flat_map(|group| &group.placed_canaries).filter_map(|id| view.allocation(*id));
    deployment.status == DeploymentStatus::Running && canaries.any(|canary| has_relapsed(view, &canary))
}

fn healthy_canaries(view: &dyn StateView, group: &DeploymentGroup) -> u32 {
    let is_healthy = |row: &Arc<Allocation>| row.health() == Some(true) && !row.is_terminal() && !has_relapsed(view, row);
    let healthy = group.placed_canaries.iter().filter_map(|id| view.allocation(*id)).filter(is_healthy);
    u32::try_from(healthy.count()).unwrap_or(u32::MAX)
}

/// A failed deployment; groups with `auto_revert` take the job back to its newest stable version.
pub fn failure(view: &dyn StateView, deployment: &Deployment, why: &str) -> DeploymentUpdate {
    let reverts = deployment.groups.values().any(|group| group.auto_revert);
    if reverts { rollback(view, deployment, why, has_been_stable) } else { ended(deployment, DeploymentStatus::Failed, why) }
}

/// A failed deployment that takes the job back to its newest version that `is_stable`, if there is one.
pub fn rollback(view: &dyn StateView, deployment: &Deployment, why: &str, is_stable: impl Fn(&Job) -> bool) -> DeploymentUpdate {
    let mut update = ended(deployment, DeploymentStatus::Failed, why);
    let versions = view.job_versions(&deployment.job.key);
    let failed = versions.iter().find(|job| job.reference() == deployment.job);
    if failed.is_some_and(|failed| view.is_guarded_by_release(failed)) {
        return update;
    }
    // An automatic revert does not go back further. Two stable versions that both fail now would take turns for ever.
    let reverted = failed.filter(|failed| is_automatic_revert(failed));
    let stable = reverted.or_else(|| versions.iter().find(|job| is_stable(job) && !job.stop && job.version < deployment.job.version));
    let Some(stable) = stable else {
        update.description = format!("{why} - no stable job version to auto revert to").into();
        return update;
    };
    // Users know an automatic revert by the number of its original.
    let is_original = |job: &&Arc<Job>| job.stable && job.version <= stable.version && job.same_specification(stable);
    let stable = versions.iter().find(is_original).unwrap_or(stable);
    let version = stable.version;
    if failed.is_some_and(|failed| failed.same_specification(stable)) {
        let why_not = "as current job has same specification";
        update.description = format!("{why} - not rolling back to stable job version {version} {why_not}").into();
        return update;
    }
    update.description = format!("{why} - rolling back to job version {version}").into();
    update.revert_to = Some(stable.job_modify_index);
    update
}

/// The update that promotes these groups of a deployment.
pub fn promotion(deployment: &Deployment, groups: Vec<Text>) -> DeploymentUpdate {
    let remaining = deployment.groups.iter().filter(|(name, _)| !groups.contains(name)).map(|(_, group)| group);
    let description = running_description(remaining).into();
    DeploymentUpdate {
        id: deployment.id,
        status: deployment.status,
        description,
        promote: groups,
        revert_to: None,
        is_unproven: false,
        progress: None,
    }
}

/// The update that resumes a paused deployment.
pub fn resumption(deployment: &Deployment) -> DeploymentUpdate {
    ended(deployment, DeploymentStatus::Running, running_description(deployment.groups.values()))
}

fn running_description<'a>(groups: impl Iterator<Item = &'a DeploymentGroup>) -> &'static str {
    let mut description = description::RUNNING;
    for group in groups.filter(|group| group.awaits_promotion()) {
        if !group.auto_promote {
            return description::NEEDS_PROMOTION;
        }
        description = description::AWAITS_AUTO_PROMOTION;
    }
    description
}

/// Why a deployment cannot be promoted.
#[derive(Debug, thiserror::Error)]
pub enum PromotionError {
    #[error("task group {0:?} is not part of the deployment")]
    UnknownGroup(String),
    /// One line for each group whose canaries are not all healthy yet.
    #[error("{}", .0.join("\n"))]
    Unhealthy(Vec<String>),
    #[error("no canaries to promote")]
    NoCanaries,
    #[error("the current stage has not updated all of its nodes yet; `pannier deployment skip-windows` ends a wait for windows")]
    StageUnfinished,
    #[error("the deployment is paused; resume it first")]
    Paused,
    #[error("the stages of a deployment apply to all groups; promote it without naming one")]
    StageOfGroup,
}

/// The update that records the progress of a release in stages.
pub fn progressed(deployment: &Deployment, progress: Progress, description: &str) -> DeploymentUpdate {
    DeploymentUpdate { progress: Some(progress), ..ended(deployment, DeploymentStatus::Running, description) }
}

/// The update with which an operator starts the next stage of a release, or ends the last one.
pub fn next_stage(deployment: &Deployment, progress: Progress, named: Option<&[String]>) -> Result<DeploymentUpdate, PromotionError> {
    match progress.state {
        _ if named.is_some() => Err(PromotionError::StageOfGroup),
        _ if deployment.status == DeploymentStatus::Paused => Err(PromotionError::Paused),
        state if state.allows_promotion() => Ok(progressed(
            deployment,
            Progress { stage: progress.stage + 1, state: StageState::Updating, ..progress },
            description::RUNNING,
        )),
        _ => Err(PromotionError::StageUnfinished),
    }
}

/// The update that lets a release pass over its windows. `None` if it has none.
pub fn urgency(deployment: &Deployment) -> Option<DeploymentUpdate> {
    let progress = deployment.progress?;
    let state = if progress.state == StageState::WaitingForWindow { StageState::Updating } else { progress.state };
    Some(progressed(deployment, Progress { skips_windows: true, state, ..progress }, &deployment.status_description))
}

/// The groups to promote: those named, or all that await promotion.
pub fn promotable(view: &dyn StateView, deployment: &Deployment, named: Option<&[String]>) -> Result<Vec<Text>, PromotionError> {
    if let Some(unknown) = named.into_iter().flatten().find(|name| !deployment.groups.contains_key(name.as_str())) {
        return Err(PromotionError::UnknownGroup(unknown.clone()));
    }
    let not_started = view.job(&deployment.job.key).map(|job| steps::not_started(view, &job)).unwrap_or_default();
    let is_meant = |name: &Text| named.map_or(!not_started.contains(name), |named| named.iter().any(|wanted| **wanted == **name));
    let waiting = || deployment.groups.iter().filter(|(name, group)| is_meant(name) && group.awaits_promotion());
    let unhealthy: Vec<String> = waiting()
        .map(|(name, group)| (name, healthy_canaries(view, group), group.desired_canaries))
        .filter(|(_, healthy, desired)| healthy < desired)
        .map(|(name, healthy, desired)| format!("Task group {name:?} has {healthy}/{desired} healthy allocations"))
        .collect();
    if !unhealthy.is_empty() {
        return Err(PromotionError::Unhealthy(unhealthy));
    }
    let groups: Vec<Text> = waiting().map(|(name, _)| name.clone()).collect();
    if groups.is_empty() { Err(PromotionError::NoCanaries) } else { Ok(groups) }
}

/// Whether a deployment of this version only updates nodes that have missed it. Its failure must not take all other nodes back.
pub(crate) fn is_for_late_nodes(job: &Job) -> bool {
    job.stable && job.job_type == JobType::System
}

/// A deployment that starts with this plan.
pub fn started(job: &Job, mut groups: BTreeMap<Text, DeploymentGroup>, id: DeploymentId, now: Timestamp) -> Deployment {
    if is_for_late_nodes(job) {
        for group in groups.values_mut() {
            group.auto_revert = false;
        }
    }
    let description = running_description(groups.values());
    Deployment {
        id,
        job: job.reference(),
        job_create_index: job.create_index,
        groups,
        status: DeploymentStatus::Running,
        status_description: description.into(),
        create_index: 0,
        modify_index: 0,
        create_time: now,
        modify_time: now,
        progress: None,
    }
}

/// See [`Deployment::only_downloads`].
pub fn for_downloads(job: &Job, id: DeploymentId, now: Timestamp) -> Deployment {
    Deployment { status_description: description::DOWNLOADS.into(), ..started(job, BTreeMap::new(), id, now) }
}

/// The id of the deployment that an evaluation starts.
pub fn id_for(seed: u128, eval: EvalId) -> DeploymentId {
    DeploymentId::derive(seed ^ DEPLOYMENT_STREAM, (eval.0 ^ (eval.0 >> 64)) as u64)
}
