//! Stops the tasks that write to a deleted directory of a volume, and saves what they have written.

use std::sync::Arc;

use super::{Context, on_disk};
use crate::alloc_runner::AllocMessage;
use crate::shared::Shared;
use pannier_model::Volume;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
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

/// Does the same around `stopping`, which ends all tasks of the node. The volumes' worker has ended by then.
pub async fn while_all_stop(shared: &Shared, stopping: impl Future<Output = ()>) {
    let (store, volumes) = (shared.config.volume_store(), shared.volumes.stored());
    let opened = blocking::run(move || {
        let broken = volumes.iter().filter(|volume| store.in_use(volume.id, volume.copy).is_err());
        let deleted: Vec<_> = broken.filter_map(|volume| store.deleted_files(volume.id, volume.copy)).collect();
        (store, volumes, deleted)
    });
    let opened = opened.await;
    stopping.await;
    let Ok((store, volumes, deleted)) = opened else { return };
    let saved = blocking::run(move || {
        for error in deleted.iter().filter_map(|files| files.save().err()) {
            tracing::warn!(%error, "cannot save the open files of a deleted directory");
        }
        for volume in volumes {
            store.note_use(volume.id, volume.copy, false).or_log();
        }
    });
    saved.await.or_log();
}
