//! Starts the maintenance of a node, which the servers carry out.

use axum::http::{Method, StatusCode};

use crate::page_context::{PageContext, RequestError};
use pannier_model::NodeId;
use pannier_model::node::MAINTENANCE;
use pannier_wire::types::maintenance::NodeMaintenance;
use pannier_wire::types::node::{DrainSpec, NodeDrainRequest};

pub async fn report(context: &PageContext, node: NodeId) -> Result<NodeMaintenance, RequestError> {
    context.get(&format!("/v1/node/{node}/maintenance")).await
}

pub async fn begin(context: &PageContext, node: NodeId) -> Result<(), RequestError> {
    let outcome = context.open(Method::PUT, &format!("/v1/node/{node}/maintenance"), &()).await.map(drop);
    match outcome {
        Err(error) if matches!(error.status, StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_IMPLEMENTED) => drain(context, node).await,
        outcome => outcome,
    }
}

/// Starts a maintenance while a server is below format level 17.
async fn drain(context: &PageContext, node: NodeId) -> Result<(), RequestError> {
    let report = report(context, node).await?;
    if !report.obstacles.is_empty() {
        return Err(RequestError::bad(format!("the cluster cannot do without this node:\n{}", report.obstacles.join("\n"))));
    }
    if !report.volumes.is_empty() {
        let command = format!("pannier node maintenance {}", node.short());
        return Err(RequestError::bad(format!("until all servers are upgraded, only `{command}` moves the volumes of this node")));
    }
    let meta = [(MAINTENANCE, "true"), ("message", "maintenance")].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let request = NodeDrainRequest { node_id: node.to_string(), drain_spec: Some(DrainSpec::default()), meta, ..Default::default() };
    context.open(Method::PUT, &format!("/v1/node/{node}/drain"), &request).await.map(drop)
}
