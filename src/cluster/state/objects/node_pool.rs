//! The table of node pools.

use std::sync::Arc;

use super::Object;
use crate::{Rejection, State};
use pannier_model::Text;
use pannier_model::node_pool::{BUILT_IN, NodePool};

impl Object for NodePool {
    type Key = Text;

    const NOUN: &str = "node pool";
    const SINCE: u32 = 1;

    fn key(&self) -> Text {
        self.name.clone()
    }

    fn check_put(&self, _: &State) -> Result<(), Rejection> {
        if BUILT_IN.contains(&&*self.name) { Err(Rejection::NodePoolBuiltIn(self.name.clone())) } else { Ok(()) }
    }

    /// Rejected while the pool has a node, or a job that is not dead.
    fn check_delete(&self, state: &State) -> Result<(), Rejection> {
        let in_use = |what: &str| Rejection::NodePoolInUse { name: self.name.clone(), what: what.into() };
        if state.nodes().any(|node| node.pool == self.name) {
            return Err(in_use("nodes"));
        }
        if state.unfinished_jobs().any(|job| job.node_pool == self.name) {
            return Err(in_use("jobs"));
        }
        Ok(())
    }

    fn not_found(name: &Text) -> Rejection {
        if BUILT_IN.contains(&&**name) { Rejection::NodePoolBuiltIn(name.clone()) } else { Rejection::NodePoolNotFound }
    }

    #[cfg(test)]
    fn sample() -> Self {
        Self { name: "gpu".into(), ..Self::default() }
    }
}

impl State {
    /// The pool with this name, if it was created explicitly.
    pub fn node_pool(&self, name: &str) -> Option<&Arc<NodePool>> {
        self.named(name)
    }
}
