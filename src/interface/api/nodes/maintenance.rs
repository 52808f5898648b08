//! Tells whether the cluster can do without a node, and starts and cancels its maintenance.

use std::collections::BTreeMap;

use super::{NOT_FOUND, changed, drain_of};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::maintenance::{self as model, Departure, Maintenance, MaintenancePermissions};
use pannier_model::namespace::{self, Namespace};
use pannier_model::{NodeId, Text, TokenId};
use pannier_state::requests::DrainNode;
use pannier_state::requests::maintenance::{
    CheckMaintenance, DrainWithVolumes, Finding, MaintenanceReport, MaintenanceStart, StartMaintenance,
};
use pannier_wire::types::maintenance::{
    MaintenanceCancellation, MaintenancePhase, MaintenanceProgress, NodeMaintenance, VolumeDeparture, VolumeToMove,
};
use pannier_wire::types::node::NodeDrainRequest;

pub async fn check(call: Call) -> HandlerResult {
    let node = existing_node(&call)?;
    let report = call.api.server.submit(CheckMaintenance { node }).await?;
    call.plain(&convert(&call, report))
}

pub async fn start(call: Call) -> HandlerResult {
    let request = StartMaintenance { node: existing_node(&call)?, permissions: permissions(&call) };
    let outcome = call.api.server.submit(request).await?;
    match outcome {
        MaintenanceStart::Accepted(report) => call.written(call.api.server.store().load().index(), &convert(&call, report)),
        MaintenanceStart::Refused(report) => {
            let visible = convert(&call, report);
            for volume in &visible.volumes {
                call.require(Capability::HostVolumeWrite, Resource::Namespace(&volume.namespace))?;
            }
            Err(ApiError::bad_request(format!("the cluster cannot do without this node:\n{}", visible.obstacles.join("\n"))))
        }
    }
}

pub async fn drain_with_volumes(call: Call) -> HandlerResult {
    let node = existing_node(&call)?;
    let body: NodeDrainRequest = call.json_or_default()?;
    let meta = body.meta.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
    let drain = drain_of(&body.drain_spec.unwrap_or_default(), meta);
    let change = call.api.server.submit(DrainWithVolumes { node, drain, permissions: permissions(&call) }).await?;
    changed(&call, &change)
}

pub async fn cancel(call: Call) -> HandlerResult {
    let id = existing_node(&call)?;
    let state = call.api.server.store().load();
    if state.active_maintenance(id).is_none() && !state.has_maintenance_drain(id) {
        return call.written(state.index(), &MaintenanceCancellation { cancelled: false });
    }
    let request = DrainNode { id, drain: None, mark_eligible: true, cancel_meta: BTreeMap::new(), accessor: accessor(&call) };
    let change = call.api.server.submit(request).await?;
    call.written(change.index, &MaintenanceCancellation { cancelled: true })
}

fn existing_node(call: &Call) -> Result<NodeId, ApiError> {
    let node = call.id(NOT_FOUND)?;
    call.api.server.store().load().node(node).ok_or_else(|| ApiError::not_found(NOT_FOUND))?;
    Ok(node)
}

fn accessor(call: &Call) -> Option<TokenId> {
    call.token.and_then(|digest| call.api.server.store().load().token(&digest)).map(|token| token.id)
}

fn permissions(call: &Call) -> MaintenancePermissions {
    let state = call.api.server.store().load();
    let all = state.objects::<Namespace>().map(|created| created.name.clone()).chain([Text::from(namespace::DEFAULT)]);
    MaintenancePermissions {
        accessor: accessor(call),
        namespaces: all.filter(|name| authorize(&call.principal, Capability::HostVolumeWrite, Resource::Namespace(name))).collect(),
        may_hand_over: authorize(&call.principal, Capability::ClusterManage, Resource::Cluster),
    }
}

fn convert(call: &Call, mut report: MaintenanceReport) -> NodeMaintenance {
    let may_list = |resource: Resource<'_>| authorize(&call.principal, Capability::ListJobs, resource);
    if report.volumes.extract_if(.., |volume| !may_list(Resource::AnyIn(&volume.namespace))).count() > 0 {
        report.obstacles.push(Finding { job: None, text: "it has volumes in a namespace that this token may not read".to_owned() });
    }
    let text = |finding: &Finding| match &finding.job {
        Some(job) if !may_list(Resource::Job(job)) => "a job that this token may not list is affected".to_owned(),
        _ => finding.text.clone(),
    };
    NodeMaintenance {
        ready: report.is_ready() && report.maintenance.as_ref().is_none_or(|maintenance| !maintenance.is_active()),
        obstacles: report.obstacles.iter().map(text).collect(),
        warnings: report.warnings.iter().map(text).collect(),
        shortages: Some(report.shortages.iter().map(text).collect()),
        pending: report.pending.iter().map(text).collect(),
        volumes: report.volumes.iter().map(|row| VolumeToMove { id: row.id.to_string(), namespace: row.namespace.to_string() }).collect(),
        leader: report.is_leader,
        progress: report.maintenance.as_ref().map(|maintenance| progress(call, maintenance, report.is_move_blocked)),
    }
}

fn progress(call: &Call, maintenance: &Maintenance, move_blocked: bool) -> MaintenanceProgress {
    let may_read = |namespace: &str| authorize(&call.principal, Capability::HostVolumeRead, Resource::Namespace(namespace));
    let phase = match maintenance.phase {
        model::MaintenancePhase::MovingVolumes => MaintenancePhase::MovingVolumes,
        model::MaintenancePhase::Draining => MaintenancePhase::Draining,
        model::MaintenancePhase::HandingOver { .. } => MaintenancePhase::HandingOver,
        model::MaintenancePhase::Ready => MaintenancePhase::Ready,
        model::MaintenancePhase::Failed(_) => MaintenancePhase::Failed,
    };
    let error = match &maintenance.phase {
        model::MaintenancePhase::Failed(failure) if may_read(&failure.namespace) => failure.to_string(),
        model::MaintenancePhase::Failed(_) => "a volume that this token may not read stays on the node".to_owned(),
        _ => String::new(),
    };
    let describe = |departure: &Departure| VolumeDeparture {
        id: departure.volume.to_string(),
        namespace: departure.namespace.to_string(),
        move_number: departure.move_number,
    };
    let departures = maintenance.departures.iter().filter(|departure| may_read(&departure.namespace)).map(describe).collect();
    MaintenanceProgress { phase, departures, move_blocked, error }
}
