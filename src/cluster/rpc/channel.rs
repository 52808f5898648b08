//! The connection to one peer. It is opened at the first use, and again after it broke.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio_rustls::TlsConnector;

use super::body::{self, Body, MAX_MESSAGE};
use super::{Message, PROTOCOL, PROTOCOL_HEADER, RpcError, keep_alive};
#[cfg(any(test, feature = "testing"))]
use pannier_codec::LEVEL;
use pannier_http2::{CONNECTION_WINDOW, Coalescing, STREAM_WINDOW};
use pannier_model::security::Identity;
use pannier_tls::{ClockComparison, PeerCertificate, SERVER_NAME, TlsContext, level_of};
use pannier_util::errors::root_cause;
use pannier_util::sync::lock;
use pannier_util::task::{self, OwnedTask};

/// Time-out for TCP connection and TLS handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A channel to one peer. Clones share the connection.
#[derive(Clone)]
pub struct Channel {
    inner: Arc<Inner>,
}

struct Inner {
    /// `host:port`. Also appears in error messages.
    address: String,
    dial: Dial,
    attempt: Mutex<Option<Attempt>>,
}

/// The latest attempt to connect, and then its result.
type Attempt = Shared<BoxFuture<'static, Result<Connection, RpcError>>>;

type Opening = OwnedTask<Result<Connection, RpcError>>;

#[derive(Clone)]
pub(super) struct Connection {
    pub sender: SendRequest<Body>,
    /// The newest schema level that both sides understand.
    pub level: u32,
}

#[derive(Clone)]
enum Dial {
    /// Over mTLS. If `expected` is set, the peer must prove that identity: a wrong address must not split a cluster.
    Member { tls: TlsContext, expected: Option<Identity>, is_metered: bool },
    /// Over mTLS to a node, which must prove its identity.
    Neighbour { tls: TlsContext, expected: Identity },
    /// Over TLS with other settings and without a certificate of our own, to join a cluster.
    Anonymous(Arc<ClientConfig>),
    /// The peer opened the connection, so it cannot be opened again from this side.
    Given { used: Arc<Notify> },
    /// Without a connection: a simulation delivers whole messages.
    #[cfg(any(test, feature = "testing"))]
    Simulated(Arc<dyn Wire>),
}

/// Delivers a request to a peer in a simulation and returns its response.
#[cfg(any(test, feature = "testing"))]
pub trait Wire: Send + Sync {
    fn round_trip(&self, path: &str, body: Bytes) -> BoxFuture<'static, Result<(StatusCode, Bytes), RpcError>>;
}

impl Channel {
    pub fn new(address: impl Into<String>, tls: TlsContext, expected: Option<Identity>) -> Self {
        Self::with(address.into(), Dial::Member { tls, expected, is_metered: false }, None)
    }

    /// A channel to a server over a metered link. It has no keep-alive: only heartbeats on it find out that the server is gone.
    pub(super) fn metered(address: &str, tls: TlsContext) -> Self {
        Self::with(address.to_owned(), Dial::Member { tls, expected: None, is_metered: true }, None)
    }

    pub fn to_neighbour(address: String, tls: TlsContext, expected: Identity) -> Self {
        Self::with(address, Dial::Neighbour { tls, expected }, None)
    }

    /// A channel to a cluster that this machine has not joined yet.
    pub fn anonymous(address: impl Into<String>, config: Arc<ClientConfig>) -> Self {
        Self::with(address.into(), Dial::Anonymous(config), None)
    }

    /// A channel over a connection that the peer opened. `used` is notified before each request, so `opening` can wait for the first.
    pub(super) fn given(address: String, opening: Opening, used: Arc<Notify>) -> Self {
        Self::with(address, Dial::Given { used }, Some(attempt_of(opening)))
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn simulated(address: impl Into<String>, wire: Arc<dyn Wire>) -> Self {
        Self::with(address.into(), Dial::Simulated(wire), None)
    }

    fn with(address: String, dial: Dial, attempt: Option<Attempt>) -> Self {
        Self { inner: Arc::new(Inner { address, dial, attempt: Mutex::new(attempt) }) }
    }

    pub fn address(&self) -> &str {
        &self.inner.address
    }

    /// Sends a message and returns the response. `timeout` includes the time to connect. Fields that the peer is too old to know are left
    /// out.
    ///
    /// # Errors
    /// The peer's error, or [`RpcError::Unreachable`] or [`RpcError::Timeout`]. After the latter two the request may have been carried out.
    pub async fn call<Q, A>(&self, path: &str, message: Q, timeout: Duration) -> Result<A, RpcError>
    where
        Q: Serialize + DeserializeOwned,
        A: Serialize + DeserializeOwned,
    {
        let exchange = async {
            // If an older build replaces the peer after this line, it refuses the message and the caller tries again.
            let bytes = body::encode(&Message(message), self.level().await?)?;
            self.answer_to(path, body::full(bytes)).await
        };
        self.in_time(exchange, timeout).await
    }

    /// Like [`Self::call`], with a streamed body.
    pub async fn exchange<A: Serialize + DeserializeOwned>(&self, path: &str, body: Body, timeout: Duration) -> Result<A, RpcError> {
        self.in_time(self.answer_to(path, body), timeout).await
    }

    /// The schema level that the peer understands. Connects if necessary.
    pub async fn level(&self) -> Result<u32, RpcError> {
        #[cfg(any(test, feature = "testing"))]
        if let Dial::Simulated(_) = &self.inner.dial {
            return Ok(LEVEL);
        }
        Ok(self.connection().await?.level)
    }

    async fn in_time<A>(&self, exchange: impl Future<Output = Result<A, RpcError>>, timeout: Duration) -> Result<A, RpcError> {
        tokio::time::timeout(timeout, exchange).await.unwrap_or_else(|_| Err(RpcError::Timeout(self.inner.address.clone())))
    }

    async fn answer_to<A: Serialize + DeserializeOwned>(&self, path: &str, body: Body) -> Result<A, RpcError> {
        let (status, bytes) = self.round_trip(path, body).await?;
        if status == StatusCode::OK {
            return Ok(body::decode::<A>(&bytes)?.0);
        }
        Err(body::decode::<RpcError>(&bytes).map_or_else(|_| RpcError::Failed(format!("the server answered {status}")), |error| error.0))
    }

    async fn round_trip(&self, path: &str, body: Body) -> Result<(StatusCode, Bytes), RpcError> {
        #[cfg(any(test, feature = "testing"))]
        if let Dial::Simulated(wire) = &self.inner.dial {
            return wire.round_trip(path, body::gathered(body).await?).await;
        }
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = uri(path)?;
        let response = self.send(request).await?;
        let status = response.status();
        Ok((status, body::whole(response.into_body(), MAX_MESSAGE).await?))
    }

    /// Sends an HTTP request with its path and query, and returns the response as soon as its head has arrived. The body streams.
    ///
    /// # Errors
    /// [`RpcError::Unreachable`]: the request may have been carried out.
    pub async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>, RpcError> {
        if request.method() != Method::CONNECT {
            let target = request.uri().path_and_query().map_or("/", |target| target.as_str()).to_owned();
            *request.uri_mut() = uri(&target)?;
        }
        *request.version_mut() = hyper::Version::HTTP_2;
        request.headers_mut().insert(PROTOCOL_HEADER, HeaderValue::from_static(PROTOCOL));
        // The header describes one connection, so it is not forwarded.
        request.headers_mut().remove(keep_alive::METERED_HEADER);
        if self.inner.dial.is_metered() {
            request.headers_mut().insert(keep_alive::METERED_HEADER, HeaderValue::from_static("1"));
        }
        let sent = self.connection().await?.sender.send_request(request).await;
        sent.map_err(|error| RpcError::Unreachable(format!("{}: {error}", self.inner.address)))
    }

    /// Whether the channel has no open connection and is not connecting.
    pub fn is_broken(&self) -> bool {
        lock(&self.inner.attempt).as_ref().is_none_or(has_failed)
    }

    /// Whether the peer's machine refuses a new connection within `timeout`, as it does when no process listens. Nothing is sent.
    pub async fn is_refused(&self, timeout: Duration) -> bool {
        let probe = async {
            #[cfg(any(test, feature = "testing"))]
            if let Dial::Simulated(wire) = &self.inner.dial {
                return wire.round_trip("/", Bytes::new()).await.is_err();
            }
            TcpStream::connect(self.address()).await.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
        };
        tokio::time::timeout(timeout, probe).await.unwrap_or(false)
    }

    /// All callers share one attempt to connect. It continues in its own task when they time out. Otherwise a distant peer could never be
    /// reached with a short time-out.
    async fn connection(&self) -> Result<Connection, RpcError> {
        if let Dial::Given { used } = &self.inner.dial {
            used.notify_one();
        }
        let attempt = {
            let mut current = lock(&self.inner.attempt);
            current.take_if(|attempt| has_failed(attempt));
            current.get_or_insert_with(|| self.connect()).clone()
        };
        attempt.await
    }

    fn connect(&self) -> Attempt {
        let (dial, address) = (self.inner.dial.clone(), self.inner.address.clone());
        attempt_of(OwnedTask::spawn(async move {
            let dialled = tokio::time::timeout(CONNECT_TIMEOUT, dial.open(&address)).await;
            dialled.unwrap_or(Err(RpcError::Timeout(address)))
        }))
    }
}

fn attempt_of(opening: Opening) -> Attempt {
    opening.map(|ended| ended.map_err(|error| RpcError::Failed(error.to_string()))?).boxed().shared()
}

/// Whether the attempt has ended with an error, or its connection was closed since.
fn has_failed(attempt: &Attempt) -> bool {
    let is_closed = |result: &Result<Connection, RpcError>| !result.as_ref().is_ok_and(|open| !open.sender.is_closed());
    // The task may have ended while no caller was waiting, so a clone polls it.
    attempt.clone().now_or_never().as_ref().is_some_and(is_closed)
}

impl Dial {
    fn is_metered(&self) -> bool {
        matches!(self, Dial::Member { is_metered: true, .. })
    }

    async fn open(&self, address: &str) -> Result<Connection, RpcError> {
        let unreachable = |reason: String| RpcError::Unreachable(format!("{address}: {reason}"));
        let (config, expected) = match self {
            Dial::Member { tls, expected, .. } => (tls.client(), *expected),
            Dial::Neighbour { tls, expected } => {
                (tls.neighbour_client().map_err(|error| RpcError::Failed(error.to_string()))?, Some(*expected))
            }
            Dial::Anonymous(config) => (Arc::clone(config), None),
            Dial::Given { .. } => return Err(unreachable("the connection is closed".to_owned())),
            #[cfg(any(test, feature = "testing"))]
            Dial::Simulated(_) => return Err(unreachable("a simulation has no connections".to_owned())),
        };
        let stream = TcpStream::connect(address).await.map_err(|error| unreachable(error.to_string()))?;
        let set_up = if self.is_metered() { keep_alive::set_up_metered(&stream) } else { keep_alive::set_up(&stream) };
        set_up.map_err(|error| unreachable(error.to_string()))?;
        let name = ServerName::try_from(SERVER_NAME).map_err(|error| RpcError::Failed(error.to_string()))?;
        let stream = TlsConnector::from(config).connect(name, stream).await.map_err(|error| {
            unreachable(ClockComparison::of_handshake(&error).map_or_else(|| error.to_string(), |clock| clock.to_string()))
        })?;
        if let Some(expected) = expected {
            let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            let found = certificate.and_then(|der| PeerCertificate::parse(der).ok()).map(|peer| peer.identity);
            if found != Some(expected) {
                let found = found.map_or_else(|| "a stranger".to_owned(), |identity| identity.to_string());
                return Err(unreachable(format!("{found} answers there instead of {expected}")));
            }
        }
        let level = level_of(stream.get_ref().1.alpn_protocol());
        let peer = address.to_owned();
        let log_end = move |ended: hyper::Result<()>| {
            if let Err(error) = ended {
                tracing::debug!(peer, reason = root_cause(&error), "connection ended");
            }
        };
        let sender = handshake(stream, log_end).await.map_err(|error| unreachable(error.to_string()))?;
        Ok(Connection { sender, level })
    }
}

fn uri(target: &str) -> Result<hyper::Uri, RpcError> {
    format!("https://{SERVER_NAME}{target}").parse().map_err(|_| RpcError::Failed(format!("bad path {target:?}")))
}

/// Starts HTTP/2 as the client. A task transfers the data until the last sender and the last response body are dropped, or the peer closes
/// the connection. It is detached because a body may stream for longer than its channel exists.
pub(super) async fn handshake<T: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    stream: T,
    on_end: impl FnOnce(hyper::Result<()>) + Send + 'static,
) -> hyper::Result<SendRequest<Body>> {
    let (sender, connection) = Builder::new(TokioExecutor::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .handshake(TokioIo::new(Coalescing::client(stream)))
        .await?;
    task::detach(connection.map(on_end));
    Ok(sender)
}
