//! Serves the API and the web interface to the proxy of the ingress (`ingress.api_hosts`).
//!
//! ```text
//!  client -- HTTPS --> proxy -- Unix socket --> its agent -- without a server: mTLS --> a server
//! ```
//!
//! An agent without a server passes whole connections on. So pages and WebSockets work there too, and no request gets the node's rights.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::{Method, Request, Response, StatusCode, Uri};
use axum::middleware::Next;
use bytes::BytesMut;
use futures_util::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::net::UnixListener;
use tracing::debug;

use crate::Front;
use crate::forwarding::wire;
use crate::internal_routes::INGRESS_CONNECTION;
use crate::response::text;
use pannier_api::{Remote, Stream};
use pannier_model::NodeId;
use pannier_rpc::{Channel, RemoteLink};
use pannier_server::Server;
use pannier_tls::TlsContext;
use pannier_util::accept;
use pannier_util::task::{OwnedTask, TaskSet};

/// The proxy sets this header in every request, whatever its client has sent.
const CLIENT_ADDRESS: &str = "x-real-ip";

/// In bytes.
const BUFFER: usize = 16 << 10;

impl Front {
    /// The API and the web interface for connections of a proxy.
    pub fn ingress_router(self: &Arc<Self>) -> Router {
        self.network_router().layer(axum::middleware::from_fn(|mut request: Request<Body>, next: Next| async move {
            let client = request.headers().get(CLIENT_ADDRESS).and_then(|value| value.to_str().ok()?.parse::<IpAddr>().ok());
            let Some(client) = client else { return text(StatusCode::BAD_REQUEST, "the ingress has not named its client") };
            request.extensions_mut().insert(Remote::of_ingress(client));
            next.run(request).await
        }))
    }

    /// On a server: serves a connection that [`relay_ingress`] passes on. The bodies of request and response are its two directions.
    pub(crate) fn serve_relayed(self: &Arc<Self>, server: &Server, node: NodeId, request: Request<Body>) -> Response<Body> {
        if server.config().api_hosts.is_empty() || server.check_ingress(node).is_err() {
            return text(StatusCode::FORBIDDEN, "this server serves no API to the ingress of this node");
        }
        let (near, far) = tokio::io::duplex(BUFFER);
        let (reader, writer) = tokio::io::split(Box::new(near) as Box<dyn Stream>);
        let (router, input) = (self.ingress_router(), request.into_body());
        let serving = OwnedTask::spawn(async move {
            tokio::join!(pannier_api::serve_stream(Box::new(far), router), write_body(input, writer));
        });
        Response::new(read_body(reader, Some(serving)))
    }
}

/// On an agent without a server: passes each connection of the proxy on to the node's current server. Never returns.
pub async fn relay_ingress(listener: UnixListener, link: Arc<RemoteLink>, tls: TlsContext) {
    // This is not the node's own connection: clients that do not read their responses must not delay its heartbeats.
    let mut channel = Channel::new("", tls.clone(), None);
    let connections = TaskSet::default();
    loop {
        let (stream, _) = accept::retrying(|| listener.accept()).await;
        let current = link.channel();
        if channel.address() != current.address() {
            channel = Channel::new(current.address(), tls.clone(), None);
        }
        connections.spawn(relay(Box::new(stream), channel.clone()));
    }
}

/// After a failure, the proxy sees that the connection closes, and responds with a 502.
async fn relay(stream: Box<dyn Stream>, channel: Channel) {
    let (reader, writer) = tokio::io::split(stream);
    let mut request = Request::new(read_body(reader, None));
    *request.method_mut() = Method::PUT;
    *request.uri_mut() = Uri::from_static(INGRESS_CONNECTION);
    let output = match wire::send(&channel, request, false).await {
        Ok(response) if response.status() == StatusCode::OK => response.into_body(),
        refused => {
            debug!(server = channel.address(), result = ?refused.map(|response| response.status()), "no server takes a request of the ingress");
            Body::empty()
        }
    };
    write_body(output, writer).await;
}

/// `task` runs as long as the body exists.
fn read_body(reader: ReadHalf<Box<dyn Stream>>, task: Option<OwnedTask>) -> Body {
    Body::from_stream(futures_util::stream::try_unfold((reader, task), |(mut reader, task)| async move {
        let mut piece = BytesMut::with_capacity(BUFFER);
        let length = reader.read_buf(&mut piece).await?;
        Ok::<_, io::Error>((length > 0).then(|| (piece.freeze(), (reader, task))))
    }))
}

async fn write_body(body: Body, mut writer: WriteHalf<Box<dyn Stream>>) {
    let mut pieces = body.into_data_stream();
    while let Some(Ok(piece)) = pieces.next().await {
        if writer.write_all(&piece).await.is_err() {
            return;
        }
    }
    // The other side may have closed the connection already.
    let _ = writer.shutdown().await;
}
