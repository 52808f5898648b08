//! The server's side of the relay.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hyper::body::Incoming;
use hyper::{Request, Response};
use tokio::sync::mpsc::Sender;

use super::NODE_HEADER;
use super::frames::{self, Datagram, Reader};
use crate::{Body, Caller, RpcError, rejection};
use pannier_model::NodeId;
use pannier_util::sync::lock;
use pannier_util::task;

/// The connections of each node, the newest last. A node has several if it knows the server by several addresses, or until a dead one
/// times out.
type Connections = BTreeMap<NodeId, Vec<Sender<Datagram>>>;

/// Passes datagrams between the nodes that are connected to this server.
#[derive(Default)]
pub struct RelayHub(Mutex<Connections>);

impl RelayHub {
    /// Answers a request to [`super::PATH`]. The connection ends with the first datagram for which `is_member` is false.
    pub fn serve(self: Arc<Self>, caller: Caller, request: Request<Incoming>, is_member: Box<dyn Fn() -> bool + Send>) -> Response<Body> {
        let named = request.headers().get(NODE_HEADER).and_then(|value| value.to_str().ok()?.parse::<NodeId>().ok());
        let may_speak_for = |node: &NodeId| caller.identity.is_some_and(|identity| identity.node().is_none_or(|own| own == *node));
        let Some(node) = named.filter(may_speak_for) else {
            return rejection(&RpcError::Forbidden("a node may use the relay only under its own ID".to_owned()));
        };
        let (sender, body) = frames::queue();
        lock(&self.0).entry(node).or_default().push(sender.clone());
        let mut reader = Reader::new(request.into_body());
        // The task ends with the request's body, and so with the connection.
        task::detach(async move {
            while let Some(Datagram { node: receiver, bytes }) = reader.receive().await {
                if !is_member() {
                    break;
                }
                if let Some(queue) = lock(&self.0).get(&receiver).and_then(|queues| queues.last()) {
                    // A slow receiver loses datagrams, and delays nobody else.
                    let _ = queue.try_send(Datagram { node, bytes });
                }
                // One piece of the body has many datagrams. The receiver's task must get a turn before its queue is full.
                tokio::task::coop::consume_budget().await;
            }
            lock(&self.0).retain(|_, queues| {
                queues.retain(|queue| !queue.same_channel(&sender));
                !queues.is_empty()
            });
        });
        Response::new(body)
    }
}
