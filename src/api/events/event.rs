//! Converts changes of the state to events of the stream.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::convert::service::{registration, registrations_of};
use crate::objects::{self, ObjectEvent};
use crate::types::service::ServiceRegistration;
use crate::{convert, job_json, types};
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::{AllocClientStatus, Allocation, JobKey};
use pannier_state::changes::{AllocationChange, Change, Changes};
use pannier_state::{FoundInstance, State};

/// One event, encoded once for all followers.
#[derive(Debug)]
pub struct Event {
    pub topic: &'static str,
    pub key: String,
    /// The job that the object belongs to. `None` for nodes and stored objects.
    pub job: Option<JobKey>,
    /// What a follower needs to get the event: for the job, or else for the cluster.
    capability: Capability,
    /// More keys that subscriptions can use, such as the job of an allocation or the deployment of an evaluation.
    pub filter_keys: Vec<String>,
    pub encoded: String,
}

impl Event {
    /// Whether `principal` may read the object in the payload.
    pub fn is_visible_to(&self, principal: &Principal) -> bool {
        authorize(principal, self.capability, self.job.as_ref().map_or(Resource::Cluster, Resource::Job))
    }
}

/// The events of one log entry, in the order of its changes.
pub fn of_changes(state: &State, changes: &Changes) -> Vec<Event> {
    let of_one = |change| of_change(state, changes.index, change).into_iter().chain(of_services(state, changes.index, change));
    changes.changes.iter().flat_map(of_one).collect()
}

/// Instances of services that a change added or removed.
fn of_services(state: &State, index: u64, change: &Change) -> Vec<Event> {
    let (gone, come) = match change {
        Change::Allocation { before, after, .. } => {
            let serving = |row: &Option<Arc<Allocation>>| row.iter().flat_map(|row| registrations_of(state, row)).collect::<Vec<_>>();
            let (mut gone, mut come) = (serving(before), serving(after));
            let is_same =
                |a: &ServiceRegistration, b: &ServiceRegistration| *a == ServiceRegistration { modify_index: a.modify_index, ..b.clone() };
            come.retain(|new| !gone.iter().any(|old| is_same(old, new)));
            let is_left = |old: &ServiceRegistration| {
                after.as_ref().is_some_and(|row| registrations_of(state, row).iter().any(|new| new.id == old.id))
            };
            gone.retain(|old| !is_left(old));
            (gone, come)
        }
        Change::Node { before: Some(before), after: Some(after) } if before.status != after.status => {
            let rows = || state.allocations_on_node(after.id).filter(|row| row.client_status == AllocClientStatus::Running);
            let come: Vec<_> = rows().flat_map(|row| registrations_of(state, row)).collect();
            let all = rows().filter(|row| !row.is_server_terminal());
            let all = all.flat_map(|row| row.endpoints.services.iter().map(|instance| FoundInstance { allocation: row, instance }));
            if come.is_empty() { (all.map(|found| registration(state, found)).collect(), come) } else { (Vec::new(), come) }
        }
        _ => return Vec::new(),
    };
    let event = |kind: &'static str, service: ServiceRegistration| {
        let parts = Parts {
            topic: "Service",
            kind,
            key: service.id.clone(),
            job: Some(JobKey::new(service.namespace.as_str(), service.job_id.as_str())),
            filter_keys: vec![service.job_id.clone(), service.service_name.clone()],
            payload: json!({ "Service": service }),
        };
        finish(index, parts)
    };
    let gone = gone.into_iter().map(|service| event("ServiceDeregistration", service));
    gone.chain(come.into_iter().map(|service| event("ServiceRegistration", service))).collect()
}

struct Parts<'a> {
    topic: &'static str,
    kind: &'a str,
    key: String,
    job: Option<JobKey>,
    filter_keys: Vec<String>,
    payload: Value,
}

fn of_change(state: &State, index: u64, change: &Change) -> Option<Event> {
    let parts = match change {
        // Nomad has no events for these.
        Change::Variable { .. } => return None,
        Change::Job { before, after, registered, .. } => {
            let job = after.as_ref().or(before.as_ref())?;
            Parts {
                topic: "Job",
                kind: match (after, registered) {
                    (Some(job), true) if job.stop => "JobDeregistered",
                    (None, _) => "JobDeregistered",
                    (Some(job), false) if job.stop && before.as_ref().is_some_and(|before| !before.stop) => "JobDeregistered",
                    (Some(_), true) => "JobRegistered",
                    // The status follows from another change.
                    (Some(_), false) => "EvaluationUpdated",
                },
                key: job.key.id.to_string(),
                job: Some(job.key.clone()),
                filter_keys: Vec::new(),
                payload: json!({ "Job": job_json::to_value(job) }),
            }
        }
        Change::Node { before, after } => {
            let node = after.as_ref().or(before.as_ref())?;
            let kind = match (before, after) {
                (_, None) => "NodeDeregistration",
                (Some(before), Some(after)) if before.drain != after.drain => "NodeDrain",
                (Some(before), Some(after)) if before.eligibility != after.eligibility => "NodeEligibility",
                (Some(before), Some(after)) if before.status != after.status => "NodeStreamEvent",
                _ => "NodeRegistration",
            };
            Parts {
                topic: "Node",
                kind,
                key: node.id.to_string(),
                job: None,
                filter_keys: vec![node.name.to_string()],
                payload: json!({ "Node": types::node::Node::from(&**node) }),
            }
        }
        Change::Allocation { before, after, source } => {
            let row = after.as_ref().or(before.as_ref())?;
            let kind = match (before, source) {
                (None, _) => "AllocationCreated",
                (_, AllocationChange::Plan) => "PlanResult",
                (_, AllocationChange::DesiredTransition) => "AllocationUpdateDesiredStatus",
                (_, AllocationChange::Client | AllocationChange::Collected) => "AllocationUpdated",
            };
            let deployment = row.deployment.map(|id| id.to_string());
            Parts {
                topic: "Allocation",
                kind,
                key: row.id.to_string(),
                job: Some(row.job.key.clone()),
                filter_keys: [row.job.key.id.to_string()].into_iter().chain(deployment).collect(),
                payload: json!({ "Allocation": convert::allocation::full_in(state, row, false) }),
            }
        }
        Change::Evaluation { before, after } => {
            let row = after.as_ref().or(before.as_ref())?;
            let deployment = row.deployment_id.map(|id| id.to_string());
            Parts {
                topic: "Evaluation",
                kind: "EvaluationUpdated",
                key: row.id.to_string(),
                job: Some(row.job.clone()),
                filter_keys: [row.job.id.to_string()].into_iter().chain(deployment).collect(),
                payload: json!({ "Evaluation": types::evaluation::Evaluation::from(&**row) }),
            }
        }
        Change::Deployment { before, after } => {
            let row = after.as_ref().or(before.as_ref())?;
            let kind = match (before, after) {
                (Some(before), Some(after)) if before.groups.iter().any(|(name, group)| newly_promoted(group, after.groups.get(name))) => {
                    "DeploymentPromotion"
                }
                (Some(before), Some(after)) if before.status == after.status => "DeploymentAllocHealth",
                _ => "DeploymentStatusUpdate",
            };
            Parts {
                topic: "Deployment",
                kind,
                key: row.id.to_string(),
                job: Some(row.job.key.clone()),
                filter_keys: vec![row.job.key.id.to_string()],
                payload: json!({ "Deployment": types::deployment::Deployment::from(&**row) }),
            }
        }
        Change::Object { .. } => {
            let ObjectEvent { topic, capability, kind, name, payload } = objects::KINDS.iter().find_map(|kind| (kind.event)(change))?;
            let parts = Parts { topic, kind: &kind, key: name.to_string(), job: None, filter_keys: Vec::new(), payload };
            return Some(Event { capability, ..finish(index, parts) });
        }
        Change::SchedulerConfig => return None,
    };
    Some(finish(index, parts))
}

fn newly_promoted(before: &pannier_model::DeploymentGroup, after: Option<&pannier_model::DeploymentGroup>) -> bool {
    !before.promoted && after.is_some_and(|after| after.promoted)
}

fn finish(index: u64, parts: Parts<'_>) -> Event {
    let namespace = parts.job.as_ref().map(|job| job.namespace.to_string()).unwrap_or_default();
    let event = types::event::Event {
        topic: parts.topic.to_owned(),
        r#type: parts.kind.to_owned(),
        key: parts.key.clone(),
        namespace,
        filter_keys: parts.filter_keys.clone(),
        index,
        payload: parts.payload,
    };
    // The types' only maps have text keys, so encoding cannot fail; an empty event would still be valid JSON.
    let encoded = serde_json::to_string(&event).unwrap_or_else(|_| "{}".to_owned());
    let capability = if parts.job.is_some() { Capability::ReadJob } else { Capability::NodeRead };
    Event { topic: parts.topic, key: parts.key, job: parts.job, capability, filter_keys: parts.filter_keys, encoded }
}
