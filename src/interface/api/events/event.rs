//! One event of the stream. It holds the changed row and never a state, and is only rendered for a follower that gets it.

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::{Value, json};

use super::footprint;
use crate::objects::{self, ObjectEvent};
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::allocation::Common;
use pannier_model::scaling::ScalingEvent;
use pannier_model::source::Source;
use pannier_model::volume::Volume;
use pannier_model::{Allocation, Deployment, DeploymentId, Evaluation, Job, JobKey, Node, Text};
use pannier_state::State;
use pannier_state::changes::{AllocationChange, Change};
use pannier_wire::types;
use pannier_wire::types::service::ServiceRegistration;

/// An object after its change, or before its removal. `kind` is the event's `Type`.
pub enum Event {
    Job { kind: &'static str, row: Arc<Job> },
    Node { kind: &'static str, row: Arc<Node> },
    Allocation { kind: &'static str, row: Arc<Allocation>, job: Option<Arc<Job>> },
    Evaluation { row: Arc<Evaluation> },
    Deployment { kind: &'static str, row: Arc<Deployment> },
    Service { kind: &'static str, row: Box<ServiceRegistration>, job: JobKey },
    Scaling { job: JobKey, group: Text, row: Box<ScalingEvent> },
    Volume { row: Arc<Volume> },
    Source { kind: &'static str, row: Arc<Source> },
    Object { event: Box<ObjectEvent>, bytes: usize },
}

impl Event {
    /// `None` if the change has no event.
    pub fn of(state: &State, change: &Change) -> Option<Self> {
        Some(match change {
            // Nomad has no events for these.
            Change::Variable { .. } | Change::SchedulerConfig => return None,
            Change::Job { before, after, registered, .. } => {
                let kind = match (after, registered) {
                    (Some(job), true) if job.stop => "JobDeregistered",
                    (None, _) => "JobDeregistered",
                    (Some(job), false) if job.stop && before.as_ref().is_some_and(|before| !before.stop) => "JobDeregistered",
                    (Some(_), true) => "JobRegistered",
                    // What the job knows of a followed tag has changed, as by a new digest in the mode `notify`.
                    (Some(job), false) if before.as_ref().is_some_and(|before| before.image_tags != job.image_tags) => "ImageTagUpdated",
                    // The status follows from another change.
                    (Some(_), false) => "EvaluationUpdated",
                };
                Self::Job { kind, row: newest(before, after)? }
            }
            Change::Node { before, after } => {
                let kind = match (before, after) {
                    (_, None) => "NodeDeregistration",
                    (Some(before), Some(after)) if before.drain != after.drain => "NodeDrain",
                    (Some(before), Some(after)) if before.eligibility != after.eligibility => "NodeEligibility",
                    (Some(before), Some(after)) if before.status != after.status => "NodeStreamEvent",
                    _ => "NodeRegistration",
                };
                Self::Node { kind, row: newest(before, after)? }
            }
            Change::Allocation { before, after, source } => {
                let kind = match (before, source) {
                    (None, _) => "AllocationCreated",
                    (_, AllocationChange::Plan) => "PlanResult",
                    (_, AllocationChange::DesiredTransition) => "AllocationUpdateDesiredStatus",
                    (_, AllocationChange::Client | AllocationChange::Collected) => "AllocationUpdated",
                };
                let row = newest(before, after)?;
                Self::Allocation { kind, job: state.specification(&row.job).cloned(), row }
            }
            Change::Evaluation { before, after } => Self::Evaluation { row: newest(before, after)? },
            Change::Deployment { before, after } => {
                let kind = match (before, after) {
                    (Some(before), Some(after)) if is_newly_promoted(before, after) => "DeploymentPromotion",
                    (Some(before), Some(after)) if before.status == after.status => "DeploymentAllocHealth",
                    _ => "DeploymentStatusUpdate",
                };
                Self::Deployment { kind, row: newest(before, after)? }
            }
            Change::Object { before, after, .. } => {
                if let Some(change) = change.of_object::<Volume>() {
                    // Only the first change of a deleted volume has an event.
                    let was_deleted = change.before.is_some_and(|before| before.is_deleted());
                    return change.after.filter(|row| !(was_deleted && row.is_deleted())).map(|row| Self::Volume { row: Arc::clone(row) });
                }
                if let Some(change) = change.of_object::<Source>() {
                    let kind = if change.after.is_some() { "SourceUpserted" } else { "SourceDeleted" };
                    return Some(Self::Source { kind, row: Arc::clone(change.after.or(change.before)?) });
                }
                let event = objects::KINDS.iter().find_map(|kind| (kind.event)(change)).or_else(|| crate::acl::events::of(change));
                let event = event.or_else(|| crate::network::event(change))?;
                Self::Object { event: Box::new(event), bytes: footprint::of(after.as_ref().or(before.as_ref())?) }
            }
        })
    }

    /// Whether `principal` may read the object in the payload. This needs no state, so it also works for removed objects.
    pub fn is_visible_to(&self, principal: &Principal) -> bool {
        let (capability, resource) = match self {
            Self::Job { row, .. } => (Capability::ReadJob, Resource::Job(&row.key)),
            Self::Node { row, .. } => (Capability::NodeRead, Resource::Node(row.id)),
            Self::Allocation { row, .. } => (Capability::ReadJob, Resource::Allocation { id: row.id, job: Some(&row.job.key) }),
            Self::Evaluation { row } => (Capability::ReadJob, Resource::Job(&row.job)),
            Self::Deployment { row, .. } => (Capability::ReadJob, Resource::Job(&row.job.key)),
            Self::Service { job, .. } | Self::Scaling { job, .. } => (Capability::ReadJob, Resource::Job(job)),
            Self::Volume { row } => (Capability::HostVolumeRead, Resource::Namespace(&row.namespace)),
            Self::Source { row, .. } => (Capability::SourceRead, Resource::Namespace(&row.namespace)),
            Self::Object { event, .. } => (event.capability, (event.resource)(&event.name)),
        };
        authorize(principal, capability, resource)
    }

    /// The event without the passwords in its job or volume. `None` if it has none that are hidden from `principal`.
    pub fn redacted_for(&self, principal: &Principal) -> Option<Self> {
        match self {
            Self::Job { kind, row } => match crate::jobs::credentials::visible(principal, row) {
                Cow::Owned(job) => Some(Self::Job { kind, row: Arc::new(job) }),
                Cow::Borrowed(_) => None,
            },
            Self::Volume { row } => match crate::jobs::credentials::visible_volume(principal, row) {
                Cow::Owned(volume) => Some(Self::Volume { row: Arc::new(volume) }),
                Cow::Borrowed(_) => None,
            },
            _ => None,
        }
    }

    pub fn topic(&self) -> &'static str {
        match self {
            Self::Job { .. } => "Job",
            Self::Node { .. } => "Node",
            Self::Allocation { .. } => "Allocation",
            Self::Evaluation { .. } => "Evaluation",
            Self::Deployment { .. } => "Deployment",
            Self::Service { .. } => "Service",
            Self::Scaling { .. } => "Scaling",
            Self::Volume { .. } => "HostVolume",
            Self::Source { .. } => "Source",
            Self::Object { event, .. } => event.topic,
        }
    }

    /// `None` for nodes and stored objects.
    pub fn namespace(&self) -> Option<&str> {
        let job = match self {
            Self::Job { row, .. } => &row.key,
            Self::Allocation { row, .. } => &row.job.key,
            Self::Evaluation { row } => &row.job,
            Self::Deployment { row, .. } => &row.job.key,
            Self::Service { job, .. } | Self::Scaling { job, .. } => job,
            Self::Volume { row } => return Some(&row.namespace),
            Self::Source { row, .. } => return Some(&row.namespace),
            Self::Node { .. } | Self::Object { .. } => return None,
        };
        Some(&job.namespace)
    }

    /// The object's key, and more keys that subscriptions can use, such as the job of an allocation.
    pub fn keys(&self) -> (String, Vec<String>) {
        let with_deployment = |job: &JobKey, deployment: Option<DeploymentId>| -> Vec<String> {
            [job.id.to_string()].into_iter().chain(deployment.map(|id| id.to_string())).collect()
        };
        match self {
            Self::Job { row, .. } => (row.key.id.to_string(), Vec::new()),
            Self::Node { row, .. } => (row.id.to_string(), vec![row.name.to_string()]),
            Self::Allocation { row, .. } => (row.id.to_string(), with_deployment(&row.job.key, row.deployment)),
            Self::Evaluation { row } => (row.id.to_string(), with_deployment(&row.job, row.deployment_id)),
            Self::Deployment { row, .. } => (row.id.to_string(), vec![row.job.key.id.to_string()]),
            Self::Service { row, .. } => (row.id.clone(), vec![row.job_id.clone(), row.service_name.clone()]),
            Self::Scaling { job, .. } => (job.id.to_string(), Vec::new()),
            Self::Volume { row } => (row.id.to_string(), vec![row.name.to_string(), row.plugin.to_string()]),
            Self::Source { row, .. } => (row.name.to_string(), Vec::new()),
            Self::Object { event, .. } => (event.name.to_string(), Vec::new()),
        }
    }

    /// The event as JSON.
    pub fn encode(&self, index: u64) -> String {
        let (kind, payload): (&str, Value) = match self {
            Self::Job { kind, row } => (kind, json!({ "Job": crate::jobs::json::to_value(row) })),
            Self::Node { kind, row } => (kind, json!({ "Node": types::node::Node::from(&**row) })),
            Self::Allocation { kind, row, job } => {
                (kind, json!({ "Allocation": crate::allocations::convert::full(row, job.as_deref(), false, None) }))
            }
            Self::Evaluation { row } => ("EvaluationUpdated", json!({ "Evaluation": types::evaluation::Evaluation::from(&**row) })),
            Self::Deployment { kind, row } => (kind, json!({ "Deployment": types::deployment::Deployment::from(&**row) })),
            Self::Service { kind, row, .. } => (kind, json!({ "Service": row })),
            Self::Scaling { job, group, row } => {
                let event = crate::jobs::scale::event_to_api(row);
                ("ScalingEvent", json!({ "JobID": &*job.id, "TaskGroup": &**group, "ScalingEvent": event }))
            }
            Self::Volume { row } => {
                let kind = if row.is_deleted() { "HostVolumeDeleted" } else { "HostVolumeRegistered" };
                (kind, json!({ "Volume": types::volume::HostVolume::from(&**row) }))
            }
            Self::Source { kind, row } => (kind, json!({ "Source": types::source::Source::from(&**row) })),
            Self::Object { event, .. } => (&event.kind, (event.payload)()),
        };
        let (key, filter_keys) = self.keys();
        let namespace = self.namespace().unwrap_or_default().to_owned();
        let event =
            types::event::Event { topic: self.topic().to_owned(), r#type: kind.to_owned(), key, namespace, filter_keys, index, payload };
        // The types' only maps have text keys, so encoding cannot fail; an empty event would still be valid JSON.
        serde_json::to_string(&event).unwrap_or_else(|_| "{}".to_owned())
    }

    /// The specification that the event keeps in memory. Many events share one.
    pub fn specification(&self) -> Option<&Arc<Job>> {
        match self {
            Self::Job { row, .. } => Some(row),
            Self::Allocation { job, .. } => job.as_ref(),
            _ => None,
        }
    }

    /// The memory that the event keeps, without its [`Self::specification`].
    pub fn bytes(&self) -> usize {
        let row = match self {
            Self::Job { .. } => 0,
            Self::Node { row, .. } => footprint::of(&**row),
            Self::Allocation { row, .. } => footprint::of(&**row) + size_of::<Common>(),
            Self::Evaluation { row } => footprint::of(&**row),
            Self::Deployment { row, .. } => footprint::of(&**row),
            Self::Service { row, .. } => footprint::of(&**row),
            Self::Scaling { row, .. } => footprint::of(&**row),
            Self::Volume { row } => footprint::of(&**row),
            Self::Source { row, .. } => footprint::of(&**row),
            Self::Object { bytes, .. } => size_of::<ObjectEvent>() + bytes,
        };
        size_of::<Self>() + row
    }
}

fn newest<T>(before: &Option<Arc<T>>, after: &Option<Arc<T>>) -> Option<Arc<T>> {
    after.as_ref().or(before.as_ref()).cloned()
}

fn is_newly_promoted(before: &Deployment, after: &Deployment) -> bool {
    before.groups.iter().any(|(name, group)| !group.promoted && after.groups.get(name).is_some_and(|after| after.promoted))
}
