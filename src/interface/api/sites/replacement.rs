//! Replaces, adds or retires the boxes of a site. A box gets the site's secrets and data, so this needs the permission for a join token,
//! and that for the volumes.

use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_auth::{Capability, Resource};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{NodeId, Volume};
use pannier_state::State;
use pannier_state::requests::sites::{self as model, Boxes, ChangeSite, Consent, DataSource, SiteAction, SiteChanged};
use pannier_wire::types::site_replacement::{
    ReplacedVolume, ReplacementBox, ReplacementPlan, ReplacementRequest, ReplacementSource, ReplacementStatus, SiteNodeRequest,
    StayingVolume,
};

pub async fn read(call: Call) -> HandlerResult {
    let progress = look(&call, SiteAction::Progress).await?;
    call.plain(&status(&call, &progress))
}

pub async fn start(call: Call) -> HandlerResult {
    let request: ReplacementRequest = call.json_or_default()?;
    let boxes = Boxes { old: node_id("OldNodeID", &request.old_node_id)?, new: node_id("NewNodeID", &request.new_node_id)? };
    let checked = look(&call, SiteAction::Check(boxes)).await?;
    if request.dry_run {
        return call.plain(&status(&call, &checked));
    }
    // The permissions were checked for the volumes of this box.
    let boxes = Boxes { old: checked.plan.map(|plan| plan.old), ..boxes };
    let consent = Consent { backups: request.accept_backups, empty: request.accept_empty, deletion: request.accept_deletion };
    change(&call, SiteAction::Replace(boxes, consent)).await
}

pub async fn cancel(call: Call) -> HandlerResult {
    look(&call, SiteAction::Progress).await?;
    change(&call, SiteAction::Cancel).await
}

pub async fn close(call: Call) -> HandlerResult {
    let state = call.api.server.store().load();
    for volume in state.data_of_site(call.parameter()) {
        call.require(Capability::HostVolumeWrite, Resource::Namespace(&volume.namespace))?;
    }
    change(&call, SiteAction::Close).await
}

pub async fn add(call: Call) -> HandlerResult {
    let request: SiteNodeRequest = call.json_or_default()?;
    let node = call.parameters.get(1).and_then(|id| id.parse::<NodeId>().ok()).ok_or_else(|| ApiError::not_found("node not found"))?;
    if request.with_data {
        let state = call.api.server.store().load();
        for volume in state.volumes_of_node(node).filter(|volume| volume.site.is_some()) {
            call.require(Capability::HostVolumeWrite, Resource::Namespace(&volume.namespace))?;
        }
    }
    change(&call, SiteAction::Add { node, with_data: request.with_data }).await
}

/// Submits an action that changes nothing, and checks the permission for the volumes of its plan.
async fn look(call: &Call, action: SiteAction) -> Result<SiteChanged, ApiError> {
    let found = call.api.server.submit(ChangeSite { site: call.parameter().into(), action }).await?;
    for (volume, _) in found.plan.iter().flat_map(|plan| &plan.volumes) {
        call.require(Capability::HostVolumeWrite, Resource::Namespace(&volume.namespace))?;
    }
    Ok(found)
}

async fn change(call: &Call, action: SiteAction) -> HandlerResult {
    let changed = call.api.server.submit(ChangeSite { site: call.parameter().into(), action }).await?;
    call.written(changed.index, &status(call, &changed))
}

fn node_id(field: &str, text: &str) -> Result<Option<NodeId>, ApiError> {
    let id = Some(text).filter(|text| !text.is_empty()).map(str::parse::<NodeId>).transpose();
    id.map_err(|_| ApiError::bad_request(format!("{field} must be the whole id of a node, not {text:?}")))
}

fn status(call: &Call, changed: &SiteChanged) -> ReplacementStatus {
    let state = call.api.server.store().load();
    let site = state.site(call.parameter());
    let problem = site.and_then(|site| site.replacement.as_ref()?.problem.as_ref());
    ReplacementStatus {
        site: call.parameter().to_owned(),
        plan: changed.plan.as_ref().map(|plan| convert(call, &state, plan)),
        problem: problem.map(ToString::to_string).unwrap_or_default(),
        retired_node_ids: site.into_iter().flat_map(|site| site.retired.keys()).map(ToString::to_string).collect(),
    }
}

fn convert(call: &Call, state: &State, plan: &model::ReplacementPlan) -> ReplacementPlan {
    let describe = |id: NodeId| ReplacementBox {
        id: id.to_string(),
        name: state.node(id).map_or_else(|| id.short(), |node| node.name.to_string()),
        ready: state.is_box_ready(id),
    };
    ReplacementPlan {
        old: describe(plan.old),
        new: plan.new.map(describe),
        retires_old: plan.retires_old,
        volumes: plan.volumes.iter().map(|(volume, source)| replaced(state, volume, *source)).collect(),
        deleted_volumes: plan.displaced.iter().map(|volume| volume.name.to_string()).collect(),
        staying_volumes: staying(call, state, plan),
    }
}

/// The volumes on the old node that the site does not own, as far as the caller may see them.
fn staying(call: &Call, state: &State, plan: &model::ReplacementPlan) -> Vec<StayingVolume> {
    let stays = |volume: &Volume| {
        let has_data = !volume.is_deleted() && volume.path().is_some();
        plan.retires_old && has_data && plan.volumes.iter().all(|(replaced, _)| replaced.id != volume.id)
    };
    let is_visible = |volume: &Volume| call.require(Capability::HostVolumeRead, Resource::Namespace(&volume.namespace)).is_ok();
    let volumes = state.volumes_of_node(plan.old).filter(|volume| stays(volume) && is_visible(volume));
    volumes
        .map(|volume| StayingVolume { id: volume.id.to_string(), namespace: volume.namespace.to_string(), name: volume.name.to_string() })
        .collect()
}

fn replaced(state: &State, volume: &Volume, source: DataSource) -> ReplacedVolume {
    let (source, backup_time) = match source {
        DataSource::OldBox => (ReplacementSource::OldBox, 0),
        DataSource::Backup(time) => (ReplacementSource::Backup, time.0),
        DataSource::Nothing => (ReplacementSource::None, 0),
    };
    let moving =
        state.moves_of_volume(volume.id).find(|row| row.is_active()).map(|row| (row.progress.done_bytes, row.progress.total_bytes));
    let run = state.object::<Backups>(&BackupSubject::Volume(volume.id)).and_then(|row| row.run.as_ref());
    let restoring = run.filter(|run| run.is_restore()).map(|run| (run.progress.bytes, run.progress.total_bytes));
    let (done_bytes, total_bytes) = moving.or(restoring).unwrap_or_default();
    let id = volume.id.to_string();
    let namespace = volume.namespace.to_string();
    let name = volume.name.to_string();
    ReplacedVolume { id, namespace, name, source, backup_time, done_bytes, total_bytes }
}
