//! The servers' side of the results of runs. The leader copies them from the nodes into packs ([`pannier_model::kept_result`]), and each
//! server reads them from there.

pub(crate) mod copier;
mod deletion;
mod fetching;
mod losses;
mod packs;
mod reading;
pub(crate) mod retention;

use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;

use crate::Server;
use pannier_model::{AllocId, NodeId, NodeStatus};
use pannier_rpc::results::{ResultCall, ResultResponse};
use pannier_state::State;

pub use pannier_model::run_result::{ResultError, RunOutput};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoResults {
    #[error("the node runs a pannier before 0.18")]
    OlderRelease,
    #[error("the node does not answer")]
    NoResponse,
    /// Some bytes have arrived. The same request continues after them.
    #[error("the transfer was interrupted")]
    Interrupted,
    #[error("{0}")]
    Failed(String),
}

/// The way in which a server reaches the results on nodes.
pub trait NodeResults: Send + Sync + 'static {
    fn read_results(&self, node: NodeId, call: ResultCall) -> BoxFuture<'_, Result<ResultResponse, NoResults>>;

    fn delete_results(&self, node: NodeId, allocations: Vec<AllocId>) -> BoxFuture<'_, Result<(), NoResults>>;
}

#[derive(Default)]
pub(crate) struct Results {
    nodes: OnceLock<Weak<dyn NodeResults>>,
    /// Notified when a request waits for copies.
    wanted: tokio::sync::Notify,
    /// Held from the reading of records or packs until their change is committed.
    pub turn: tokio::sync::Mutex<()>,
}

impl Server {
    /// The reference is weak, because its target has one to the server.
    pub fn connect_results(&self, nodes: Weak<dyn NodeResults>) {
        // There is one agent, which does it once.
        let _ = self.results.nodes.set(nodes);
    }

    /// Whether awaited results get their copies.
    pub(crate) fn copies_results(&self) -> bool {
        self.results.nodes.get().is_some()
    }

    /// Lets the leader copy the awaited results now, without waiting for further ones. Returns whether the cluster copies results.
    pub fn request_result_copies(&self) -> bool {
        self.results.wanted.notify_one();
        self.copies_results()
    }

    fn result_nodes(&self) -> Option<Arc<dyn NodeResults>> {
        self.results.nodes.get().and_then(Weak::upgrade)
    }
}

fn is_reachable(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|node| matches!(node.status, NodeStatus::Ready | NodeStatus::Initializing))
}
