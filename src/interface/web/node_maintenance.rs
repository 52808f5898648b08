//! Starts the maintenance of a node, which the servers carry out.

use axum::http::Method;

use crate::page_context::{PageContext, RequestError};
use pannier_model::NodeId;
use pannier_wire::types::maintenance::NodeMaintenance;

pub async fn report(context: &PageContext, node: NodeId) -> Result<NodeMaintenance, RequestError> {
    context.get_soon(&format!("/v1/node/{node}/maintenance")).await
}

pub async fn begin(context: &PageContext, node: NodeId) -> Result<(), RequestError> {
    context.open(Method::PUT, &format!("/v1/node/{node}/maintenance"), &()).await.map(drop)
}
