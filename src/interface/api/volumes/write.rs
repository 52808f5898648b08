//! Creates, registers and changes volumes.

use std::sync::Arc;
use std::time::Duration;

use super::read::describe;
use super::specification::{self, Origin};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_auth::Resource;
use pannier_model::volume::{MKDIR_PLUGIN, Volume, VolumeStatus};
use pannier_model::{NodeId, VolumeId};
use pannier_state::objects::Write;
use pannier_state::requests::request_id;
use pannier_state::{Command, State, Table};
use pannier_util::clock::Timestamp;
use pannier_wire::types::volume::{HostVolume, HostVolumeMessage};

/// How long a request waits for the node. It must end before a forwarded request times out.
const NODE_TIMEOUT: Duration = Duration::from_secs(20);

pub async fn create(call: Call) -> HandlerResult {
    Box::pin(write(call, Origin::Created)).await
}

pub async fn register(call: Call) -> HandlerResult {
    Box::pin(write(call, Origin::Registered)).await
}

/// Waits for the node, because Nomad's clients learn of a failure only from this response.
async fn write(call: Call, origin: Origin) -> HandlerResult {
    let mut given = call.json::<HostVolumeMessage>()?.volume;
    if given.namespace.is_empty() {
        given.namespace = call.one_namespace()?.to_string();
    }
    call.require(origin.capability(), Resource::Namespace(&given.namespace))?;
    let server = &call.api.server;
    let (id, index) = store(&call, &given, origin).await?;
    let volume = reported(&call, id).await.ok_or_else(|| ApiError::not_found("the volume was removed meanwhile"))?;
    if let VolumeStatus::Failed { reason } = &volume.status {
        // The volume stays, because both ways out name it.
        if volume.is_stopped_at_backups() {
            return Err(ApiError::bad_request(format!("the volume waits: {reason}")));
        }
        if given.id.is_empty() {
            forget(&call, &volume).await?;
        }
        return Err(ApiError::bad_request(format!("the node cannot provide the volume: {reason}")));
    }
    let volume = describe(&**server, &call.visible(server.store().load()), &volume);
    call.written(index, &HostVolumeMessage { volume, ..HostVolumeMessage::default() })
}

/// Writes the volume, unless an earlier attempt of the request has created it. Returns its id, and the index of the write.
async fn store(call: &Call, given: &HostVolume, origin: Origin) -> Result<(VolumeId, u64), ApiError> {
    let server = &call.api.server;
    let created_at = |state: &State, index: u64| state.volumes().find(|volume| volume.create_index == index).map(|volume| volume.id);
    let state = server.store().load();
    if let Some(index) = request_id::first_proposal().and_then(|proposal| state.applied_at(proposal))
        && let Some(id) = created_at(&state, index)
    {
        // Takes the id of that write, so that a later write does not count as applied.
        request_id::next_proposal();
        return Ok((id, index));
    }
    let volume = wanted(call, &state, given, origin)?;
    call.warnings.add(specification::warnings(&volume));
    call.warnings.add(crate::backups::volume_warning(&state, &volume));
    let id = volume.id;
    let modify_index = volume.modify_index;
    let index = server.submit(Command::from(Write::put(volume).if_index(Some(modify_index)))).await?;
    let state = server.store().load();
    // The earlier attempt may have been applied just now.
    let id = if state.volume(id).is_some() { id } else { created_at(&state, index).unwrap_or(id) };
    Ok((id, index))
}

/// The volume as the request would store it.
pub fn wanted(call: &Call, state: &State, given: &HostVolume, origin: Origin) -> Result<Volume, ApiError> {
    let mut volume = specification::new_volume(given, origin, Timestamp::now()).map_err(ApiError::bad_request)?;
    volume.backup = given.backup.clone().map(|block| crate::backups::permitted_policy(call, &given.namespace, block)).transpose()?;
    let node = node_named(state, &given.node_id)?;
    if given.id.is_empty() {
        volume.node = call.api.server.node_for_volume(state, &volume, node).map_err(ApiError::bad_request)?;
        if let Some(conflict) = state.volume_conflict(&volume) {
            return Err(ApiError::bad_request(format!(
                "{}; to start empty, run `{}`",
                conflict.message(),
                conflict.copy().command("discard")
            )));
        }
        return Ok(volume);
    }
    let stored = given.id.parse().ok().and_then(|id| state.volume(id));
    let stored = stored.filter(|stored| stored.namespace == volume.namespace && !stored.is_deleted());
    let stored = stored.ok_or_else(|| ApiError::not_found(format!("volume {:?} not found: leave out the id to create one", given.id)))?;
    if !given.node_pool.is_empty() && state.node(stored.node).is_some_and(|node| *node.pool != *given.node_pool) {
        return Err(ApiError::bad_request("the volume is in another node pool: use `pannier volume move` to change that"));
    }
    specification::changed_volume(stored, volume, node, call.api.server.volume_usage(stored.id)).map_err(ApiError::bad_request)
}

/// The node with this id or name. `None` for an empty text.
pub fn node_named(state: &State, name: &str) -> Result<Option<NodeId>, ApiError> {
    if name.is_empty() {
        return Ok(None);
    }
    if let Ok(id) = name.parse() {
        return Ok(Some(id));
    }
    let mut nodes = state.nodes().filter(|node| *node.name == *name);
    match (nodes.next(), nodes.next()) {
        (Some(node), None) => Ok(Some(node.id)),
        _ => Err(ApiError::bad_request(format!("node_id {name:?} is not the id or the name of one node: see `pannier node status`"))),
    }
}

/// The volume when its node has made or resized it, or at the time-out.
async fn reported(call: &Call, id: VolumeId) -> Option<Arc<Volume>> {
    let store = call.api.server.store();
    let is_settled = |volume: &Arc<Volume>| match volume.status {
        VolumeStatus::Pending => false,
        VolumeStatus::Ready { size, .. } if *volume.plugin == *MKDIR_PLUGIN && volume.capacity_min > 0 => {
            size == 0 || size == volume.capacity_min
        }
        VolumeStatus::Ready { size, .. } => size == 0 || size >= volume.capacity_min,
        VolumeStatus::Failed { .. } | VolumeStatus::Unavailable { .. } => true,
    };
    let mut changes = store.watch_table(Table::Volumes);
    let settled = async { changes.wait_for(|_| store.load().volume(id).is_none_or(is_settled)).await.is_ok() };
    let _ = tokio::time::timeout(NODE_TIMEOUT, settled).await;
    store.load().volume(id).cloned()
}

/// Removes the record of a volume that has never had data.
async fn forget(call: &Call, volume: &Volume) -> Result<(), ApiError> {
    let index = super::delete::mark_deleted(call, volume, false).await?;
    call.api.server.submit(Command::from(Write::<Volume>::delete(volume.id).if_index(Some(index)))).await?;
    Ok(())
}
