//! Takes the users of a volume through the gate, before a maintenance or a drain stops them.
//!
//! `node drain -move-volumes` is the first phase of a maintenance, without its checks. The moves wait for the budget of their groups, at
//! most for the time of `-deadline`. The drain starts only if all volumes have moved.

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::debug;

use super::start::used_together;
use crate::Server;
use crate::drains::job_type;
use crate::gate::{MoveBudgets, runs_step};
use pannier_model::{AllocId, Allocation, DeploymentGroup, DeploymentStatus, Job, JobType, Volume, VolumeId};
use pannier_scheduler::budget::Obstacle;
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// The instances of services that stop together when a volume leaves its node.
pub(crate) struct Users<'a> {
    state: &'a State,
    volumes: Vec<&'a Arc<Volume>>,
    instances: BTreeMap<AllocId, &'a Arc<Allocation>>,
}

impl<'a> Users<'a> {
    pub fn of(state: &'a State, volume: &'a Arc<Volume>) -> Self {
        let volumes = used_together(state, volume);
        let users = volumes.iter().flat_map(|volume| state.volume_users(volume));
        let services = users.filter(|user| !user.is_terminal() && job_type(state, user) == Some(JobType::Service));
        let instances = services.map(|user| (user.id, user)).collect();
        Self { state, volumes, instances }
    }

    /// Whether a stop would cut work short: a step of a job that uses the volumes, or a run.
    pub fn are_at_work(&self) -> bool {
        self.jobs().any(|job| runs_step(self.state, job)) || self.run_at_work().is_some()
    }

    pub fn run_at_work(&self) -> Option<&'a Arc<Allocation>> {
        self.volumes.iter().find_map(|volume| self.state.run_at_work_with(volume))
    }

    /// Whether they are at work, or a job of theirs is between its steps. A deployment that needs another node, or a person, may never end.
    pub fn are_in_steps(&self) -> bool {
        let can_go_on = self.volumes.iter().all(|volume| self.state.node(volume.node).is_some_and(|node| node.is_placeable()));
        let is_deploying = |job: &Arc<Job>| {
            let Some(deployment) = self.state.latest_deployment(&job.key) else { return false };
            let awaits_person = deployment.progress.is_some() || deployment.groups.values().any(awaits_manual_promotion);
            self.state.has_steps(&job.key) && deployment.status == DeploymentStatus::Running && !awaits_person
        };
        self.are_at_work() || (can_go_on && self.jobs().any(is_deploying))
    }

    fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.volumes.iter().flat_map(|volume| self.state.jobs_of_volume(volume))
    }

    /// The first instance that may not stop now. The instances can only stop together, so they do not count against each other.
    pub fn obstacle(&self, budgets: &mut MoveBudgets<'_>) -> Option<(&'a Arc<Allocation>, Obstacle)> {
        self.instances.values().filter(|user| !self.stops_whole_group(user)).find_map(|user| match budgets.obstacle(user)? {
            Obstacle::Failed { alloc, .. } if self.instances.contains_key(&alloc) => None,
            obstacle => Some((*user, obstacle)),
        })
    }

    /// Whether no instance of the group can serve during the move. A wait would then protect nothing, and might never end.
    fn stops_whole_group(&self, user: &Allocation) -> bool {
        let Some(group) = self.state.job(&user.job.key).and_then(|job| job.group(&user.group)) else { return true };
        let stopping = self.instances.values().filter(|other| other.job.key == user.job.key && other.group == user.group).count();
        let is_needed_by_all = |volume: &Volume| {
            group.volumes.values().any(|request| !request.per_alloc && request.names(&volume.name))
                && self.state.volumes_named(&volume.namespace, &volume.name).all(|other| other.id == volume.id || other.is_deleted())
        };
        stopping >= group.count as usize || self.volumes.iter().any(|volume| is_needed_by_all(volume))
    }
}

fn awaits_manual_promotion(group: &DeploymentGroup) -> bool {
    group.awaits_promotion() && !group.auto_promote
}

/// Whether a move or a switch that a user has requested has to wait.
pub(crate) fn awaits_work(state: &State, volume: VolumeId) -> bool {
    let waits = state.volume(volume).is_some_and(|stored| Users::of(state, stored).are_at_work());
    if waits {
        debug!(%volume, "the users of a volume may not stop yet, because a step or a run is at work");
    }
    waits
}

/// Records permits for all users of the volume. Returns `false` if they have to wait.
pub(crate) async fn permit(server: &Server, volume: VolumeId) -> bool {
    let passage = server.gate.enter().await;
    let state = server.store().load();
    let Some(stored) = state.volume(volume) else { return false };
    let users = Users::of(&state, stored);
    let is_overdue = state.active_maintenance(stored.node).is_some_and(|maintenance| maintenance.is_overdue(Timestamp::now()));
    if !is_overdue && users.are_in_steps() {
        debug!(%volume, "the users of a volume may not stop yet, because a run is at work, or their job is in the middle of its steps");
        return false;
    }
    if !is_overdue && let Some((user, obstacle)) = users.obstacle(&mut MoveBudgets::new(&state, &passage.permits, Timestamp::now())) {
        debug!(%volume, alloc = %user.id, %obstacle, "the users of a volume may not stop yet");
        return false;
    }
    server.gate.permit(users.instances.keys().copied());
    true
}
