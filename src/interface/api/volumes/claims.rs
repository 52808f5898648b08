//! The claims that bind instances to their volumes.

use crate::ApiError;
use crate::call::{Call, HandlerResult, done};
use crate::page;
use pannier_auth::{Capability, Resource};
use pannier_model::ClaimId;
use pannier_model::volume::VolumeClaim;
use pannier_state::objects::Write;
use pannier_state::{Command, Table};
use pannier_wire::types::volume::HostVolumeClaim;

const NOT_FOUND: &str = "volume claim not found";

pub async fn list(call: Call) -> HandlerResult {
    let (list, namespace) = (call.query.list()?, call.query.namespace());
    let wanted = [call.query.get("job_id"), call.query.get("task_group"), call.query.get("volume_name")];
    let wanted = wanted.map(|value| value.unwrap_or_default().to_owned());
    let view = call.view_of_tables(&[Table::VolumeClaims]).await?;
    call.rendered(&view, move |state| {
        let claims = state.volume_claims().filter(|claim| namespace.includes(&claim.job.namespace));
        let rows = claims.map(|claim| HostVolumeClaim::from(&**claim)).filter(|row| {
            let mut fields = wanted.iter().zip([&row.job_id, &row.task_group_name, &row.volume_name]);
            row.id.starts_with(&list.prefix) && fields.all(|(wanted, found)| wanted.is_empty() || wanted == found)
        });
        page::paginate(rows.map(|row| (row.id.clone(), row)).collect(), &list, |row| list.keeps(|_| serde_json::json!(row)))
    })
    .await
}

pub async fn delete(call: Call) -> HandlerResult {
    let id: ClaimId = call.id(NOT_FOUND)?;
    let state = call.visible(call.api.server.store().load());
    let claim = state.volume_claims().find(|claim| claim.id == id).cloned().ok_or_else(|| ApiError::not_found(NOT_FOUND))?;
    call.require(Capability::HostVolumeWrite, Resource::Namespace(&claim.job.namespace))?;
    call.api.server.submit(Command::from(Write::<VolumeClaim>::delete(id))).await?;
    Ok(done())
}
