//! What an owner does with the volume of the first instance. The cluster may refuse all of it.

use std::time::Duration;

use super::client::Client;
use crate::world::World;
use pannier_model::variable::{Items, VariableKey, VariableRequest};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_state::requests::backups::{ChangeBackups, RestoreVolume};
use pannier_state::requests::{CancelSwitch, ChangeVariable, FailOverVolume, MoveAction, MoveVolume};

/// The volume has some records after this time.
const FIRST_BACKUP: Duration = Duration::from_secs(12);

pub async fn store_backup_password(client: &Client) {
    let key = VariableKey { namespace: "default".into(), path: "backup".into() };
    let items = Items::from([("password".to_owned(), "simulated".to_owned())]);
    let _ = client.submit(ChangeVariable { key, change: VariableRequest::Write { items, check_index: None, lock: None } }).await;
}

pub async fn back_up(client: &Client, app: usize) {
    tokio::time::sleep(FIRST_BACKUP).await;
    let Some(volume) = client.context.world().volume(app, 0).cloned() else { return };
    let subject = BackupSubject::Volume(volume.id);
    let _ = client.submit(ChangeBackups::Save { subject, verify: false, force: false, confirms_retention: false }).await;
}

pub async fn move_or_cancel(client: &Client, app: usize) {
    let Some(volume) = client.context.world().volume(app, 0).cloned() else { return };
    let action = if volume.operation.is_some() { MoveAction::Cancel } else { MoveAction::Start(None) };
    let _ = client.submit(MoveVolume { volume: volume.id, action }).await;
}

pub async fn switch(client: &Client, app: usize) {
    let Some(volume) = client.context.world().volume(app, 0).cloned() else { return };
    let _ = client.submit(FailOverVolume { volume: volume.id, target: None, accepts_loss: false }).await;
}

pub async fn cancel_switch(client: &Client, app: usize) {
    let Some(volume) = client.context.world().volume(app, 0).cloned() else { return };
    let _ = client.submit(CancelSwitch { volume: volume.id }).await;
}

pub async fn restore(client: &Client, app: usize) {
    let Some(request) = restore_request(&client.context.world(), app) else { return };
    let name = request.name.to_string();
    client.context.world().volumes.entry(name.clone()).or_default().ordered_restores += 1;
    if client.submit(ChangeBackups::Restore(request)).await.is_err() {
        client.context.world().volumes.entry(name).or_default().ordered_restores -= 1;
    }
}

fn restore_request(world: &World, app: usize) -> Option<RestoreVolume> {
    let volume = world.volume(app, 0)?;
    let backups = world.state.object::<Backups>(&BackupSubject::Volume(volume.id))?;
    Some(RestoreVolume {
        namespace: volume.namespace.clone(),
        replaced: Some(volume.id),
        name: volume.name.clone(),
        node: None,
        capacity: 0,
        policy: backups.policy.clone()?,
        repository: backups.repository_of("").clone(),
        snapshot: backups.newest()?.id.clone(),
        abandons_node: false,
        local: None,
    })
}
