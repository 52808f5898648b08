//! Actions on one instance.

use axum::http::Method;
use serde_json::{Value, json};

use super::{Outcome, unknown};
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use pannier_model::AllocId;
use pannier_wire::types::allocation::{AllocationRestartRequest, AllocationSignalRequest};

pub async fn change(context: &PageContext, name: &str, form: &Form) -> Result<Outcome, RequestError> {
    let id: AllocId = form.needed("allocation")?.parse().map_err(|_| RequestError::bad("invalid allocation ID"))?;
    // Empty for all tasks.
    let task = form.get("task").to_owned();
    let (path, body) = match name {
        "stop-allocation" => (format!("/v1/allocation/{id}/stop"), json!({})),
        "restart-allocation" => {
            let request = AllocationRestartRequest { task_name: task, ..AllocationRestartRequest::default() };
            (format!("/v1/client/allocation/{id}/restart"), json!(request))
        }
        "signal-allocation" => {
            let request = AllocationSignalRequest { task, signal: form.needed("signal")?.to_owned() };
            (format!("/v1/client/allocation/{id}/signal"), json!(request))
        }
        _ => return Err(unknown(name)),
    };
    context.call::<Value>(Method::PUT, &path, &body).await?;
    Ok(Outcome::Back(format!("/ui/allocations/{id}")))
}
