//! Sends requests from a server to a node over the connection that the node opened. The node opens a `CONNECT` stream and serves HTTP/2
//! inside it. A node behind NAT is thus reachable without a port of its own.

use std::fmt::Display;
use std::io::Cursor;
use std::sync::Arc;

use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::service::Service;
use hyper::upgrade::Upgraded;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt as _;
use tokio::sync::Notify;

use super::body::{self, Body};
use super::channel::{Channel, Connection, handshake};
use super::listener::{MAX_STREAMS, http2_server};
use super::{PROTOCOL, PROTOCOL_HEADER, RpcError, rejection};
use pannier_codec::FIRST_LEVEL;
use pannier_http2::Coalescing;
use pannier_model::NodeId;
use pannier_util::errors::root_cause;
use pannier_util::task::OwnedTask;

/// Limit of what a node sends through its tunnel before the first request, in bytes. It sends only its HTTP/2 settings.
const MAX_UNREQUESTED: usize = 1024;

/// Names the node of a tunnel that is opened with the certificate of a server.
pub const NODE_HEADER: &str = "pannier-node";

impl Channel {
    /// The node's side: opens a tunnel to the server. `node` is only needed if the certificate does not name it.
    pub async fn tunnel(&self, node: Option<NodeId>) -> Result<Upgraded, RpcError> {
        let mut request = Request::new(body::empty());
        *request.method_mut() = Method::CONNECT;
        *request.uri_mut() = hyper::Uri::from_static("node.pannier.internal:1");
        request.headers_mut().insert(PROTOCOL_HEADER, HeaderValue::from_static(PROTOCOL));
        if let Some(value) = node.and_then(|node| HeaderValue::from_str(&node.to_string()).ok()) {
            request.headers_mut().insert(NODE_HEADER, value);
        }
        let response = self.send(request).await?;
        if !response.status().is_success() {
            return Err(RpcError::Forbidden(format!("the server refuses the tunnel: {}", response.status())));
        }
        hyper::upgrade::on(response).await.map_err(|error| RpcError::Unreachable(format!("{}: {error}", self.address())))
    }
}

/// The node's side: answers requests with `service` until the tunnel breaks.
pub async fn serve_tunnel<S, E>(stream: Upgraded, service: S) -> hyper::Result<()>
where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = E> + Send + 'static,
    S::Future: Send + 'static,
    E: std::error::Error + Send + Sync + 'static,
{
    let stream = TokioIo::new(Coalescing::server(TokioIo::new(stream)));
    http2_server(MAX_STREAMS).serve_connection(stream, service).await
}

/// The server's side: accepts the tunnel that `request` asks for. The future returns the stream when the tunnel is open.
pub fn tunnel_of(request: Request<Incoming>) -> (Response<Body>, impl Future<Output = Result<Upgraded, hyper::Error>> + Send) {
    if request.method() != Method::CONNECT {
        let response = rejection(&RpcError::Protocol("a tunnel is asked for with CONNECT".to_owned()));
        return (response, hyper::upgrade::on(request));
    }
    (Response::new(body::empty()), hyper::upgrade::on(request))
}

/// The server's side: a channel to the node through its tunnel. `name` appears in error messages.
///
/// HTTP/2 starts with the first request, because its buffers take more than 30 kB and most tunnels are never used.
pub fn tunnel_channel(stream: Upgraded, name: String) -> Channel {
    let used = Arc::new(Notify::new());
    let (first_use, node) = (Arc::clone(&used), name.clone());
    let opening = OwnedTask::spawn(async move {
        let unreachable = |reason: &dyn Display| RpcError::Unreachable(format!("{node}: {reason}"));
        let (mut reader, writer) = tokio::io::split(TokioIo::new(stream));
        // Only reading shows that the node has closed the tunnel.
        let mut received = Vec::new();
        loop {
            tokio::select! {
                biased;
                read = reader.read_buf(&mut received) => {
                    if read.map_err(|error| unreachable(&error))? == 0 || received.len() > MAX_UNREQUESTED {
                        return Err(unreachable(&"the connection is closed"));
                    }
                }
                () = first_use.notified() => break,
            }
        }
        let stream = tokio::io::join(Cursor::new(received).chain(reader), writer);
        let peer = node.clone();
        let log_end = move |ended: hyper::Result<()>| match ended {
            Ok(()) => tracing::debug!(peer, "the tunnel of a node was closed"),
            Err(error) => tracing::info!(peer, reason = root_cause(&error), "the tunnel of a node has ended"),
        };
        let sender = Box::pin(handshake(stream, log_end)).await.map_err(|error| unreachable(&error))?;
        // A tunnel carries streamed requests. Messages would use the schema of the first release.
        Ok(Connection { sender, level: FIRST_LEVEL })
    });
    Channel::given(name, opening, used)
}
