//! The requests with which a server reads and deletes the results of runs on a node. They are the server's own, so a handler must have
//! checked its caller's permissions. It also runs them in a task of their own: the audit log would name the server as the caller.

use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::handles::RemoteNodes;
use pannier_codec::Persisted;
use pannier_model::run_result::{MAX_RESPONSE_BYTES, MAX_RESULTS, NodeResult, ResultRequest};
use pannier_model::{AllocId, NodeId};

/// The time for one request, with its response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Beside the parts, a response has a few bytes or a message for each result.
const MAX_BODY: usize = 2 * MAX_RESPONSE_BYTES as usize;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeResultsError {
    #[error("the node or its server runs a pannier before 0.18")]
    OlderRelease,
    #[error("the node does not answer")]
    NoResponse,
    #[error("{0}")]
    Failed(String),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadResults(pub ResultRequest);

#[derive(Serialize, Deserialize)]
pub(crate) struct FoundResults(pub Vec<NodeResult>);

#[derive(Serialize, Deserialize)]
pub(crate) struct DeleteResults(pub Vec<AllocId>);

impl Persisted for ReadResults {
    const KIND: u8 = 65;
    const VERSION: u16 = 1;
}

impl Persisted for FoundResults {
    const KIND: u8 = 66;
    const VERSION: u16 = 1;
}

impl Persisted for DeleteResults {
    const KIND: u8 = 67;
    const VERSION: u16 = 1;
}

/// The results for the beginning of `request.wanted`: at least one, unless none is wanted. The rest needs another request.
pub async fn read(nodes: &dyn RemoteNodes, node: NodeId, mut request: ResultRequest) -> Result<Vec<NodeResult>, NodeResultsError> {
    request.wanted.truncate(MAX_RESULTS);
    let asked = request.wanted.len();
    let body = put(nodes, &format!("/v1/client/results?node_id={node}"), encode(&ReadResults(request))?).await?;
    match pannier_codec::decode::<FoundResults>(&body) {
        Ok(FoundResults(results)) if (asked.min(1)..=asked).contains(&results.len()) => Ok(results),
        Ok(FoundResults(results)) => Err(NodeResultsError::Failed(format!("the node has sent {} of {asked} results", results.len()))),
        Err(error) => Err(NodeResultsError::Failed(format!("the node's response is not understood: {error}"))),
    }
}

/// Deletes the output and the files of these allocations. A result that the node does not have is no error.
pub async fn delete(nodes: &dyn RemoteNodes, node: NodeId, allocations: &[AllocId]) -> Result<(), NodeResultsError> {
    for group in allocations.chunks(MAX_RESULTS) {
        put(nodes, &format!("/v1/client/results/delete?node_id={node}"), encode(&DeleteResults(group.to_vec()))?).await?;
    }
    Ok(())
}

fn encode(message: &impl Persisted) -> Result<Vec<u8>, NodeResultsError> {
    pannier_codec::encode(message).map_err(|error| NodeResultsError::Failed(error.to_string()))
}

async fn put(nodes: &dyn RemoteNodes, target: &str, body: Vec<u8>) -> Result<Bytes, NodeResultsError> {
    let exchange = async {
        let response = nodes.put(target, body).await;
        let status = response.status();
        let content = axum::body::to_bytes(response.into_body(), MAX_BODY).await.map_err(|_| NodeResultsError::NoResponse)?;
        match status {
            StatusCode::OK => Ok(content),
            StatusCode::NOT_IMPLEMENTED => Err(NodeResultsError::OlderRelease),
            StatusCode::BAD_REQUEST | StatusCode::INTERNAL_SERVER_ERROR => {
                Err(NodeResultsError::Failed(String::from_utf8_lossy(&content).trim().to_owned()))
            }
            _ => Err(NodeResultsError::NoResponse),
        }
    };
    tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or(Err(NodeResultsError::NoResponse))
}
