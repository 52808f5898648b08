//! Releases in stages and windows.
//!
//! Each evaluation surveys the job's instances, judges the current stage, and tells the reconciliation through [`Turns`] which instances
//! may change. The deployment stores only the [`Progress`], so a new leader continues from the same facts.
//!
//! Until the last stage starts, a rescheduled or moved instance of a service gets the old version, unless the new one has already run on
//! its volumes. While the new version does not work on a node, the other nodes of its site keep the old one. A permanently failed instance
//! is replaced without waiting for a window, and an automatic revert skips the windows on the nodes that have the failed version. If a
//! stopped job is started whose version has never been deployed successfully, the stages still apply.

mod agent_upgrade;
mod room;
mod site_names;
mod stage_map;
mod survey;
mod verdict;
mod warnings;
mod whole_nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use self::agent_upgrade::{add_latecomers, stage_upgrade};
pub use self::stage_map::StageMap;
use self::survey::Release;
pub use self::survey::{FleetInstance, InstanceState, Survey, is_instance, place_of};
use self::verdict::{RECHECK, Verdict};
pub use self::warnings::{meets_job_constraints, release_obstacle, release_warnings};
use crate::decision::Decision;
use crate::deployment;
use crate::downloads;
use crate::node_reverts::{NodeReverts, with_nodes};
use crate::node_steps::extend_deadline;
use crate::versions::{is_outdated, is_proved};
use crate::view::StateView;
use pannier_model::deployment::description;
use pannier_model::download::Download;
use pannier_model::fleet::{Progress, Stage, StageState};
use pannier_model::plan::DeploymentUpdate;
use pannier_model::stage_verdict::StageWait;
use pannier_model::{AllocId, Allocation, Deployment, DeploymentId, DeploymentStatus, Job, JobRef, Node, NodeId, NodeStatus, Text};
use pannier_util::clock::Timestamp;

/// How many nodes download for one release at the same time.
const MAX_DOWNLOADS: usize = 50;

/// Whether an outdated instance may get the newest version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    Now,
    /// Its turn comes when its node has downloaded.
    Soon,
    /// The deployment waits for it.
    Later,
    /// The deployment ends without it, and another one updates it.
    LeftOut,
}

/// What a release in stages allows in one evaluation.
pub struct Turns {
    waiting: BTreeMap<AllocId, Turn>,
    /// The failed instances that the release tolerates as long as it runs.
    tolerated: BTreeSet<AllocId>,
    /// The versions of the nodes whose turn it is not.
    kept_versions: BTreeMap<NodeId, JobRef>,
    /// The version that each node has run last.
    last_versions: BTreeMap<NodeId, JobRef>,
    /// The version for new instances on the other nodes of later stages.
    earlier_version: Option<JobRef>,
    map: StageMap,
    /// The number of stages whose nodes get the newest version.
    open_stages: usize,
    pub is_in_last_stage: bool,
    pub(crate) reverts: NodeReverts,
}

/// The next step of a release in stages.
pub struct Step {
    pub turns: Turns,
    progress: Progress,
    description: Text,
    /// The end of the deployment, if it fails.
    pub failure: Option<DeploymentUpdate>,
    /// A deployment starts only to fail in the next evaluation, and changes nothing.
    pub fails_at_start: bool,
    pub downloads: Vec<Download>,
    /// When the job must be evaluated again.
    pub wake_at: Option<Timestamp>,
    /// The description for a success.
    summary: Text,
    /// The description while instances start.
    while_updating: Text,
}

impl Step {
    /// Turns a deployment that starts now into this release.
    pub fn start(&self, job: &Job, mut deployment: Deployment) -> Deployment {
        for group in deployment.groups.values_mut() {
            // A node that has missed a release must not take the whole fleet back.
            group.auto_revert &= !job.stable;
            group.require_progress_by = (!group.progress_deadline.is_zero()).then(|| deployment.create_time + group.progress_deadline);
        }
        Deployment { progress: Some(self.progress), status_description: self.description.clone(), ..deployment }
    }

    /// The survey knows only existing instances. A stage does not wait for nodes if the same decision places the newest version.
    pub(crate) fn count_placements(&self, job: &Job, decision: &mut Decision) {
        let places_newest = decision.placements.iter().any(|placement| placement.job == job.reference() && !placement.runs.is_empty());
        if self.progress.state != StageState::WaitingForNodes || !places_newest {
            return;
        }
        let updating = Some(Progress { state: StageState::Updating, ..self.progress });
        if let Some(started) = &mut decision.new_deployment {
            started.progress = updating;
            started.status_description.clone_from(&self.while_updating);
        }
        for update in decision.deployment_updates.iter_mut().filter(|update| update.progress == Some(self.progress)) {
            update.progress = updating;
            update.description.clone_from(&self.while_updating);
        }
    }

    /// The next state of a running deployment, if it changes. `is_done`: its groups have nothing left to do.
    pub fn update(&self, current: &Deployment, is_done: bool) -> Option<DeploymentUpdate> {
        if self.progress.state == StageState::Finished && is_done {
            return Some(DeploymentUpdate {
                description: self.summary.clone(),
                progress: Some(self.progress),
                ..deployment::succeeded(current)
            });
        }
        let has_changed = current.progress != Some(self.progress) || current.status_description != self.description;
        has_changed.then(|| deployment::progressed(current, self.progress, &self.description))
    }
}

impl Turns {
    pub fn turn(&self, allocation: AllocId) -> Turn {
        self.waiting.get(&allocation).copied().unwrap_or(Turn::Now)
    }

    pub fn tolerates(&self, allocation: AllocId) -> bool {
        self.tolerated.contains(&allocation)
    }

    /// The version for an instance of a service that may get any node, unless it is the newest.
    pub fn version_after(&self, previous: Option<&Allocation>) -> Option<JobRef> {
        let own = previous.filter(|row| self.turn(row.id) != Turn::Now).map(|row| &row.job);
        own.or(self.earlier_version.as_ref().filter(|_| !self.is_in_last_stage)).cloned()
    }

    /// Whether the release is neither paused nor failed.
    pub fn is_open(&self) -> bool {
        self.open_stages > 0
    }

    /// Whether the stage of the node is open.
    pub fn has_reached(&self, node: &Node) -> bool {
        self.map.stage_of(node) < self.open_stages
    }

    /// The version for a new instance on this node, unless it is the newest. No node goes back by itself.
    pub fn older_version(&self, node: &Node, now: Timestamp) -> Option<&JobRef> {
        let must_wait = || !self.has_reached(node) || node.hold_at(now).is_some();
        let of_later_stage = || self.last_versions.get(&node.id).or(self.earlier_version.as_ref()).filter(|_| must_wait());
        self.kept_versions.get(&node.id).or_else(of_later_stage)
    }
}

/// `None` if the job has no stages and windows, or no older version to protect. `current` is the deployment of the newest version, and
/// `new_id` the ID of one that starts now.
pub fn step(
    view: &dyn StateView,
    job: &Job,
    allocations: &[Arc<Allocation>],
    current: Option<&Deployment>,
    new_id: DeploymentId,
    now: Timestamp,
) -> Option<Step> {
    job.staging.as_ref()?;
    let progress = match current {
        Some(current) => current.progress?,
        None => initial_progress(view, job, allocations)?,
    };
    let (id, since) = current.map_or((new_id, u64::MAX), |row| (row.id, row.create_index));
    let mut release = Release { view, job, allocations, id, since, progress, now };
    // A release that is cancelled while all its sites are away has no deployment that could fail.
    let is_running = current.is_none_or(|row| row.status == DeploymentStatus::Running) && !view.is_release_cancelled(job);
    let mut survey = release.survey();
    let mut verdict = survey.verdict(release.progress.stage as usize, now);
    while is_running && verdict == Verdict::NextStage {
        release.progress.stage += 1;
        survey = release.survey();
        verdict = survey.verdict(release.progress.stage as usize, now);
    }
    let mut is_proved = release.progress.stage as usize >= survey.stages.len();
    if is_proved && let Some(why) = survey.late_failures() {
        verdict = Verdict::Fail(why);
        is_proved = false;
    }
    let reason = if let Verdict::Unproved(wait) = &verdict { Some(wait) } else { None };
    if let Some(reason) = reason {
        tracing::debug!(job = %job.key.id, stage = release.progress.stage, %reason, "the stage of a deployment waits");
    }
    let (state, until) = match &verdict {
        Verdict::Wait(state, until) => (*state, *until),
        Verdict::Unproved(wait) => (wait.state(), next_check(wait, now)),
        Verdict::Fail(_) if !is_proved => (StageState::Updating, None),
        _ => (StageState::Finished, None),
    };
    let progress = Progress { state, failures: count(survey.failures.len()), ..release.progress };
    let is_overdue = |row: &Deployment| row.progress == Some(progress) && deadline(view, row, now).is_some_and(|due| due <= now);
    let failure = current.filter(|_| is_running).and_then(|row| match &verdict {
        Verdict::Fail(why) => Some(DeploymentUpdate { progress: Some(progress), ..deployment::failure(view, row, why) }),
        _ => is_overdue(row).then(|| deployment::failure(view, row, description::NO_PROGRESS)),
    });
    let fails_at_start = is_running && current.is_none() && matches!(verdict, Verdict::Fail(_)) && !survey.without_room.is_empty();
    let goes_on = is_running && failure.is_none() && !fails_at_start;
    let openings =
        survey.instances.iter().filter_map(|row| if let InstanceState::WaitingForWindow(at) = row.state { Some(at) } else { None });
    let recheck = survey.instances.iter().any(|row| row.node.is_suspect && row.node.status == NodeStatus::Ready).then(|| now + RECHECK);
    let wake_at = openings.chain(until).chain(recheck).chain(survey.retry_at).min().filter(|_| goes_on);
    let in_progress = survey.instances.iter().filter(|row| row.state == InstanceState::Downloading).count() - survey.orders.len();
    let mut downloads = std::mem::take(&mut survey.orders);
    downloads.truncate(if goes_on { MAX_DOWNLOADS.saturating_sub(in_progress) } else { 0 });
    let description = with_nodes(view, job, &survey.reverts, &describe(&survey.stages, progress, until, reason));
    let updating = Progress { state: StageState::Updating, ..progress };
    let while_updating = with_nodes(view, job, &survey.reverts, &describe(&survey.stages, updating, None, None));
    let summary = with_nodes(view, job, &survey.reverts, &summarise(&survey));
    let mut turns = turns(view, job, allocations, survey, if goes_on { progress.stage as usize + 1 } else { 0 });
    if fails_at_start {
        // No deployment would start if all nodes were left out.
        turns.waiting.values_mut().for_each(|turn| *turn = Turn::Later);
    }
    Some(Step { turns, progress, description, failure, fails_at_start, downloads, wake_at, summary, while_updating })
}

/// When a wait may end without an event that causes an evaluation.
fn next_check(wait: &StageWait, now: Timestamp) -> Option<Timestamp> {
    match wait {
        StageWait::Observation { until } => Some(*until),
        StageWait::AilingNodes => Some(now + RECHECK),
        StageWait::NoNodes | StageWait::TooFewNodes { .. } | StageWait::Approval { .. } => None,
    }
}

/// A version that has been stable needs no stages: it goes to nodes that were away, or back to those that had a bad one. Any other version
/// has stages if an older one runs, or if a stable one can run on the nodes of the later stages.
fn initial_progress(view: &dyn StateView, job: &Job, allocations: &[Arc<Allocation>]) -> Option<Progress> {
    let versions: BTreeSet<&JobRef> = allocations.iter().filter(|row| is_instance(job, row)).map(|row| &row.job).collect();
    let has_outdated = versions.into_iter().any(|version| is_outdated(view, job, version));
    if is_proved(view, job) {
        let stage = count(job.staging.as_ref()?.all_stages().len());
        return has_outdated.then(|| Progress { stage, skips_windows: is_urgent(view, job), ..Progress::default() });
    }
    (has_outdated || last_stable(view, job).is_some()).then(Progress::default)
}

/// An urgent release stays urgent for the nodes that have missed it. Each of their deployments passes that on to the next.
fn is_urgent(view: &dyn StateView, job: &Job) -> bool {
    let Some(latest) = view.latest_deployment(&job.key) else { return false };
    latest.progress.is_some_and(|progress| progress.skips_windows) && !is_outdated(view, job, &latest.job)
}

fn last_stable(view: &dyn StateView, job: &Job) -> Option<JobRef> {
    view.job_versions(&job.key).iter().find(|old| old.stable && !old.stop && old.version < job.version).map(|old| old.reference())
}

fn turns(view: &dyn StateView, job: &Job, allocations: &[Arc<Allocation>], survey: Survey, open_stages: usize) -> Turns {
    let (mut turns, mut kept_versions) = (BTreeMap::new(), BTreeMap::new());
    for FleetInstance { allocation, state, .. } in survey.instances.iter().filter(|row| row.is_outdated) {
        let turn = match state {
            InstanceState::Next if open_stages > 0 => continue,
            InstanceState::Held(_) | InstanceState::Away | InstanceState::Skipped(_) | InstanceState::Failed(_) => Turn::LeftOut,
            InstanceState::Downloading => Turn::Soon,
            _ => Turn::Later,
        };
        turns.insert(allocation.id, turn);
        kept_versions.insert(allocation.node_id, allocation.job.clone());
    }
    let older: BTreeSet<&JobRef> = survey.instances.iter().filter(|row| row.is_outdated).map(|row| &row.allocation.job).collect();
    let earlier_version =
        older.into_iter().max_by_key(|version| (view.job_spec(version).is_some_and(|job| job.stable), version.modify_index));
    let mut by_age: Vec<_> = allocations.iter().filter(|row| row.job.modify_index >= job.create_index).collect();
    by_age.sort_by_key(|row| row.create_index);
    Turns {
        last_versions: by_age.into_iter().map(|row| (row.node_id, row.job.clone())).collect(),
        waiting: turns,
        tolerated: survey.tolerated(),
        kept_versions,
        earlier_version: earlier_version.cloned().or_else(|| last_stable(view, job)),
        is_in_last_stage: open_stages >= survey.stages.len(),
        map: survey.map,
        reverts: survey.reverts,
        open_stages,
    }
}

/// When a release in stages fails unless an instance becomes healthy before. No progress is due while it waits. A time after `now` may be
/// too early.
pub fn deadline(view: &dyn StateView, deployment: &Deployment, now: Timestamp) -> Option<Timestamp> {
    deployment.progress.filter(|progress| matches!(progress.state, StageState::Updating | StageState::Finished))?;
    let due = deployment.groups.values().filter_map(|group| group.require_progress_by).max()?;
    let due = extend_deadline(view, deployment, due)?;
    if due > now {
        return Some(due);
    }
    downloads::extend_deadline(view, deployment, &view.allocations_of_job(&deployment.job.key), due)
}

fn describe(stages: &[Stage], progress: Progress, until: Option<Timestamp>, reason: Option<&StageWait>) -> Text {
    let position = progress.stage as usize;
    let until = until.map(|at| format!(" until {}", whole_seconds(at))).unwrap_or_default();
    let activity = match progress.state {
        StageState::Updating | StageState::Finished => reason.map_or_else(|| "replacing instances".to_owned(), ToString::to_string),
        StageState::Downloading => "nodes download".to_owned(),
        StageState::WaitingForWindow => format!("waiting for a window{until}"),
        StageState::Observing => format!("observing{until}"),
        StageState::WaitingForApproval => "complete; the next stage requires manual promotion".to_owned(),
        StageState::WaitingForNodes => {
            let reason = reason.map_or_else(|| "too few of its nodes run the new version".to_owned(), ToString::to_string);
            format!("{reason}; it waits for nodes, or for manual promotion")
        }
    };
    match stages.get(position).filter(|_| stages.len() > 1) {
        Some(stage) => {
            format!("{} - stage {:?} ({} of {}): {activity}", description::RUNNING, stage.name, position + 1, stages.len()).into()
        }
        None => format!("{} - {activity}", description::RUNNING).into(),
    }
}

fn summarise(survey: &Survey) -> Text {
    let is_behind = |row: &&FleetInstance| row.is_outdated && !survey.failures.contains_key(&row.node.id);
    let behind: BTreeSet<NodeId> = survey.instances.iter().filter(is_behind).map(|row| row.node.id).collect();
    let parts = [("nodes that keep an older version for now", behind.len()), ("failed nodes", survey.failures.len())];
    let parts = parts.into_iter().filter(|(_, nodes)| *nodes > 0).map(|(what, nodes)| format!("{what}: {nodes}"));
    std::iter::once(description::SUCCESSFUL.to_owned()).chain(parts).collect::<Vec<_>>().join(" - ").into()
}

/// The instances of a job, as its latest release sees them.
pub fn survey(view: &dyn StateView, job: &Job, now: Timestamp) -> Survey {
    let latest = view.latest_deployment(&job.key).filter(|row| row.job == job.reference());
    let since = latest.as_ref().filter(|row| row.status.is_active()).map_or(u64::MAX, |row| row.create_index);
    let (id, progress) = latest.map_or((DeploymentId(0), None), |row| (row.id, row.progress));
    let progress =
        progress.unwrap_or(Progress { stage: if job.stable || job.staging.is_none() { u32::MAX } else { 0 }, ..Progress::default() });
    Release { view, job, allocations: &view.allocations_of_job(&job.key), id, since, progress, now }.survey()
}

/// For messages.
fn whole_seconds(at: Timestamp) -> Timestamp {
    Timestamp(at.seconds().saturating_mul(1_000_000_000))
}

fn count(items: usize) -> u32 {
    u32::try_from(items).unwrap_or(u32::MAX)
}
