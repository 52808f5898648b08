//! Operations on deployments. A watcher evaluates jobs whose progress deadline has passed.
//!
//! No decisions are made here: the scheduler determines the state of a deployment whenever its job is evaluated.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::controller::{Controller, OnError, RoundError, changed, until};
use super::repeated_request::deployment_changed_before;
use super::{DeploymentChange, Server, ServerError, View, evaluation_of};
use pannier_model::deployment::description;
use pannier_model::plan::DeploymentUpdate;
use pannier_model::site::Site;
use pannier_model::{AllocId, Deployment, DeploymentId, DeploymentStatus, EvalStatus, EvalTrigger, Evaluation, Text};
use pannier_state::objects::Write;
use pannier_state::problems::explanation::job_command;
use pannier_state::{Command, State, Table};
use pannier_util::clock::Timestamp;

/// Interval of the checks of running deployments when nothing changes.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// A check reads all running deployments. A pause of this many times its length collects the changes of a busy cluster.
const PAUSE_FACTOR: u32 = 100;

impl Server {
    /// Marks a deployment as failed. The job returns to its last stable version if it has `auto_revert`.
    pub async fn fail_deployment(&self, id: DeploymentId) -> Result<DeploymentChange, ServerError> {
        let state = self.store().load();
        if let Some(change) = deployment_changed_before(&state, id) {
            return Ok(change);
        }
        let deployment = active(&state, id, "can't fail terminal deployment")?;
        let update = pannier_scheduler::failure(&View(&state), &deployment, description::FAILED_BY_USER);
        let reverted_to = update.revert_to.and_then(|index| {
            let versions = state.job_versions(&deployment.job.key);
            versions.into_iter().find(|job| job.job_modify_index == index).map(|job| job.version)
        });
        Ok(DeploymentChange { reverted_to, ..self.update_deployment(&state, &deployment, update).await? })
    }

    /// Pauses a deployment, or resumes it.
    pub async fn pause_deployment(&self, id: DeploymentId, pause: bool) -> Result<DeploymentChange, ServerError> {
        let state = self.store().load();
        let over = if pause { "can't pause terminal deployment" } else { "can't resume terminal deployment" };
        let deployment = active(&state, id, over)?;
        let update = if pause {
            let status = DeploymentStatus::Paused;
            DeploymentUpdate {
                id,
                status,
                description: description::PAUSED.into(),
                promote: Vec::new(),
                revert_to: None,
                is_unproven: false,
                progress: None,
            }
        } else {
            pannier_scheduler::resumption(&deployment)
        };
        self.update_deployment(&state, &deployment, update).await
    }

    /// Promotes the canaries of the named groups, or of all groups, to ordinary instances. The other instances are then replaced.
    /// A release in stages goes on to its next stage.
    pub async fn promote_deployment(&self, id: DeploymentId, groups: Option<Vec<String>>) -> Result<DeploymentChange, ServerError> {
        let state = self.store().load();
        if let Some(change) = deployment_changed_before(&state, id) {
            return Ok(change);
        }
        let deployment = active(&state, id, "can't promote terminal deployment")?;
        let update = match deployment.progress {
            Some(progress) => pannier_scheduler::next_stage(&deployment, progress, groups.as_deref()),
            None => pannier_scheduler::promotable(&View(&state), &deployment, groups.as_deref())
                .map(|groups| pannier_scheduler::promotion(&deployment, groups)),
        };
        let update = update.map_err(|error| ServerError::Invalid(vec![error.to_string()]))?;
        self.update_deployment(&state, &deployment, update).await
    }

    pub async fn skip_windows(&self, id: DeploymentId, site: Option<Text>) -> Result<DeploymentChange, ServerError> {
        let state = self.store().load();
        let deployment = deployment_to_hurry(&state, id)?;
        let update = pannier_scheduler::urgency(&deployment);
        let update = update.ok_or_else(|| ServerError::Invalid(vec!["the deployment has no windows".to_owned()]))?;
        match site {
            Some(site) => self.skip_windows_of_site(&state, &deployment, &site).await,
            None => self.update_deployment(&state, &deployment, update).await,
        }
    }

    async fn skip_windows_of_site(&self, state: &State, deployment: &Deployment, name: &str) -> Result<DeploymentChange, ServerError> {
        let mut site = Site::clone(state.site(name).ok_or(ServerError::NotFound("site not found".into()))?);
        site.urgent_versions.retain(|version| version.key != deployment.job.key && state.job(&version.key).is_some());
        site.urgent_versions.push(deployment.job.clone());
        let index = site.modify_index;
        self.propose(Write::put(site).if_index(Some(index)).into()).await?;
        let evaluation = deployment_evaluation(state, deployment, Timestamp::now());
        let eval_id = evaluation.as_ref().map(|evaluation| evaluation.id);
        let reply = self.propose(Command::UpsertEvaluations { evaluations: evaluation.into_iter().collect() }).await?;
        Ok(DeploymentChange { eval_id, index: reply.index, reverted_to: None })
    }

    /// Sets the health of instances by hand, for `health_check = "manual"` or to override their node's result.
    pub async fn set_allocation_health(
        &self,
        id: DeploymentId,
        healthy: Vec<AllocId>,
        unhealthy: Vec<AllocId>,
    ) -> Result<DeploymentChange, ServerError> {
        let now = Timestamp::now();
        let state = self.store().load();
        if let Some(change) = deployment_changed_before(&state, id) {
            return Ok(change);
        }
        let deployment = active(&state, id, "can't set health of allocations for a terminal deployment")?;
        let evaluation = deployment_evaluation(&state, &deployment, now);
        let eval_id = evaluation.as_ref().map(|evaluation| evaluation.id);
        let evaluation = evaluation.map(Box::new);
        let command = Command::SetAllocationHealth { deployment: id, healthy, unhealthy, evaluation, at: now };
        let reply = self.propose(command).await?;
        Ok(DeploymentChange { eval_id, index: reply.index, reverted_to: None })
    }

    pub(super) async fn update_deployment(
        &self,
        state: &State,
        deployment: &Deployment,
        update: DeploymentUpdate,
    ) -> Result<DeploymentChange, ServerError> {
        let now = Timestamp::now();
        let evaluation = deployment_evaluation(state, deployment, now);
        let eval_id = evaluation.as_ref().map(|evaluation| evaluation.id);
        let reply = self.propose(Command::UpdateDeployment { update, evaluation: evaluation.map(Box::new), at: now }).await?;
        Ok(DeploymentChange { eval_id, index: reply.index, reverted_to: None })
    }
}

fn active(state: &State, id: DeploymentId, over: &str) -> Result<Arc<Deployment>, ServerError> {
    let deployment = state.deployment(id).ok_or(ServerError::NotFound("deployment not found".into()))?;
    if deployment.status.is_active() { Ok(Arc::clone(deployment)) } else { Err(ServerError::Invalid(vec![over.to_owned()])) }
}

/// Finds the deployment that skips its windows when a user names `id`.
///
/// Nodes that have missed a successful deployment get its version in a further one. Users know the id of the first.
pub(crate) fn deployment_to_hurry(state: &State, id: DeploymentId) -> Result<Arc<Deployment>, ServerError> {
    let named = state.deployment(id).ok_or(ServerError::NotFound("deployment not found".into()))?;
    if named.status.is_active() {
        return Ok(Arc::clone(named));
    }
    let key = &named.job.key;
    let has_succeeded = named.status == DeploymentStatus::Successful;
    let remedy = match state.latest_deployment(key).filter(|latest| latest.status.is_active()) {
        Some(latest) if has_succeeded && latest.job == named.job => return Ok(Arc::clone(latest)),
        Some(latest) => format!("the job's present deployment is {}", latest.id.short()),
        None => {
            format!("`{}` shows the nodes that are behind; repeat this command when one waits for its window", job_command("fleet", key))
        }
    };
    Err(ServerError::Invalid(vec![format!("the deployment has ended; {remedy}")]))
}

/// `None` if the job no longer exists.
pub(super) fn deployment_evaluation(state: &State, deployment: &Deployment, now: Timestamp) -> Option<Evaluation> {
    let job = state.job(&deployment.job.key)?;
    Some(Evaluation { deployment_id: Some(deployment.id), ..evaluation_of(job, EvalTrigger::DeploymentWatcher, now) })
}

/// Evaluations for the deployments whose deadline has passed, and the time of the next check.
fn overdue(state: &State, now: Timestamp) -> (Vec<Evaluation>, Option<Timestamp>) {
    let view = View(state);
    let mut evaluations = Vec::new();
    let mut next: Option<Timestamp> = None;
    for deployment in state.running_deployments() {
        // A healthy instance may end. This changes the deadline without changing the deployment, so the deadline is computed again
        // regularly.
        next = next.into_iter().chain([now + POLL_INTERVAL]).min();
        let Some(deadline) = pannier_scheduler::next_deadline(&view, deployment, now) else { continue };
        if deadline > now {
            next = next.into_iter().chain([deadline]).min();
        } else if !is_about_to_be_evaluated(state, deployment) {
            evaluations.extend(deployment_evaluation(state, deployment, now));
        }
    }
    (evaluations, next)
}

fn is_about_to_be_evaluated(state: &State, deployment: &Deployment) -> bool {
    state.open_evaluations_of_job(&deployment.job.key).any(|row| row.status == EvalStatus::Pending && row.wait_until.is_none())
}

/// Watches progress deadlines.
pub(super) struct DeploymentWatcher {
    deployments: watch::Receiver<u64>,
    next: Option<Timestamp>,
    /// How long the last check took.
    took: Duration,
}

impl Controller for DeploymentWatcher {
    const NAME: &'static str = "deployments";
    const ON_ERROR: OnError = OnError::RETRY_SOON;

    fn new(server: &Server) -> Self {
        Self { deployments: server.store().watch_table(Table::Deployments), next: None, took: Duration::ZERO }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.deployments.mark_unchanged();
        let began = tokio::time::Instant::now();
        let (evaluations, next) = overdue(&server.store().load(), Timestamp::now());
        self.took = began.elapsed();
        self.next = next;
        if !evaluations.is_empty() {
            let proposed = server.propose(Command::UpsertEvaluations { evaluations }).await;
            proposed.map_err(|error| RoundError::new("a deployment's deadline passed, and its job could not be evaluated", error))?;
        }
        Ok(())
    }

    async fn wait(&mut self, _: &Server) {
        tokio::time::sleep(self.took * PAUSE_FACTOR).await;
        tokio::select! {
            () = changed(&mut self.deployments) => {}
            () = until(self.next) => {}
        }
    }
}
