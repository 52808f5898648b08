//! The requests with which this agent's node reads data from other nodes.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};

use super::Forwarder;
use pannier_auth::Principal;
use pannier_model::volume_move::PassRequest;
use pannier_model::{AllocId, NodeId};
use pannier_node::{DataStream, NoData, OtherNodes};

impl OtherNodes for Forwarder {
    fn data_of(&self, alloc: AllocId) -> BoxFuture<'_, Result<DataStream, NoData>> {
        // Earlier releases ignore the parameter.
        self.read_from_node(format!("/v1/client/allocation/{alloc}/snapshot?copier=true")).boxed()
    }

    fn pass_of(&self, source: NodeId, request: PassRequest) -> BoxFuture<'_, Result<DataStream, NoData>> {
        let PassRequest { number, volume, base, is_last } = request;
        let base = base.map_or_else(String::new, |base| format!("&base={base}"));
        self.read_from_node(format!("/v1/client/volume/{volume}/pass?node_id={source}&move_number={number}&last={is_last}{base}")).boxed()
    }
}

impl Forwarder {
    async fn read_from_node(&self, target: String) -> Result<DataStream, NoData> {
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = target.parse().map_err(|error| NoData::Unreachable(format!("{error}")))?;
        let response = self.serve(Principal::Agent, request).await;
        match response.status() {
            StatusCode::OK => Ok(response.into_body().into_data_stream().map_err(std::io::Error::other).boxed()),
            StatusCode::BAD_REQUEST => Err(NoData::StillRuns),
            other => Err(NoData::Unreachable(format!("its node does not answer ({other})"))),
        }
    }
}
