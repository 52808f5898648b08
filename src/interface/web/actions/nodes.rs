//! Actions on one node.

use std::collections::BTreeMap;

use axum::http::Method;
use serde_json::{Value, json};

use super::{Outcome, unknown};
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use pannier_model::NodeId;
use pannier_util::go_duration;
use pannier_wire::days;
use pannier_wire::types::fleet::NodeHoldRequest;
use pannier_wire::types::node::{DrainSpec, NodeDrainRequest, NodeEligibilityRequest};
use pannier_wire::types::rebalance::RebalanceRequest;

pub async fn change(context: &PageContext, name: &str, form: &Form) -> Result<Outcome, RequestError> {
    let id: NodeId = form.needed("node")?.parse().map_err(|_| RequestError::bad("invalid node ID"))?;
    let node_id = id.to_string();
    let back = Ok(Outcome::Back(format!("/ui/clients/{id}")));
    let (path, body) = match name {
        "maintain-node" => return crate::node_maintenance::begin(context, id).await.and(back),
        "drain-node" => {
            let deadline = go_duration::parse(form.needed("deadline")?.trim()).map_err(|error| RequestError::bad(error.to_string()))?;
            let deadline = i64::try_from(deadline.as_nanos()).ok().filter(|nanoseconds| *nanoseconds > 0);
            let deadline = deadline.ok_or_else(|| RequestError::bad("the deadline must be positive, and shorter than 292 years"))?;
            let request = NodeDrainRequest {
                node_id,
                drain_spec: Some(DrainSpec { deadline, ignore_system_jobs: false }),
                mark_eligible: false,
                meta: BTreeMap::from([("message".to_owned(), "web interface".to_owned())]),
            };
            ("drain", json!(request))
        }
        "hold-node" => {
            let duration = days::parse(form.needed("duration")?.trim());
            let duration = duration.ok_or_else(|| RequestError::bad("write the duration like 8h or 3d"))?;
            let duration = i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
            ("hold", json!(NodeHoldRequest { reason: form.needed("reason")?.to_owned(), duration }))
        }
        "release-node" => return context.call::<Value>(Method::DELETE, &format!("/v1/node/{id}/hold"), &json!({})).await.and(back),
        "undrain-node" | "bring-back-node" => {
            ("drain", json!(NodeDrainRequest { node_id, mark_eligible: true, ..NodeDrainRequest::default() }))
        }
        "enable-node" | "disable-node" => {
            let eligibility = if name == "enable-node" { "eligible" } else { "ineligible" }.to_owned();
            ("eligibility", json!(NodeEligibilityRequest { node_id, eligibility }))
        }
        _ => return Err(unknown(name)),
    };
    context.call::<Value>(Method::PUT, &format!("/v1/node/{id}/{path}"), &body).await?;
    if name == "bring-back-node" {
        let request = RebalanceRequest { keep_single: true, ..RebalanceRequest::default() };
        context.call::<Value>(Method::PUT, "/v1/operator/rebalance", &request).await.map_err(|error| RequestError {
            message: format!("the node takes work again, but `pannier cluster rebalance` has to even out the load: {}", error.message),
            status: error.status,
        })?;
    }
    back
}
