//! Actions on one volume.

use axum::http::Method;
use serde_json::{Value, json};

use super::{Outcome, unknown};
use crate::components::encoded_segment;
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::pages::volumes::ADDRESS;
use pannier_wire::types::backup::RestoreRequest;
use pannier_wire::types::standby::FailoverRequest;
use pannier_wire::types::volume_move::VolumeMoveRequest;

pub async fn change(context: &PageContext, name: &str, form: &Form) -> Result<Outcome, RequestError> {
    let id = form.needed("volume")?;
    let volume = context.state.volumes().find(|volume| volume.id.to_string() == id);
    let volume = context.state.describe_volume(volume.ok_or_else(|| RequestError::bad("the volume no longer exists"))?);
    let loses_data = matches!(name, "restore-volume" | "fail-over-volume");
    if loses_data && form.get("name").trim() != volume.name {
        return Err(RequestError::bad(format!("nothing was done: this loses data, so it needs the name of the volume, {}", volume.name)));
    }
    let node_id = form.get("node").to_owned();
    let (path, body) = match name {
        "back-up-volume" | "cancel-backup-volume" => (format!("volume/host/{id}/backup"), Value::Null),
        "move-volume" => (format!("volume/host/{id}/move"), json!(VolumeMoveRequest { node_id, dry_run: false })),
        "switch-volume" | "fail-over-volume" => {
            (format!("volume/host/{id}/failover"), json!(FailoverRequest { node_id, force: loses_data }))
        }
        "cancel-switch-volume" => (format!("volume/host/{id}/failover"), Value::Null),
        "restore-volume" => {
            let backup = form.needed("backup")?.to_owned();
            let abandon_node = Some(form.get("abandon_node") == "true");
            (
                "volumes/restore".to_owned(),
                json!(RestoreRequest { name: volume.id, backup, node_id, replace: true, abandon_node, ..RestoreRequest::default() }),
            )
        }
        _ => return Err(unknown(name)),
    };
    let method = if name.starts_with("cancel-") { Method::DELETE } else { Method::PUT };
    context.call::<Value>(method, &format!("/v1/{path}?namespace={}", encoded_segment(&volume.namespace)), &body).await?;
    Ok(Outcome::Back(format!("{ADDRESS}/{id}")))
}
