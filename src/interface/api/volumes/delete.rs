//! Deletes volumes, and recovers them.

use super::find_among;
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_auth::Capability;
use pannier_model::NodeStatus;
use pannier_model::volume::{Volume, VolumeOperation};
use pannier_state::objects::Write;
use pannier_state::volume_copies::Conflict;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// A volume that is deleted already is found only with `purge`, by its id.
pub async fn delete(call: Call) -> HandlerResult {
    let (force, purge) = (call.query.flag("force", false)?, call.query.flag("purge", false)?);
    let state = call.api.server.store().load();
    let is_wanted = |volume: &Volume| !volume.is_deleted() || (purge && volume.id.to_string() == call.parameter());
    let volume = find_among(&call, &state, Capability::HostVolumeDelete, &is_wanted)?;
    check_unused(&state, &volume, force).map_err(ApiError::bad_request)?;
    if let Some(conflict) =
        state.volume_conflict(&volume).filter(|conflict| purge && !matches!(conflict, Conflict::Namesake(_) | Conflict::Replaced(_)))
    {
        return Err(ApiError::bad_request(format!(
            "the volume is not purged, because {}. Afterwards it can be purged",
            conflict.message()
        )));
    }
    let is_replaceable = call.query.flag("replaceable", false)?;
    let index = mark_deleted(&call, &Volume { is_replaceable, ..Volume::clone(&volume) }, purge).await?;
    call.written(index, &serde_json::json!({}))
}

fn check_unused(state: &State, volume: &Volume, force: bool) -> Result<(), String> {
    if volume.is_deleted() {
        return Ok(());
    }
    if let Some(operation) = volume.operation {
        return Err(format!("a {} of the volume is in progress: wait for its end", operation.name()));
    }
    let is_node_ready = state.node(volume.node).is_some_and(|node| node.status == NodeStatus::Ready && !node.is_awaited());
    if let Some(user) = state.volume_users(volume).first().filter(|_| is_node_ready || !force) {
        let way_out = match (is_node_ready, user.is_terminal()) {
            (true, true) => "it is stopping; wait for its end".to_owned(),
            (true, false) => format!("stop the job {} first", user.job.key.id),
            (false, _) => "its node does not answer; if it will not return, use -force".to_owned(),
        };
        return Err(format!("the volume is in use by allocation {}: {way_out}", user.id.short()));
    }
    Ok(())
}

pub(super) async fn mark_deleted(call: &Call, volume: &Volume, purge: bool) -> Result<u64, ApiError> {
    let now = Timestamp::now();
    let operation = purge.then_some(VolumeOperation::Purge);
    put(call, Volume { deleted_at: volume.deleted_at.or(Some(now)), operation, modify_time: now, ..volume.clone() }).await
}

pub async fn recover(call: Call) -> HandlerResult {
    let state = call.api.server.store().load();
    let volume = find_among(&call, &state, Capability::HostVolumeDelete, &Volume::is_deleted)?;
    if volume.operation == Some(VolumeOperation::Purge) {
        return Err(ApiError::bad_request("the volume cannot be recovered: its data is being removed"));
    }
    check_name_is_free(&state, &volume).map_err(ApiError::bad_request)?;
    let index =
        put(&call, Volume { deleted_at: None, is_replaceable: false, modify_time: Timestamp::now(), ..Volume::clone(&volume) }).await?;
    call.written(index, &serde_json::json!({}))
}

/// The state refuses a taken name, too, but cannot name the way out.
fn check_name_is_free(state: &State, volume: &Volume) -> Result<(), String> {
    let mut others = state.volumes_named(&volume.namespace, &volume.name).filter(|other| !other.is_deleted());
    match others.find(|other| other.node == volume.node || other.has_unique_name() || volume.has_unique_name()) {
        Some(other) => Err(format!(
            "another volume is named {:?} now: delete it with `pannier volume delete {}`, which keeps its data for a day, \
             and then run `pannier volume recover {}`",
            volume.name, other.id, volume.id
        )),
        None => Ok(()),
    }
}

async fn put(call: &Call, volume: Volume) -> Result<u64, ApiError> {
    let modify_index = volume.modify_index;
    Ok(call.api.server.submit(Command::from(Write::put(volume).if_index(Some(modify_index)))).await?)
}
