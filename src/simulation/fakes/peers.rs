//! The transfers of volumes between nodes, the orders to restart, and the results of runs. Real agents relay them through the servers.

use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::host::FakeHost;
use crate::network::Address;
use crate::scenario::Feature;
use crate::world::machine_of;
use pannier_model::standby::{Snapshot, SnapshotOffer, SnapshotRequest};
use pannier_model::volume_move::PassRequest;
use pannier_model::{AllocId, NodeId, NodeStatus, VolumeId};
use pannier_node::{DataStream, NoData, NodeError, OtherNodes};
use pannier_rpc::RpcError;
use pannier_rpc::results::{ResultCall, ResultResponse};
use pannier_server::restarts::{NodeRestarts, OrderError, RestartOrder};
use pannier_server::results::{NoResults, NodeResults};

pub const PATH: &str = "/simulation/peer";

const TIMEOUT: Duration = Duration::from_secs(60);

/// A complete copy of a large volume has so many pieces. The source must be reachable for each.
pub(super) const PIECES: usize = 24;
pub(super) const PIECE_TIME: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub enum PeerRequest {
    Pass(#[serde(with = "PassFields")] PassRequest),
    Offer(VolumeId, SnapshotRequest),
    Snapshot(NodeId, Snapshot),
    Piece,
    Restart(AllocId),
    Results(ResultCall),
    DeleteResults(Vec<AllocId>),
    Data(AllocId),
    ReleaseData(AllocId),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "PassRequest")]
struct PassFields {
    number: u32,
    volume: VolumeId,
    base: Option<u64>,
    is_last: bool,
    survey: Vec<u8>,
}

fn failed(error: impl ToString) -> RpcError {
    RpcError::Failed(error.to_string())
}

pub async fn respond(host: Arc<FakeHost>, request: PeerRequest) -> Result<Vec<u8>, RpcError> {
    host.use_disk().await;
    let node = host.context.world().machines[host.machine].node.upgrade().ok_or_else(|| failed("the node does not run"))?;
    match request {
        PeerRequest::Pass(request) => {
            let mut bytes = Vec::new();
            node.volume_pass(request).map_err(failed)?.read_to_end(&mut bytes).map_err(failed)?;
            Ok(bytes)
        }
        PeerRequest::Snapshot(standby, snapshot) => {
            let data = node.send_snapshot(standby, snapshot).await.map_err(failed)?;
            gather(data).await
        }
        PeerRequest::Offer(set, request) => serde_json::to_vec(&node.offer_snapshots(set, request).await.map_err(failed)?).map_err(failed),
        PeerRequest::Restart(allocation) => node.restart_task(allocation, None, false).await.map(|()| Vec::new()).map_err(failed),
        PeerRequest::Results(call) => {
            let response = node.answer_result_call(call).await.map_err(failed)?;
            pannier_codec::encode(&response).map_err(failed)
        }
        PeerRequest::DeleteResults(allocations) => node.delete_results(allocations).await.map(|()| Vec::new()).map_err(failed),
        PeerRequest::Data(allocation) => {
            let mut bytes = Vec::new();
            match node.data(allocation, true).await {
                // An empty response stands for this error.
                Err(NodeError::StillRuns(_)) => {}
                data => drop(data.map_err(failed)?.read_to_end(&mut bytes).map_err(failed)?),
            }
            Ok(bytes)
        }
        PeerRequest::ReleaseData(allocation) => node.release_data(allocation).await.map(|()| Vec::new()).map_err(failed),
        PeerRequest::Piece => Ok(Vec::new()),
    }
}

pub(super) async fn gather(data: DataStream) -> Result<Vec<u8>, RpcError> {
    let pieces: Vec<_> = data.try_collect().await.map_err(failed)?;
    Ok(pieces.concat())
}

impl FakeHost {
    async fn ask(&self, node: NodeId, request: PeerRequest) -> Result<Vec<u8>, RpcError> {
        self.context.network.channel(Address::Node(self.machine), Address::Node(machine_of(node))).call(PATH, request, TIMEOUT).await
    }

    async fn ask_node_of(&self, allocation: AllocId, request: PeerRequest) -> Result<Vec<u8>, NoData> {
        let state = Arc::clone(&self.context.world().state);
        let node = state.allocation(allocation).and_then(|row| state.node(row.node_id)).filter(|node| node.status == NodeStatus::Ready);
        let node = node.ok_or_else(|| NoData::Unreachable("its node is away".to_owned()))?;
        self.ask(node.id, request).await.map_err(|error| NoData::Unreachable(error.to_string()))
    }

    async fn ask_as_server(&self, node: NodeId, request: PeerRequest) -> Result<Vec<u8>, RpcError> {
        self.context.network.channel(Address::Server(self.machine), Address::Node(machine_of(node))).call(PATH, request, TIMEOUT).await
    }

    async fn stream(&self, node: NodeId, request: PeerRequest, is_large: bool) -> Result<DataStream, NoData> {
        let bytes = self.ask(node, request).await.map_err(|error| NoData::Unreachable(error.to_string()))?;
        let host = self.shared();
        let transfer = async move {
            for _ in 0..if is_large { PIECES } else { 0 } {
                tokio::time::sleep(PIECE_TIME).await;
                host.ask(node, PeerRequest::Piece).await.map_err(io::Error::other)?;
            }
            Ok(bytes.into())
        };
        Ok(stream::once(transfer).boxed())
    }

    pub(super) fn is_large_snapshot(&self, snapshot: &Snapshot) -> bool {
        snapshot.base.is_none() && self.is_large(snapshot.volume)
    }

    /// The data has grown since the set-up, which is over when the first step begins.
    fn is_large(&self, id: VolumeId) -> bool {
        let world = self.context.world();
        let has_it = |app| world.app(app).has(Feature::LargeData) && world.volume(app, 0).is_some_and(|volume| volume.id == id);
        !world.episodes.is_empty() && (0..world.apps.len()).any(has_it)
    }
}

impl NodeRestarts for FakeHost {
    fn restart<'a>(&'a self, order: &'a RestartOrder) -> BoxFuture<'a, Result<(), OrderError>> {
        Box::pin(async move {
            let response = self.ask_as_server(order.node, PeerRequest::Restart(order.allocation)).await;
            response.map(drop).map_err(|error| OrderError::Refused(error.to_string()))
        })
    }
}

impl NodeResults for FakeHost {
    fn read_results(&self, node: NodeId, call: ResultCall) -> BoxFuture<'_, Result<ResultResponse, NoResults>> {
        Box::pin(async move {
            let bytes = self.ask_as_server(node, PeerRequest::Results(call)).await.map_err(|_| NoResults::NoResponse)?;
            pannier_codec::decode(&bytes).map_err(|error| NoResults::Failed(error.to_string()))
        })
    }

    fn delete_results(&self, node: NodeId, allocations: Vec<AllocId>) -> BoxFuture<'_, Result<(), NoResults>> {
        Box::pin(async move {
            let response = self.ask_as_server(node, PeerRequest::DeleteResults(allocations)).await;
            response.map(drop).map_err(|_| NoResults::NoResponse)
        })
    }
}

impl OtherNodes for FakeHost {
    fn data_of(&self, allocation: AllocId) -> BoxFuture<'_, Result<DataStream, NoData>> {
        Box::pin(async move {
            let bytes = self.ask_node_of(allocation, PeerRequest::Data(allocation)).await?;
            if bytes.is_empty() { Err(NoData::StillRuns) } else { Ok(stream::once(ready(Ok(bytes.into()))).boxed()) }
        })
    }

    fn release_data_of(&self, allocation: AllocId) -> BoxFuture<'_, Result<(), NoData>> {
        Box::pin(async move { self.ask_node_of(allocation, PeerRequest::ReleaseData(allocation)).await.map(drop) })
    }

    fn pass_of(&self, source: NodeId, request: PassRequest) -> BoxFuture<'_, Result<DataStream, NoData>> {
        let is_large = request.base.is_none() && self.is_large(request.volume);
        Box::pin(self.stream(source, PeerRequest::Pass(request), is_large))
    }

    fn snapshots_of(&self, primary: NodeId, set: VolumeId, request: SnapshotRequest) -> BoxFuture<'_, Result<SnapshotOffer, String>> {
        Box::pin(async move {
            let offer = self.ask(primary, PeerRequest::Offer(set, request)).await.map_err(|error| error.to_string())?;
            serde_json::from_slice(&offer).map_err(|error| error.to_string())
        })
    }

    fn snapshot_data(&self, primary: NodeId, standby: NodeId, snapshot: &Snapshot) -> BoxFuture<'_, Result<DataStream, NoData>> {
        Box::pin(self.stream(primary, PeerRequest::Snapshot(standby, snapshot.clone()), self.is_large_snapshot(snapshot)))
    }

    fn send_logs(&self, _: NodeId, _: Vec<u8>) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(ready(Err("simulated tasks write no logs".to_owned())))
    }
}
