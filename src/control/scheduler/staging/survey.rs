//! The state of each instance of a job in a release: which version it runs, and what it waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::stage_map::StageMap;
use super::{room, whole_nodes};
use crate::budget::Judge;
use crate::downloads;
use crate::node_reverts::{self, NodeReverts};
use crate::node_steps::step_failure;
use crate::reconcile::{Difference, difference, has_started};
use crate::versions::{is_automatic_revert, is_outdated};
use crate::view::StateView;
use pannier_model::download::{Download, DownloadKey, DownloadStatus, Purpose, can_download};
use pannier_model::event_kind::{FAILURES_DETAIL, RESTARTING};
use pannier_model::fleet::{Hold, Progress, Stage, Staging};
use pannier_model::window::{WindowError, next_opening};
use pannier_model::{Allocation, Deployment, DeploymentId, Job, JobType, Node, NodeId, NodeStatus, StopReason, Text};
use pannier_util::clock::Timestamp;

/// How long after the end of its deployment a failed download is tried again. A node without room is checked as often.
const DOWNLOAD_RETRY: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstanceState {
    /// It runs the newest version.
    Updated,
    /// It has the newest version, and its health is not known yet.
    Starting,
    Failed(Text),
    /// It is replaced as soon as `max_parallel` allows.
    Next,
    Downloading,
    WaitingForStage,
    WaitingForWindow(Timestamp),
    /// Another node of its site is changing.
    WaitingForSite,
    Held(Hold),
    Away,
    /// The release goes on without it.
    Skipped(SkipReason),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SkipReason {
    #[error("the new version does not work on {0}, another node of its site")]
    SiteFailed(Text),
    #[error("its node is ineligible")]
    Ineligible,
    #[error(transparent)]
    Window(WindowError),
}

pub struct FleetInstance {
    pub allocation: Arc<Allocation>,
    pub node: Arc<Node>,
    /// The position of its node's stage.
    pub stage: usize,
    /// Its version differs from the newest in more than counts.
    pub is_outdated: bool,
    pub state: InstanceState,
    /// See [`pannier_model::verdict::Health::works`].
    pub(super) works: bool,
}

pub struct Survey {
    pub stages: Vec<Stage>,
    pub instances: Vec<FleetInstance>,
    pub(super) map: StageMap,
    /// The nodes on which this deployment has failed, with the cause.
    pub(super) failures: BTreeMap<NodeId, (Arc<Node>, Text)>,
    /// The nodes that have no room for an unproved version, with the cause. Those of later stages are not among the `failures` yet.
    pub(super) without_room: BTreeMap<NodeId, (Arc<Node>, Text)>,
    /// The downloads that nobody has ordered yet.
    pub(super) orders: Vec<Download>,
    /// When a failed download is tried again.
    pub(super) retry_at: Option<Timestamp>,
    pub(super) reverts: NodeReverts,
}

/// A release as far as it has come.
pub struct Release<'a> {
    pub view: &'a dyn StateView,
    pub job: &'a Job,
    pub allocations: &'a [Arc<Allocation>],
    /// The ID that the deployment has, or gets if it starts now.
    pub id: DeploymentId,
    /// The index at which the deployment began.
    pub since: u64,
    pub progress: Progress,
    pub now: Timestamp,
}

impl InstanceState {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Updated => "updated",
            Self::Starting => "starting",
            Self::Failed(_) => "failed",
            Self::Next => "queued",
            Self::Downloading => "downloading",
            Self::WaitingForStage => "waiting-for-stage",
            Self::WaitingForWindow(_) => "waiting-for-window",
            Self::WaitingForSite => "waiting-for-site",
            Self::Held(_) => "held",
            Self::Away => "away",
            Self::Skipped(_) => "skipped",
        }
    }
}

/// Whether the allocation is, or was until it failed, one of the job's instances.
pub fn is_instance(job: &Job, row: &Allocation) -> bool {
    let is_wanted = job.group(&row.group).map_or(job.job_type == JobType::System && !row.is_terminal(), |group| group.count > 0);
    let is_earlier_step = job.is_step_per_node(&row.group) && row.job.modify_index != job.job_modify_index;
    is_wanted && row.is_current() && !is_earlier_step
}

/// What an instance has in common with its successor.
pub fn place_of(job: &Job, row: &Allocation) -> (Text, u128) {
    (row.group.clone(), if job.job_type == JobType::System { row.node_id.0 } else { row.index.into() })
}

impl Release<'_> {
    pub fn survey(&self) -> Survey {
        let none = Staging::default();
        let staging = self.job.staging.as_deref().unwrap_or(&none);
        let stages = staging.all_stages();
        let with_node = |row: &Arc<Allocation>| Some((Arc::clone(row), self.view.node(row.node_id)?));
        // An instance that was stopped for the update still counts, so the percentages do not shift while its successor waits for a place.
        let known: Vec<_> = self.allocations.iter().filter(|row| row.history.next.is_none()).filter_map(with_node).collect();
        let map = StageMap::new(&stages, known.iter().map(|(_, node)| &**node));
        let mut survey = Survey {
            stages,
            instances: Vec::new(),
            map,
            failures: BTreeMap::new(),
            without_room: BTreeMap::new(),
            orders: Vec::new(),
            retry_at: None,
            reverts: NodeReverts::new(),
        };
        let mut crashed = BTreeSet::new();
        let is_failed_step = |row: &Allocation| row.create_index >= self.since && step_failure(self.job, row).is_some();
        for (row, node) in
            self.allocations.iter().filter(|row| row.deployment == Some(self.id) || is_failed_step(row)).filter_map(with_node)
        {
            if let Some(cause) = self.failure(&row, survey.map.stage_of(&node), &survey.stages) {
                survey.failures.insert(node.id, (node, cause));
                if self.since != u64::MAX {
                    crashed.insert(row.id);
                }
            }
        }
        survey.reverts = node_reverts::find(self.view, self.job, self.allocations, &crashed, self.now);
        let downloads = self.downloads(&mut survey);
        let mut versions = BTreeMap::new();
        let judge = Judge::new(self.view, self.job, self.now);
        let filled: BTreeSet<_> =
            known.iter().filter(|(row, _)| is_instance(self.job, row)).map(|(row, _)| place_of(self.job, row)).collect();
        for (allocation, node) in
            known.iter().filter(|(row, _)| self.was_stopped(row) && !filled.contains(&place_of(self.job, row))).cloned()
        {
            let state = if node.status == NodeStatus::Ready { InstanceState::Starting } else { InstanceState::Away };
            survey.instances.push(FleetInstance {
                stage: survey.map.stage_of(&node),
                allocation,
                node,
                is_outdated: false,
                state,
                works: false,
            });
        }
        for (allocation, node) in known.into_iter().filter(|(row, _)| is_instance(self.job, row)) {
            let stage = survey.map.stage_of(&node);
            let is_outdated = *versions.entry(allocation.job.clone()).or_insert_with(|| is_outdated(self.view, self.job, &allocation.job));
            let works = judge.health(&allocation).works();
            let state = match node.status {
                NodeStatus::Ready if !node.is_suspect && is_outdated => {
                    let windows = staging.windows_of(&survey.stages[stage]).to_vec();
                    self.state_of_outdated(&allocation, &node, stage, &windows, downloads.as_ref(), &mut survey)
                }
                NodeStatus::Ready if !node.is_suspect => self.state_of_updated(&allocation, works, stage, &survey.stages),
                _ => InstanceState::Away,
            };
            survey.instances.push(FleetInstance { allocation, node, stage, is_outdated, state, works });
        }
        self.mark_nodes_without_room(&mut survey);
        let reverted_sites = self.mark_reverted_nodes(&mut survey);
        let begun = whole_nodes::align(self, &mut survey.instances);
        self.leave_out_after_failures(&mut survey.instances, reverted_sites);
        change_one_node_of_each_site(&mut survey.instances, &begun);
        let downloading = survey.instances.iter().filter(|row| row.state == InstanceState::Downloading);
        let downloading: BTreeSet<_> = downloading.map(|row| row.allocation.id).collect();
        survey.orders.retain(|order| downloading.contains(&order.stand_in));
        survey
    }

    /// Such a node keeps its instances. It does not count against a proved version, which goes on to the other nodes.
    fn mark_nodes_without_room(&self, survey: &mut Survey) {
        let lacks = room::lacks(self, &survey.instances);
        let current = self.progress.stage as usize;
        for instance in survey.instances.iter_mut().filter(|row| room::is_due(row)) {
            let Some(cause) = lacks.get(&instance.node.id) else { continue };
            instance.state = InstanceState::Failed(cause.clone());
            survey.retry_at.get_or_insert(self.now + DOWNLOAD_RETRY);
            if current >= survey.stages.len() {
                continue;
            }
            let failure = (Arc::clone(&instance.node), cause.clone());
            if instance.stage <= current {
                survey.failures.insert(instance.node.id, failure.clone());
            }
            survey.without_room.insert(instance.node.id, failure);
        }
    }

    /// Marks the instances on the nodes that go back from the newest version as failed. Returns these nodes by site.
    fn mark_reverted_nodes(&self, survey: &mut Survey) -> BTreeMap<String, Arc<Node>> {
        let mut sites = BTreeMap::new();
        for (id, revert) in survey.reverts.iter().filter(|(_, revert)| revert.failed.version == self.job.version) {
            sites.extend(self.view.node(*id).map(|node| (node.site_or_name().to_owned(), node)));
            for instance in survey.instances.iter_mut().filter(|row| row.node.id == *id && row.state != InstanceState::Away) {
                instance.state = InstanceState::Failed(self.view.revert_detail(revert).into());
            }
        }
        sites
    }

    /// Whether this release has stopped the allocation. If its successor needs the same port or its room, that starts only after its end.
    fn was_stopped(&self, row: &Allocation) -> bool {
        let is_wanted = self.job.group(&row.group).is_some_and(|group| row.index < group.count);
        is_wanted && StopReason::of(row) == Some(StopReason::Updated) && row.alloc_modify_index >= self.since
    }

    /// The downloads of this deployment, and those of the one before it that have failed recently. `None` if the view has none.
    fn downloads(&self, survey: &mut Survey) -> Option<BTreeMap<(NodeId, Text), Arc<Download>>> {
        let is_recent = |row: &Arc<Deployment>| row.id != self.id && row.modify_time + DOWNLOAD_RETRY > self.now;
        let mut rows = self.view.downloads_of(self.id)?;
        if let Some(earlier) = self.view.latest_deployment(&self.job.key).filter(|row| row.job == self.job.reference()).filter(is_recent) {
            rows.extend(self.view.downloads_of(earlier.id)?.into_iter().filter(|row| row.failure().is_some()));
            survey.retry_at = (!rows.is_empty()).then_some(earlier.modify_time + DOWNLOAD_RETRY);
        }
        Some(rows.into_iter().map(|row| ((row.key.node, row.key.group.clone()), row)).collect())
    }

    /// Why an allocation of the newest version counts as failed. A later crash counts only while its stage is observed.
    fn failure(&self, row: &Allocation, stage: usize, stages: &[Stage]) -> Option<Text> {
        if self.job.is_step_per_node(&row.group) {
            return step_failure(self.job, row);
        }
        let Some(health) = row.deployment_health.as_ref().filter(|health| health.healthy == Some(true)) else {
            let has_failed = row.health() == Some(false) || row.has_failed();
            return has_failed.then(|| self.describe(row, "did not become healthy"));
        };
        let is_observed = stage == self.progress.stage as usize && !stages[stage].observe.is_zero();
        let mut events = row.task_states.values().flat_map(|task| &task.events).filter(|event| event.time > health.timestamp);
        let has_crashed = row.has_failed()
            || events.any(|event| *event.kind == *RESTARTING && event.details.get(FAILURES_DETAIL).is_some_and(|count| **count != *"0"));
        (is_observed && has_crashed).then(|| self.describe(row, "failed while its stage was observed"))
    }

    /// Says what an instance has done, with the cause that its node has reported.
    fn describe(&self, row: &Allocation, predicate: &str) -> Text {
        let subject = match self.job.project() {
            Some(_) => format!("service {}", row.group),
            None => format!("allocation {}", row.id.short()),
        };
        let cause = self.view.failure_cause(row).map(|cause| format!(" ({cause})")).unwrap_or_default();
        format!("{subject} {predicate}{cause}").into()
    }

    fn state_of_updated(&self, row: &Allocation, works: bool, stage: usize, stages: &[Stage]) -> InstanceState {
        let is_own = row.deployment == Some(self.id);
        match self.failure(row, stage, stages) {
            Some(cause) if is_own || !works => InstanceState::Failed(cause),
            _ if row.is_client_terminal() || row.is_retrying() => InstanceState::Failed(self.describe(row, "has failed")),
            _ if row.job != self.job.reference() || (is_own && row.health().is_none()) => InstanceState::Starting,
            _ if self.job.is_step_per_node(&row.group) => InstanceState::Starting,
            _ => InstanceState::Updated,
        }
    }

    fn state_of_outdated(
        &self,
        row: &Allocation,
        node: &Arc<Node>,
        stage: usize,
        windows: &[Text],
        downloads: Option<&BTreeMap<(NodeId, Text), Arc<Download>>>,
        survey: &mut Survey,
    ) -> InstanceState {
        if let Some(hold) = node.hold_at(self.now) {
            return InstanceState::Held(hold.clone());
        }
        if stage > self.progress.stage as usize {
            return InstanceState::WaitingForStage;
        }
        // A failed instance of a service is replaced in the old version, and must not get the new one again.
        if let Some((_, cause)) = survey.failures.get(&node.id).filter(|_| self.job.job_type == JobType::Service) {
            return InstanceState::Failed(cause.clone());
        }
        if self.job.job_type == JobType::System && !node.is_placeable() {
            return InstanceState::Skipped(SkipReason::Ineligible);
        }
        // Neither an instance that has failed for good nor one of the version that an automatic revert takes back needs to wait.
        let is_reverted = is_automatic_revert(self.job) && self.view.job_spec(&row.job).is_some_and(|version| !version.stable);
        let is_urgent = self.progress.skips_windows || self.view.is_urgent_at(node, &self.job.reference());
        let windows = if is_urgent || row.is_client_terminal() || row.is_retrying() || is_reverted { &[] } else { windows };
        let opening = match next_opening(windows, node, self.now) {
            Ok(opening) => opening,
            Err(error) => return InstanceState::Skipped(SkipReason::Window(error)),
        };
        if let Some(downloads) = downloads.filter(|_| self.must_download(row, node)) {
            let known = downloads.get(&(node.id, row.group.clone()));
            match known.map(|download| &download.status) {
                Some(DownloadStatus::Complete) => {}
                Some(DownloadStatus::Failed(cause)) => {
                    let cause = Text::from(format!("the download for group {:?} failed: {cause}", row.group));
                    survey.failures.insert(node.id, (Arc::clone(node), cause.clone()));
                    return InstanceState::Failed(cause);
                }
                _ => {
                    let key = DownloadKey { node: node.id, purpose: Purpose::Update(self.id), group: row.group.clone() };
                    let is_ordered = known.is_some_and(|download| downloads::is_in_progress(self.view, download));
                    survey.orders.extend((!is_ordered).then(|| Download::pending(key, row.id)));
                    return InstanceState::Downloading;
                }
            }
        }
        if opening > self.now { InstanceState::WaitingForWindow(opening) } else { InstanceState::Next }
    }

    fn must_download(&self, row: &Allocation, node: &Node) -> bool {
        let Some(group) = self.job.group(&row.group).filter(|group| group.has_downloads()) else { return false };
        row.index < group.count
            && downloads::may_be_running(row)
            && can_download(node)
            && difference(self.view, self.job, &row.job, group) == Difference::Destructive
            && downloads::needs_other_sources(self.view, row, self.job, group)
    }

    /// A site on one of whose nodes the new version fails, or has ended the contact, keeps the old version on the others. The groups of a
    /// node may depend on each other, so all of them stay if one cannot be downloaded.
    fn leave_out_after_failures(&self, instances: &mut [FleetInstance], mut broken_sites: BTreeMap<String, Arc<Node>>) {
        let mut unprepared: BTreeMap<NodeId, Text> = BTreeMap::new();
        for FleetInstance { allocation: row, node, state, is_outdated, works, .. } in instances.iter() {
            let is_unproved = row.job == self.job.reference() && row.deployment.is_some() && row.health() != Some(true);
            match state {
                InstanceState::Failed(cause) if *is_outdated => _ = unprepared.insert(node.id, cause.clone()),
                InstanceState::Failed(_) if !works => _ = broken_sites.insert(node.site_or_name().into(), Arc::clone(node)),
                InstanceState::Away if is_unproved && has_started(row) => {
                    _ = broken_sites.insert(node.site_or_name().into(), Arc::clone(node));
                }
                _ => {}
            }
        }
        let is_due =
            |state: &InstanceState| matches!(state, InstanceState::Next | InstanceState::Downloading | InstanceState::WaitingForWindow(_));
        for FleetInstance { node, state, .. } in instances.iter_mut().filter(|row| is_due(&row.state)) {
            if let Some(cause) = unprepared.get(&node.id) {
                *state = InstanceState::Failed(cause.clone());
            } else if let Some(other) = broken_sites.get(node.site_or_name()).filter(|other| other.id != node.id) {
                *state = InstanceState::Skipped(SkipReason::SiteFailed(other.name.clone()));
            }
        }
    }
}

/// A node changes when it has the downloads of all its groups. One whose instances do not work goes first.
fn change_one_node_of_each_site(instances: &mut [FleetInstance], begun: &BTreeSet<NodeId>) {
    let downloading: BTreeSet<NodeId> =
        instances.iter().filter(|row| row.state == InstanceState::Downloading).map(|row| row.node.id).collect();
    let mut changing: BTreeMap<String, (u8, NodeId)> = BTreeMap::new();
    for FleetInstance { node, state, works, .. } in instances.iter_mut() {
        let order = match state {
            InstanceState::Next if downloading.contains(&node.id) => {
                *state = InstanceState::Downloading;
                continue;
            }
            InstanceState::Starting => 0,
            InstanceState::Next if begun.contains(&node.id) => 0,
            InstanceState::Next => 1 + u8::from(*works),
            _ => continue,
        };
        let first = changing.entry(node.site_or_name().into()).or_insert((order, node.id));
        *first = (order, node.id).min(*first);
    }
    for FleetInstance { node, state, .. } in instances.iter_mut().filter(|row| row.state == InstanceState::Next) {
        if changing.get(node.site_or_name()).is_some_and(|(_, first)| *first != node.id) {
            *state = InstanceState::WaitingForSite;
        }
    }
}
