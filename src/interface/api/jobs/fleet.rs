//! The nodes of a job by site, each with its state in the latest release.

use std::collections::BTreeMap;

use crate::ApiError;
use crate::call::{Call, HandlerResult, View};
use crate::handles::ServerHandle;
use crate::sites::health;
use crate::transfers;
use pannier_model::{Deployment, DeploymentStatus, Job, JobKey, NodeId};
use pannier_scheduler::{FleetInstance, InstanceState, Survey};
use pannier_state::problems::explanation::{namespace_flag, status_command};
use pannier_state::{State, Table};
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;
use pannier_wire::types::fleet::{FleetNode, JobFleet};
use pannier_wire::types::site::SiteHealth;

pub async fn read(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let view = call.view_of_tables(&[Table::Jobs, Table::Deployments, Table::Allocations, Table::Nodes]).await?;
    let server = call.api.server.clone();
    call.computed(&view, move |view| describe(&*server, view, &key)).await
}

fn describe(server: &dyn ServerHandle, view: &View, key: &JobKey) -> Result<JobFleet, ApiError> {
    let job = view.state.job(key).ok_or_else(|| ApiError::not_found("job not found"))?;
    if job.job_type.is_batch() {
        return Err(ApiError::bad_request(
            "only service and system jobs have deployments; `pannier job status` shows the runs of this one",
        ));
    }
    let survey = server.survey_job(view.state.unfiltered(), job).ok_or_else(|| ApiError::not_found("job not found"))?;
    let mut by_node: BTreeMap<NodeId, Vec<&FleetInstance>> = BTreeMap::new();
    for instance in &survey.instances {
        by_node.entry(instance.node.id).or_default().push(instance);
    }
    let shown = by_node.values().filter_map(|instances| {
        let version = instances.iter().map(|row| row.allocation.job.version).min()?;
        Some((*instances.iter().max_by_key(|row| urgency(&row.state))?, version))
    });
    let mut shown: Vec<_> = shown.collect();
    shown.sort_by_key(|(row, _)| (row.stage, row.node.site_or_name(), &row.node.name));
    let stages: Vec<String> = survey.stages.iter().map(|stage| stage.name.to_string()).collect();
    let nodes = shown.into_iter().map(|(row, version)| {
        let mut usual = node(row, &stages[row.stage], version);
        let (health, problem) = present_health(view.state.unfiltered(), job, &by_node[&row.node.id]);
        (usual.health, usual.problem) = (Some(health), problem);
        usual.release = view.state.content_name(key, version).release();
        if row.state == InstanceState::Downloading {
            usual.transfer = server.transfer_of(row.node.id).map(transfers::describe);
        }
        with_next_step(view.state.unfiltered(), job, row, usual)
    });
    let nodes = nodes.collect();
    Ok(JobFleet { job_id: key.id.to_string(), job_version: job.version, stages, nodes })
}

/// The nodes with an outdated instance, each with the state that [`read`] shows for such an instance.
pub(crate) fn outdated_nodes(state: &State, job: &Job, survey: &Survey) -> Vec<FleetNode> {
    let mut outdated: Vec<&FleetInstance> = survey.instances.iter().filter(|row| row.is_outdated).collect();
    outdated.sort_by_key(|row| urgency(&row.state));
    let most_urgent: BTreeMap<NodeId, &FleetInstance> = outdated.into_iter().map(|row| (row.node.id, row)).collect();
    let describe =
        |row: &FleetInstance| with_next_step(state, job, row, node(row, &survey.stages[row.stage].name, row.allocation.job.version));
    most_urgent.into_values().map(describe).collect()
}

/// Adds what the latest deployment means for a waiting instance, and the command that ends the wait.
fn with_next_step(state: &State, job: &Job, row: &FleetInstance, usual: FleetNode) -> FleetNode {
    let latest = state.latest_deployment(&job.key).filter(|deployment| deployment.job == job.reference());
    let Some(deployment) = latest else { return usual };
    if let Some((name, detail)) = halted(job, &row.state, deployment) {
        return FleetNode { state: name.to_owned(), detail, until: None, ..usual };
    }
    if deployment.status == DeploymentStatus::Running && matches!(row.state, InstanceState::WaitingForWindow(_)) {
        let namespace = namespace_flag(&job.key.namespace);
        let id = deployment.id.short();
        let detail = match row.node.site() {
            Some(site) => format!("to update now: pannier deployment skip-windows{namespace} -site {} {id}", quoted(site)),
            None => format!("to update all nodes now: pannier deployment skip-windows{namespace} {id}"),
        };
        return FleetNode { detail, ..usual };
    }
    usual
}

/// The worst health among the instances of one node, and their problems.
fn present_health(state: &State, job: &Job, instances: &[&FleetInstance]) -> (SiteHealth, String) {
    let mut worst = SiteHealth::Healthy;
    let mut problems = Vec::new();
    for instance in instances {
        if health::is_offline(&instance.node) {
            return (SiteHealth::Unknown, String::new());
        }
        let (health, problem) = health::of_instance(state, job, &instance.allocation, Timestamp::now());
        worst = worst.min(health);
        problems.extend(problem.map(|problem| problem.message));
    }
    (worst, problems.join("; "))
}

/// A node with several instances shows the state that needs most attention.
fn urgency(state: &InstanceState) -> u8 {
    match state {
        InstanceState::Updated => 0,
        InstanceState::Starting => 2,
        InstanceState::Failed(_) => 3,
        _ => 1,
    }
}

/// The state and its detail for an instance whose turn does not come, because the release is paused or has failed.
fn halted(job: &Job, state: &InstanceState, deployment: &Deployment) -> Option<(&'static str, String)> {
    use InstanceState::{Downloading, Next, WaitingForSite, WaitingForStage, WaitingForWindow};
    if !matches!(state, Next | Downloading | WaitingForSite | WaitingForStage | WaitingForWindow(_)) {
        return None;
    }
    let key = &deployment.job.key;
    match deployment.status {
        DeploymentStatus::Paused => Some((
            "paused",
            format!("to go on everywhere: pannier deployment resume{} {}", namespace_flag(&key.namespace), deployment.id.short()),
        )),
        DeploymentStatus::Failed => Some(("skipped", format!("the deployment has failed: {}", status_command(job)))),
        _ => None,
    }
}

fn node(row: &FleetInstance, stage: &str, job_version: u64) -> FleetNode {
    let (detail, until) = match &row.state {
        InstanceState::Failed(cause) => (cause.to_string(), None),
        InstanceState::Skipped(reason) => (reason.to_string(), None),
        InstanceState::Held(hold) => (hold.reason.to_string(), Some(hold.until)),
        InstanceState::WaitingForWindow(at) => (String::new(), Some(*at)),
        _ => (String::new(), None),
    };
    FleetNode {
        node_id: row.node.id.to_string(),
        node_name: row.node.name.to_string(),
        site: row.node.site_or_name().to_owned(),
        stage: stage.to_owned(),
        job_version,
        state: row.state.name().to_owned(),
        detail,
        until: until.map(Timestamp::rfc3339),
        ..FleetNode::default()
    }
}
