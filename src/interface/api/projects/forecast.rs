//! Finds the services for which a release would find no place.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::call::Call;
use pannier_model::plan::PlacementMetrics;
use pannier_model::{Job, JobType, TaskGroup, Text};
use pannier_releases::{Deployed, Plan};
use pannier_state::State;

#[derive(Default)]
pub(super) struct Forecast {
    /// About all services that have no place now.
    pub warnings: Vec<String>,
    /// Those of `warnings` that would fail the release.
    pub failures: Vec<String>,
}

impl Forecast {
    pub fn add_job(&mut self, call: &Call, state: &State, deployed: &Deployed, plan: &Plan, job: &Job) {
        // A release does not wait for the runs of a schedule, nor for each node of a global service.
        let is_awaited = job.job_type == JobType::Service && !awaits_node(state, job);
        for (service, metrics) in unplaced(call, state, deployed, job) {
            let lacks_room = metrics.nodes_exhausted > 0 || metrics.quota.is_some();
            let may_get_room = lacks_room && deployed.services().any(|other| other.name != service && gives_up_room(other, plan));
            let message = describe(&service, &metrics);
            if is_awaited && plan.changes.contains_key(&service) && !may_get_room && !state.awaits_runs(job, &service) {
                self.failures.push(message.clone());
            }
            self.warnings.push(message);
        }
    }
}

fn unplaced(call: &Call, state: &State, deployed: &Deployed, job: &Job) -> BTreeMap<Text, Arc<PlacementMetrics>> {
    let mut job = job.clone();
    job.predict_counts(state.job(&job.key).map(Arc::as_ref));
    let failed = call.api.server.plan_job_in(state, &job).failed;
    if !failed.is_empty() || !job.has_steps() || deployed.running_job(&job.key.id).is_some() {
        return failed;
    }
    // The scheduler tries only the services that start first. In the end, all but the steps run together.
    job.groups.retain(|group| !group.run_once);
    for group in job.groups.iter_mut() {
        group.depends_on.clear();
    }
    call.api.server.plan_job_in(state, &job).failed
}

/// A release waits for a node of its project that is away, and for the data of a volume.
fn awaits_node(state: &State, job: &Job) -> bool {
    let requests = job.groups.iter().flat_map(|group| group.volumes.values());
    let mut volumes = requests.flat_map(|request| state.volumes_for(&job.key.namespace, request));
    let is_away = |id| state.node(id).is_some_and(|node| node.is_unreachable());
    volumes.any(|volume| volume.is_held || is_away(volume.node)) || state.allocations_of_job(&job.key).any(|row| is_away(row.node_id))
}

/// Whether the release may free ports or resources that a running service has. The scheduler need not see that in its first decision.
fn gives_up_room(running: &TaskGroup, plan: &Plan) -> bool {
    let Some(new) = plan.jobs.iter().find_map(|job| job.group(&running.name)) else { return true };
    let keeps_resources = new.tasks.iter().map(|task| &task.resources).eq(running.tasks.iter().map(|task| &task.resources));
    new.count < running.count || new.networks != running.networks || !keeps_resources
}

fn describe(service: &str, metrics: &PlacementMetrics) -> String {
    let exhausted = metrics.dimension_exhausted.keys().map(|dimension| format!("; exhausted: {dimension}"));
    let filtered = metrics.constraint_filtered.keys().map(|constraint| format!("; not met: {constraint}"));
    let quota = metrics.quota.iter().map(|_| "; the quota is used up".to_owned());
    let advice = (!metrics.changes.is_empty()).then(|| format!("; what would help: {}", metrics.changes.join(", or ")));
    format!("no node can run the service {service:?} now{}", exhausted.chain(filtered).chain(quota).chain(advice).collect::<String>())
}
