//! The requests with which this agent's node and its API read data from other nodes.

use axum::body::Body;
use axum::http::{Method, Request, Response, StatusCode};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};

use super::Forwarder;
use crate::response::text;
use pannier_api::handles::RemoteNodes;
use pannier_auth::Principal;
use pannier_model::standby::{Snapshot, SnapshotOffer, SnapshotRequest};
use pannier_model::volume_move::PassRequest;
use pannier_model::{AllocId, NodeId, VolumeId};
use pannier_node::{DataStream, NoData, OtherNodes};
use pannier_util::percent;

const MAX_OFFER: usize = 1 << 20;

impl OtherNodes for Forwarder {
    fn data_of(&self, alloc: AllocId) -> BoxFuture<'_, Result<DataStream, NoData>> {
        // Earlier releases ignore the parameter.
        self.read_from_node(format!("/v1/client/allocation/{alloc}/snapshot?copier=true")).boxed()
    }

    fn release_data_of(&self, alloc: AllocId) -> BoxFuture<'_, Result<(), NoData>> {
        let target = format!("/v1/client/allocation/{alloc}/snapshot");
        self.request(Method::DELETE, &target, Vec::new()).map(|response| data_in(response).map(drop)).boxed()
    }

    fn pass_of(&self, source: NodeId, request: PassRequest) -> BoxFuture<'_, Result<DataStream, NoData>> {
        let PassRequest { number, volume, base, is_last, survey } = request;
        let base = base.map_or_else(String::new, |base| format!("&base={base}"));
        let target = format!("/v1/client/volume/{volume}/pass?node_id={source}&move_number={number}&last={is_last}{base}");
        let method = if survey.is_empty() { Method::GET } else { Method::PUT };
        self.request(method, &target, survey).map(data_in).boxed()
    }

    fn snapshots_of(&self, primary: NodeId, set: VolumeId, request: SnapshotRequest) -> BoxFuture<'_, Result<SnapshotOffer, String>> {
        let body = serde_json::to_vec(&request).unwrap_or_default();
        let asking = self.request(Method::PUT, &format!("/v1/client/volume/{set}/snapshots?node_id={primary}"), body);
        async move {
            let (response, body) = asking.await.into_parts();
            match (response.status, axum::body::to_bytes(body, MAX_OFFER).await) {
                (StatusCode::OK, Ok(body)) => serde_json::from_slice(&body).map_err(|_| "the volume's node is not understood".to_owned()),
                (StatusCode::BAD_REQUEST, Ok(body)) => Err(String::from_utf8_lossy(&body).trim().to_owned()),
                _ => Err("the volume's node does not answer".to_owned()),
            }
        }
        .boxed()
    }

    fn snapshot_data(&self, primary: NodeId, standby: NodeId, snapshot: &Snapshot) -> BoxFuture<'_, Result<DataStream, NoData>> {
        let (volume, name) = (snapshot.volume, percent::encode(&snapshot.name));
        let base = snapshot.base.as_ref().map_or_else(String::new, |base| format!("&parent={}", percent::encode(base)));
        self.read_from_node(format!("/v1/client/volume/{volume}/snapshots?node_id={primary}&standby={standby}&snapshot={name}{base}"))
            .boxed()
    }

    fn send_logs(&self, node: NodeId, records: Vec<u8>) -> BoxFuture<'_, Result<(), String>> {
        let sending = self.request(Method::PUT, &format!("/v1/client/logs/copies?node_id={node}"), records);
        let outcome = move |response: Response<Body>| match response.status() {
            StatusCode::OK => Ok(()),
            other => Err(format!("node {} does not take them ({other})", node.short())),
        };
        sending.map(outcome).boxed()
    }
}

impl RemoteNodes for Forwarder {
    fn send(&self, method: Method, target: &str) -> BoxFuture<'_, Response<Body>> {
        self.request(method, target, Vec::new())
    }

    fn put(&self, target: &str, body: Vec<u8>) -> BoxFuture<'_, Response<Body>> {
        self.request(Method::PUT, target, body)
    }
}

impl Forwarder {
    /// Sends a request of this agent itself. The servers give the agent of a node only the rights of that node.
    pub fn request(&self, method: Method, target: &str, body: Vec<u8>) -> BoxFuture<'_, Response<Body>> {
        match Request::builder().method(method).uri(target).body(Body::from(body)) {
            Ok(request) => self.serve(Principal::Agent, request),
            Err(error) => std::future::ready(text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())).boxed(),
        }
    }

    async fn read_from_node(&self, target: String) -> Result<DataStream, NoData> {
        data_in(self.request(Method::GET, &target, Vec::new()).await)
    }
}

fn data_in(response: Response<Body>) -> Result<DataStream, NoData> {
    match response.status() {
        StatusCode::OK => Ok(response.into_body().into_data_stream().map_err(std::io::Error::other).boxed()),
        StatusCode::BAD_REQUEST => Err(NoData::StillRuns),
        other => Err(NoData::Unreachable(format!("its node does not answer ({other})"))),
    }
}
