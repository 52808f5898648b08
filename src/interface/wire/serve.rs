//! Accepts connections with HTTP/1.1 and HTTP/2 on one port. There are limits for their number, for the time until a request's head has
//! arrived, and for the time to finish requests when the agent stops.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Extension;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use super::first_request::FirstRequest;
use pannier_util::accept;
use pannier_util::sync::lock;

/// Limits for connections.
#[derive(Clone, Debug)]
pub struct ServeConfig {
    pub max_connections: usize,
    /// For each remote address (`limits.http_max_conns_per_client`). 0 means no limit.
    pub max_connections_per_client: usize,
    /// Time-out for the head of the first request.
    pub header_read_timeout: Duration,
    /// Time-out for the head of each later request. It is long, because proxies and connection pools keep unused connections for minutes.
    pub idle_timeout: Duration,
    /// Time for running requests to finish after the shutdown has begun.
    pub drain_timeout: Duration,
}

impl Default for ServeConfig {
    fn default() -> Self {
        Self {
            max_connections: 10_000,
            max_connections_per_client: 100,
            header_read_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(300),
            drain_timeout: Duration::from_secs(5),
        }
    }
}

/// The response to a connection above the limit, before it is closed.
const TOO_MANY: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain; charset=utf-8\r\n\
    Content-Length: 44\r\n\
    Connection: close\r\n\r\ntoo many open connections from this address\n";

/// Both directions of an open connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Accepts or rejects connections before any HTTP.
pub trait Guard: Send + Sync + 'static {
    /// Returns the decrypted connection for HTTP. An error closes it. The guard has to limit the time that this takes.
    fn admit(&self, stream: TcpStream, remote: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;

    /// Finds out who has connected. The future is only polled if a request depends on the result.
    fn caller(&self, _stream: &TcpStream, _remote: SocketAddr) -> BoxFuture<'static, Caller> {
        std::future::ready(Caller::Task).boxed()
    }
}

/// Who is at the other end of a connection over loopback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A user or a program of this machine that is no task.
    Operator,
    /// A task, or anybody who cannot be told from one.
    Task,
}

/// The other end of a request's connection. Requests over connections that a [`Guard`] accepted have this extension.
#[derive(Clone)]
pub struct Remote {
    pub address: SocketAddr,
    pub caller: Shared<BoxFuture<'static, Caller>>,
    /// The request came through the ingress, and `address` is that of its client. Even a loopback address then proves nothing.
    pub is_of_ingress: bool,
}

impl Remote {
    pub fn of_ingress(client: IpAddr) -> Self {
        Self { address: SocketAddr::new(client, 0), caller: std::future::ready(Caller::Task).boxed().shared(), is_of_ingress: true }
    }
}

/// Serves `router` until `shutdown` resolves. Running requests can then finish within the drain time-out.
pub async fn serve(listener: TcpListener, router: axum::Router, config: ServeConfig, shutdown: impl Future<Output = ()>) {
    serve_guarded(listener, router, config, None, shutdown).await;
}

/// As [`serve`], with a guard for each connection.
pub async fn serve_guarded(
    listener: TcpListener,
    router: axum::Router,
    config: ServeConfig,
    guard: Option<Arc<dyn Guard>>,
    shutdown: impl Future<Output = ()>,
) {
    let connections = Arc::new(Semaphore::new(config.max_connections));
    let clients = Arc::new(Clients::default());
    let graceful = GracefulShutdown::new();
    let mut tasks = JoinSet::new();
    let builder = http(&config);
    let mut shutdown = std::pin::pin!(shutdown);
    loop {
        let (stream, remote) = tokio::select! {
            accepted = accept::retrying(|| listener.accept()) => accepted,
            Some(_) = tasks.join_next() => continue,
            () = &mut shutdown => break,
        };
        let Some(admission) = admit(&connections, &clients, remote.ip(), config.max_connections_per_client) else {
            tasks.spawn(refuse(stream));
            continue;
        };
        let header_read_timeout = config.header_read_timeout;
        if let Some(guard) = &guard {
            let caller = guard.caller(&stream, remote).shared();
            let service =
                TowerToHyperService::new(router.clone().layer(Extension(Remote { address: remote, caller, is_of_ingress: false })));
            let (admitted, builder, watcher) = (guard.admit(stream, remote), builder.clone(), graceful.watcher());
            tasks.spawn(async move {
                let _admission = admission;
                let served = async {
                    let stream = TokioIo::new(FirstRequest::new(admitted.await?, header_read_timeout));
                    watcher.watch(builder.serve_connection_with_upgrades(stream, service).into_owned()).await.map_err(io::Error::other)
                };
                if let Err(error) = served.await {
                    tracing::debug!(%remote, %error, "connection ended");
                }
            });
            continue;
        }
        let service = TowerToHyperService::new(router.clone());
        let stream = TokioIo::new(FirstRequest::new(stream, header_read_timeout));
        let connection = builder.serve_connection_with_upgrades(stream, service).into_owned();
        let watched = graceful.watch(connection);
        tasks.spawn(async move {
            let _admission = admission;
            if let Err(error) = watched.await {
                tracing::debug!(%remote, %error, "connection ended");
            }
        });
    }
    drop(listener);
    if tokio::time::timeout(config.drain_timeout, graceful.shutdown()).await.is_err() {
        tracing::info!("connections that were still open at the end of the drain timeout are closed");
    }
    tasks.shutdown().await;
}

/// Serves one connection that is open already.
pub async fn serve_stream(stream: Box<dyn Stream>, router: axum::Router) {
    let config = ServeConfig::default();
    let stream = TokioIo::new(FirstRequest::new(stream, config.header_read_timeout));
    let connection = http(&config).serve_connection_with_upgrades(stream, TowerToHyperService::new(router)).into_owned();
    if let Err(error) = connection.await {
        tracing::debug!(%error, "connection ended");
    }
}

/// The HTTP settings of all connections.
pub(super) fn http(config: &ServeConfig) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // Scripts search for headers in their documented case, such as `grep X-Nomad-Index`.
    builder.http1().timer(TokioTimer::new()).header_read_timeout(config.idle_timeout).title_case_headers(true);
    builder.http2().timer(TokioTimer::new()).keep_alive_interval(Duration::from_secs(30));
    builder
}

/// Number of open connections by remote address.
#[derive(Default)]
struct Clients(Mutex<HashMap<IpAddr, usize>>);

/// Counts a connection until it is dropped.
struct Admission {
    clients: Arc<Clients>,
    remote: IpAddr,
    _permit: OwnedSemaphorePermit,
}

fn admit(connections: &Arc<Semaphore>, clients: &Arc<Clients>, remote: IpAddr, per_client: usize) -> Option<Admission> {
    let permit = Arc::clone(connections).try_acquire_owned().ok()?;
    let mut open = lock(&clients.0);
    let count = open.entry(remote).or_default();
    if per_client > 0 && *count >= per_client {
        return None;
    }
    *count += 1;
    Some(Admission { clients: Arc::clone(clients), remote, _permit: permit })
}

impl Drop for Admission {
    fn drop(&mut self) {
        let mut open = lock(&self.clients.0);
        if let Some(count) = open.get_mut(&self.remote) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.remote);
            }
        }
    }
}

/// Sends the reason for closing a connection. The request is not read, because reading it could itself exceed a limit.
async fn refuse(mut stream: TcpStream) {
    let send_reason = async {
        stream.write_all(TOO_MANY).await?;
        stream.shutdown().await
    };
    // If the client does not read this in time, the connection is closed without it.
    let _: Result<io::Result<()>, _> = tokio::time::timeout(Duration::from_secs(1), send_reason).await;
}
