//! Carries the encrypted datagrams of the cluster network between nodes that cannot reach each other directly.
//!
//! A node keeps one request open at each server, on a connection of its own, so that heartbeats never wait behind datagrams. Both bodies
//! are streams of frames. Servers do not forward to each other.

mod frames;
mod hub;
#[cfg(test)]
mod tests;

use hyper::Request;
use tokio::sync::mpsc;

use super::{Channel, RpcError};
use pannier_model::NodeId;

pub use frames::{Datagram, Decoder, MAX_DATAGRAM, Reader};
pub use hub::RelayHub;

pub const PATH: &str = "/v1/relay";

/// In the request: the calling node. The certificate of a server does not name the node in its process.
const NODE_HEADER: &str = "x-pannier-node";

/// A node's end of the relay of one server.
pub struct RelayConnection {
    /// A short queue. Use `try_send`, and drop what does not fit.
    pub sender: mpsc::Sender<Datagram>,
    pub reader: Reader,
}

impl Channel {
    /// Connects `node` to the relay of this server.
    pub async fn relay(&self, node: NodeId) -> Result<RelayConnection, RpcError> {
        let (sender, body) = frames::queue();
        let request = Request::post(PATH).header(NODE_HEADER, node.to_string()).body(body);
        let response = self.send(request.map_err(|error| RpcError::Failed(error.to_string()))?).await?;
        if !response.status().is_success() {
            return Err(RpcError::Forbidden(format!("the server refuses the relay: {}", response.status())));
        }
        Ok(RelayConnection { sender, reader: Reader::new(response.into_body()) })
    }
}
