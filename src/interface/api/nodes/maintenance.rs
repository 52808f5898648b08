//! Tells whether the cluster can do without a node.

use super::NOT_FOUND;
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_auth::{Capability, Resource, authorize};
use pannier_state::maintenance_requests::{CheckMaintenance, Finding};
use pannier_wire::types::maintenance::{NodeMaintenance, VolumeToMove};

pub async fn check(call: Call) -> HandlerResult {
    let node = call.id(NOT_FOUND)?;
    call.api.server.store().load().node(node).ok_or_else(|| ApiError::not_found(NOT_FOUND))?;
    let mut report = call.api.server.submit(CheckMaintenance { node }).await?;
    let may_list = |resource: Resource<'_>| authorize(&call.principal, Capability::ListJobs, resource);
    if report.volumes.extract_if(.., |volume| !may_list(Resource::AnyIn(&volume.namespace))).count() > 0 {
        report.obstacles.push(Finding { job: None, text: "it has volumes in a namespace that this token may not read".to_owned() });
    }
    let text = |finding: &Finding| match &finding.job {
        Some(job) if !may_list(Resource::Job(job)) => "a job that this token may not list is affected".to_owned(),
        _ => finding.text.clone(),
    };
    call.plain(&NodeMaintenance {
        ready: report.obstacles.is_empty() && report.pending.is_empty() && report.volumes.is_empty(),
        obstacles: report.obstacles.iter().map(text).collect(),
        warnings: report.warnings.iter().map(text).collect(),
        pending: report.pending.iter().map(text).collect(),
        volumes: report.volumes.iter().map(|row| VolumeToMove { id: row.id.to_string(), namespace: row.namespace.to_string() }).collect(),
        leader: report.is_leader,
    })
}
