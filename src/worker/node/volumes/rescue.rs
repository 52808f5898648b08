//! Stops the tasks that write to a deleted directory of a volume, and saves what they have written.

use std::sync::Arc;

use super::{Context, on_disk};
use crate::alloc_runner::AllocMessage;
use pannier_model::Volume;
use pannier_volumes::VolumeError;

/// Does nothing unless the directory is deleted. The tasks go on if their files cannot be saved, because these would end with them.
pub async fn run(context: &Arc<Context>, volume: &Volume) -> Result<(), VolumeError> {
    let (own, id, copy) = (Arc::clone(context), volume.id, volume.copy);
    let saved = on_disk(move || own.store.deleted_files(id, copy).map(|files| files.save().map(|()| files)).transpose());
    let Some(files) = saved.await? else { return Ok(()) };
    let users = context.users(id);
    for (_, user) in &users {
        user.send(AllocMessage::Stop(format!("the directory of the volume {} was moved or deleted", volume.name)));
    }
    for (_, mut user) in users {
        user.over().await;
    }
    on_disk(move || files.save()).await
}
