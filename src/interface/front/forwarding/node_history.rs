//! The request with which this server reads the history of a node.

use axum::http::{Method, StatusCode};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::Forwarder;
use pannier_history::{Absence, Query, Response};
use pannier_model::NodeId;
use pannier_server::history::NodeHistories;
use pannier_util::percent;

/// In bytes. A node limits the number of values in its response.
const MAX_BODY: usize = 8 << 20;

impl NodeHistories for Forwarder {
    fn query<'a>(&'a self, node: NodeId, query: &'a Query) -> BoxFuture<'a, Result<Response, Absence>> {
        async move {
            let selection = percent::encode(&serde_json::to_string(query).unwrap_or_default());
            let response = self.request(Method::GET, &format!("/v1/client/history?node_id={node}&selection={selection}"), Vec::new()).await;
            match response.status() {
                StatusCode::OK => {}
                // It does not know the route, or a part of the query.
                StatusCode::NOT_IMPLEMENTED | StatusCode::BAD_REQUEST => return Err(Absence::OlderRelease),
                _ => return Err(Absence::NoResponse),
            }
            let body = axum::body::to_bytes(response.into_body(), MAX_BODY).await.map_err(|_| Absence::NoResponse)?;
            serde_json::from_slice(&body).map_err(|_| Absence::NoResponse)
        }
        .boxed()
    }
}
