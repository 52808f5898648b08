//! The protocol of the local view: what a node knows about its own allocations, served without the servers.
//!
//! Only root's socket serves it, because tokens cannot be checked without the servers. A request must ask for it with [`HEADER`], so no
//! existing client or script takes it for the state of the cluster. Each response of the local view has the same header.
//!
//! The `alloc` commands and `node status -self` use the local view also while the servers have no leader. `status`, `job status`,
//! `job logs` and the `compose` commands use it only if no server responds.

use axum::http::{HeaderMap, HeaderName, HeaderValue};

pub const HEADER: HeaderName = HeaderName::from_static("x-pannier-local-view");

/// The value of [`HEADER`] in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The local view only if the cluster does not respond.
    Auto,
    Always,
}

/// The value of [`HEADER`] in a response: why it is from the local view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    NoServer,
    /// A server responds, but the cluster has no leader.
    NoLeader,
    /// The request had [`Mode::Always`].
    Requested,
}

impl Mode {
    pub fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Always => "always",
        }
    }

    pub fn parse(value: &HeaderValue) -> Option<Self> {
        [Self::Auto, Self::Always].into_iter().find(|mode| value == mode.name())
    }
}

impl Reason {
    pub fn name(self) -> &'static str {
        match self {
            Self::NoServer => "no-server",
            Self::NoLeader => "no-leader",
            Self::Requested => "requested",
        }
    }

    /// `None` if the response is from the cluster.
    pub fn of_response(headers: &HeaderMap) -> Option<Self> {
        let value = headers.get(HEADER)?;
        [Self::NoServer, Self::NoLeader, Self::Requested].into_iter().find(|reason| value == reason.name())
    }
}
