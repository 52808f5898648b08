//! The servers' side of the results of runs. The leader copies them from the nodes into packs ([`pannier_model::kept_result`]), and each
//! server reads them from there.

pub(crate) mod copier;
mod deletion;
mod losses;
mod packs;
mod reading;
pub(crate) mod retention;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;

use crate::Server;
use pannier_model::run_result::{NodeResult, ResultRequest};
use pannier_model::{AllocId, NodeId, NodeStatus, kept_result};
use pannier_state::State;
use pannier_util::task::OwnedTask;

pub use pannier_model::run_result::{ResultError, RunOutput};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoResults {
    #[error("the node runs a pannier before 0.18")]
    OlderRelease,
    #[error("the node does not answer")]
    NoResponse,
    #[error("{0}")]
    Failed(String),
}

/// The way in which a server reaches the results on nodes.
pub trait NodeResults: Send + Sync + 'static {
    /// The results for the beginning of `request.wanted`.
    fn read_results(&self, node: NodeId, request: ResultRequest) -> BoxFuture<'_, Result<Vec<NodeResult>, NoResults>>;

    fn delete_results(&self, node: NodeId, allocations: Vec<AllocId>) -> BoxFuture<'_, Result<(), NoResults>>;
}

#[derive(Default)]
pub(crate) struct Results {
    nodes: OnceLock<Weak<dyn NodeResults>>,
    /// The copier has decided to begin the use of [`kept_result::SINCE`].
    has_begun: AtomicBool,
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
        let has_level = self.results.has_begun.load(Ordering::Relaxed) || self.raft().level_in_use() >= kept_result::SINCE;
        has_level && self.results.nodes.get().is_some()
    }

    fn result_nodes(&self) -> Option<Arc<dyn NodeResults>> {
        self.results.nodes.get().and_then(Weak::upgrade)
    }

    /// Returns at least one result.
    async fn ask_for_results(&self, node: NodeId, request: ResultRequest) -> Result<Vec<NodeResult>, NoResults> {
        let nodes = self.result_nodes().ok_or(NoResults::NoResponse)?;
        // In a task of its own, the request does not count as part of a user's request in the audit log.
        let asking = OwnedTask::spawn(async move { nodes.read_results(node, request).await });
        let results = asking.await.map_err(|_| NoResults::NoResponse)??;
        if results.is_empty() { Err(NoResults::NoResponse) } else { Ok(results) }
    }
}

fn is_reachable(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|node| matches!(node.status, NodeStatus::Ready | NodeStatus::Initializing))
}
