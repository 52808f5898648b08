//! Judges a release to sites by its deployment. That knows the stages, the windows, and how many nodes may fail.

use std::time::Duration;

use super::judge::Outcome;
use crate::{ContainerState, Deployed, DeployedJob};
use pannier_model::fleet::StageState;
use pannier_model::project_release::{ProjectRelease, ReleaseFailure, ReleasePhase};
use pannier_model::{DeploymentStatus, Job, Text};
use pannier_util::clock::Timestamp;

/// A node may become ready at any moment.
const PLACEMENT_PATIENCE: Duration = Duration::from_secs(10);

const NO_NODE: &str = "no ready node of its `sites` can run it; `pannier node status -verbose NODE` shows a node's `site`";

pub(super) struct SitesRelease<'a> {
    current: &'a DeployedJob,
    release: &'a ProjectRelease,
}

impl<'a> SitesRelease<'a> {
    /// `None` for a project without `sites`. The first containers have no stages, so they are judged like those of any project.
    pub fn of(deployed: &'a Deployed, release: &'a ProjectRelease) -> Option<Self> {
        let current = deployed.running().find(|running| running.job.is_project_at_sites())?;
        let id = &current.job.key.id;
        let has_stages = current.rollout().is_some_and(|rollout| rollout.stage.is_some());
        let is_meant = release.base.jobs.contains_key(id) || has_stages || lacks_nodes(current);
        (is_meant && release.last_jobs().contains_key(id)).then_some(Self { current, release })
    }

    pub fn outcome(&self, now: Timestamp) -> Outcome {
        let current = self.current;
        let id = current.job.key.id.clone();
        if !current.is_evaluated {
            return Outcome::Open;
        }
        if lacks_nodes(current) {
            if now < self.release.updated_at + PLACEMENT_PATIENCE {
                return Outcome::Open;
            }
            let cause = current.unplaced.values().next().map_or_else(|| NO_NODE.into(), |unplaced| unplaced.cause.clone());
            return Outcome::Failed(ReleaseFailure::Unplaced(id, cause));
        }
        if !self.needs_proof() {
            return Outcome::Healthy;
        }
        match current.rollout() {
            Some(rollout) if rollout.status == DeploymentStatus::Failed => {
                Outcome::Failed(ReleaseFailure::Deployment(id, rollout.description.clone()))
            }
            _ if current.is_rolling_out() || self.awaits_first_site() => Outcome::Open,
            _ => Outcome::Healthy,
        }
    }

    /// Later deployments of a stable version are for nodes that were away. They say nothing about the release.
    fn needs_proof(&self) -> bool {
        let job = &self.current.job;
        let only_starts = self.release.base.jobs.get(&job.key.id) == Some(&job.version) && !self.release.starts.is_empty();
        !job.stable && !only_starts
    }

    /// There may be no deployment while all nodes are away or held.
    fn awaits_first_site(&self) -> bool {
        let wanted = self.current.containers.iter().filter(|container| container.is_wanted);
        let newest = wanted.map(|container| container.version).max();
        self.release.rollback.is_none()
            && self.current.rollout().is_none()
            && newest.is_some_and(|version| version < self.current.job.version)
    }

    fn wait(&self) -> Option<Text> {
        if !self.current.is_evaluated || !self.needs_proof() {
            return None;
        }
        if self.awaits_first_site() {
            return Some("No site can take the new version now".into());
        }
        let rollout = self.current.rollout().filter(|rollout| rollout.status.is_active())?;
        if rollout.status == DeploymentStatus::Running && rollout.stage == Some(StageState::WaitingForWindow) {
            return Some(
                format!("{}; `pannier deployment skip-windows {}` ends that wait at all sites", rollout.description, rollout.short_id)
                    .into(),
            );
        }
        let waits = rollout.status == DeploymentStatus::Paused || rollout.stage.is_some_and(StageState::is_waiting);
        waits.then(|| rollout.description.clone())
    }
}

/// Says why an open release to sites rests, such as for a window or an approval. That may take days.
pub fn wait_for_sites(deployed: &Deployed, release: &ProjectRelease) -> Option<String> {
    if !release.phase.is_open() {
        return None;
    }
    let reason = SitesRelease::of(deployed, release)?.wait()?;
    Some(format!("{reason}. The cluster goes on with the release; `pannier site list` shows the sites."))
}

/// Whether the release of this version was cancelled without a rollback. No further site may get the version then.
pub fn is_cancelled_at_sites(release: &ProjectRelease, version: &Job) -> bool {
    let is_cancelled = release.phase == ReleasePhase::Failed && release.failure == Some(ReleaseFailure::Cancelled);
    let is_proved = version.stable || version.is_automatic_revert();
    is_cancelled && !is_proved && version.is_project_at_sites() && release.has_version(&release.jobs, version)
}

/// Whether a site that is away or held may still run a version that the rollback of this release has taken back.
pub fn rollback_misses_sites(deployed: &Deployed, release: &ProjectRelease) -> bool {
    if release.phase != ReleasePhase::RolledBack {
        return false;
    }
    let Some(current) = deployed.jobs.iter().find(|own| own.job.is_project_at_sites()) else { return false };
    let id = &current.job.key.id;
    let Some(&last) = release.jobs.get(id) else { return false };
    let first = release.base.jobs.get(id).map_or(last, |base| base + 1);
    let undone = current.containers.iter().filter(|container| (first..=last).contains(&container.version));
    let mut unreplaced = undone.filter(|container| container.is_wanted || current.job.stop);
    unreplaced.any(|container| container.state == ContainerState::Unreachable || (container.is_held && container.is_live))
}

fn lacks_nodes(current: &DeployedJob) -> bool {
    let needs_node = current.job.groups.iter().any(|group| group.count > 0 && !group.run_once);
    let has_containers = current.containers.iter().any(|container| container.is_wanted || container.version == current.job.version);
    let is_downloading = current.rollout().is_some_and(|rollout| !rollout.downloading.is_empty());
    needs_node && !has_containers && !is_downloading && !is_replacing(current)
}

/// A node has no container between the stop of the old one and the placement of its successor, which an outage can prolong.
fn is_replacing(current: &DeployedJob) -> bool {
    let expects_containers = current.rollout().is_some_and(|rollout| rollout.status.is_active() && !rollout.incomplete.is_empty());
    let is_stopping = current.containers.iter().any(|container| container.is_live);
    current.unplaced.is_empty() && (expects_containers || is_stopping || current.awaits_scheduler)
}
