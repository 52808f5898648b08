//! Accepts connections of members, and of machines without a certificate that want to join.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::body::{Body, CallerLevel, rejection};
use super::keep_alive::{Accepted, METERED_HEADER};
use super::{PROTOCOL, PROTOCOL_HEADER, RpcError, keep_alive};
use pannier_http2::{CONNECTION_WINDOW, Coalescing, STREAM_WINDOW};
use pannier_model::security::Identity;
use pannier_tls::{PeerCertificate, TlsContext, level_of};
use pannier_util::accept;
use pannier_util::clock::Timestamp;

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// The identity in the certificate; `None` without a certificate.
    pub identity: Option<Identity>,
    pub address: SocketAddr,
}

/// Answers requests, and decides what each caller may ask for.
pub trait Handler: Send + Sync + 'static {
    fn handle(self: Arc<Self>, caller: Caller, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>>;
}

/// Forwarded requests share a connection with heartbeats. So it has room for a waiting request on each connection to an agent's API.
pub(crate) const MAX_STREAMS: u32 = 16_384;

/// Limits for the connections of peers.
#[derive(Clone, Debug)]
pub struct ListenerConfig {
    pub max_connections: usize,
    /// Limit of concurrent handshakes, because they take CPU time.
    pub max_handshakes: usize,
    pub handshake_timeout: Duration,
    /// Limit of concurrent requests on one connection.
    pub max_streams: u32,
}

impl Default for ListenerConfig {
    fn default() -> Self {
        Self { max_connections: 20_000, max_handshakes: 64, handshake_timeout: Duration::from_secs(5), max_streams: MAX_STREAMS }
    }
}

/// A caller without a certificate only sends a request to join, so its connection is closed after this time.
const ANONYMOUS_TIMEOUT: Duration = Duration::from_secs(30);

/// Listens on the port for nodes and servers.
pub struct Listener {
    listener: TcpListener,
    tls: TlsContext,
    config: ListenerConfig,
}

impl Listener {
    pub fn new(listener: TcpListener, tls: TlsContext, config: ListenerConfig) -> Self {
        Self { listener, tls, config }
    }

    /// Serves until the future is dropped, which also ends all connections.
    pub async fn serve(self, handler: Arc<impl Handler>) {
        let connections = Arc::new(Semaphore::new(self.config.max_connections));
        let handshakes = Arc::new(Semaphore::new(self.config.max_handshakes));
        let mut tasks = JoinSet::new();
        loop {
            let (stream, address) = tokio::select! {
                accepted = accept::retrying(|| self.listener.accept()) => accepted,
            Some(_) = tasks.join_next() => continue,
            };
            // Connections over the limit are closed without a response.
            let Ok(place) = Arc::clone(&connections).try_acquire_owned() else { continue };
            let connection = Connection {
                acceptor: TlsAcceptor::from(self.tls.node_server()),
                config: self.config.clone(),
                handshakes: Arc::clone(&handshakes),
                address,
                _place: place,
            };
            let handler = Arc::clone(&handler);
            tasks.spawn(async move {
                if let Err(reason) = connection.run(stream, handler).await {
                    tracing::debug!(%address, reason, "connection ended");
                }
            });
        }
    }
}

struct Connection {
    acceptor: TlsAcceptor,
    config: ListenerConfig,
    handshakes: Arc<Semaphore>,
    address: SocketAddr,
    _place: OwnedSemaphorePermit,
}

impl Connection {
    /// Each member has such a future for as long as it is connected, so the large parts that it needs only at first are boxed.
    async fn run(self, stream: TcpStream, handler: Arc<impl Handler>) -> Result<(), String> {
        let is_metered = Arc::new(AtomicBool::new(false));
        let accepting = Box::pin(self.accept(stream, Arc::clone(&is_metered)));
        let stream = tokio::time::timeout(self.config.handshake_timeout, accepting).await.map_err(|_| "handshake timed out")??;
        let level = CallerLevel(level_of(stream.get_ref().1.alpn_protocol()));
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let peer = certificate.map(|der| PeerCertificate::parse(der)).transpose().map_err(|error| error.to_string())?;
        let caller = Caller { identity: peer.map(|peer| peer.identity), address: self.address };
        // The connection must not outlive the certificate.
        let stay = peer.map_or(ANONYMOUS_TIMEOUT, |peer| peer.not_after.since(Timestamp::now()));
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(level);
            if request.headers().contains_key(METERED_HEADER) {
                is_metered.store(true, Ordering::Relaxed);
            }
            let response = handle(Arc::clone(&handler), caller, request);
            async move { Ok::<_, Infallible>(response.await) }
        });
        let serving = http2_server(self.config.max_streams).serve_connection(TokioIo::new(Coalescing::server(stream)), service);
        tokio::time::timeout(stay, serving).await.map_err(|_| "its time is over")?.map_err(|error| error.to_string())
    }

    async fn accept(&self, stream: TcpStream, is_metered: Arc<AtomicBool>) -> Result<Box<TlsStream<Accepted>>, String> {
        keep_alive::set_up(&stream).map_err(|error| error.to_string())?;
        // Waits for the first byte, so that silent connections take no place among the handshakes.
        stream.peek(&mut [0]).await.map_err(|error| error.to_string())?;
        let _turn = self.handshakes.acquire().await.map_err(|error| error.to_string())?;
        self.acceptor.accept(Accepted::new(stream, is_metered)).await.map(Box::new).map_err(|error| error.to_string())
    }
}

/// The settings for the server's end of a connection or tunnel.
pub(super) fn http2_server(max_streams: u32) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).max_concurrent_streams(max_streams);
    builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
    builder
}

fn handle(handler: Arc<impl Handler>, caller: Caller, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
    let version = request.headers().get(PROTOCOL_HEADER).and_then(|value| value.to_str().ok());
    if version != Some(PROTOCOL) {
        let theirs = version.unwrap_or("none");
        let error = RpcError::Protocol(format!("this server speaks version {PROTOCOL} of the protocol, the caller {theirs}"));
        return std::future::ready(rejection(&error)).boxed();
    }
    handler.handle(caller, request)
}
