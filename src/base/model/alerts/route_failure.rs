//! A route whose requests keep failing. Ingress nodes report it to the leader, which keeps it in memory only.

use serde::{Deserialize, Serialize};

use crate::{AllocId, NodeId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteFailure {
    pub route: String,
    /// The node's recent requests and connections on this route.
    pub requests: u64,
    pub failures: u64,
    /// How most of them failed, in words.
    pub reason: String,
    /// The instance of the last such failure.
    pub allocation: Option<AllocId>,
}

/// What one ingress node reports as wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngressObservation {
    pub node: NodeId,
    pub failures: Vec<RouteFailure>,
    /// The IDs of the routes that it cannot serve, each with the reason.
    pub problems: Vec<(String, String)>,
}
