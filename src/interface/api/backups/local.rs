//! The local snapshots of a volume.

use super::{TABLES, submit};
use crate::call::{Call, HandlerResult};
use crate::volumes::find;
use pannier_auth::Capability;
use pannier_state::requests::backups::ChangeBackups;

pub async fn read(call: Call) -> HandlerResult {
    let view = call.view_of_tables(TABLES).await?;
    let volume = find(&call, view.state.unfiltered(), Capability::HostVolumeRead)?;
    call.found(&view, &view.state.local_snapshots_of(&volume))
}

pub async fn take(call: Call) -> HandlerResult {
    let volume = find(&call, &call.api.server.store().load(), Capability::HostVolumeWrite)?;
    submit(&call, ChangeBackups::SaveLocal(volume.id)).await
}

pub async fn delete(call: Call) -> HandlerResult {
    let volume = find(&call, &call.api.server.store().load(), Capability::HostVolumeWrite)?;
    submit(&call, ChangeBackups::DeleteLocal(volume.id)).await
}
