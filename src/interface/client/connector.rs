//! Opens connections to the one agent a client talks to, over TCP or a Unix socket.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::address::Address;
use super::keep_alive::ProbedStream;
use super::port_choice;
use super::tls::Tls;
use pannier_model::node::DEFAULT_HTTP_PORT;

/// Long enough for a far-away cluster, short enough for a person who mistyped an address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A name with many addresses must not leave too little time for each.
const MAX_SHARES: usize = 4;

/// Always connects to its own address, and ignores the host in the request's URI.
#[derive(Clone)]
pub(super) struct Connector {
    address: Address,
    /// For `https`.
    tls: Option<Tls>,
    /// The port that has answered, if the address names none.
    found_port: Arc<OnceLock<u16>>,
}

impl Connector {
    pub(super) fn new(address: Address, tls: Option<Tls>) -> Self {
        Self { address, tls, found_port: Arc::default() }
    }

    /// The address with its port. Before the first connection, a missing port is that of an agent.
    pub(super) fn full_address(&self) -> Address {
        let Some(host) = self.address.host_without_port() else { return self.address.clone() };
        Address::Https { authority: format!("{host}:{}", self.found_port.get().copied().unwrap_or(DEFAULT_HTTP_PORT)) }
    }

    /// The host whose port has yet to be found.
    pub(super) fn unresolved_host(&self) -> Option<&str> {
        self.address.host_without_port().filter(|_| self.found_port.get().is_none())
    }

    /// Opens a connection without probes. A WebSocket session cannot be resumed, so it has to outlast a short loss of the network.
    pub(super) async fn connect(&self) -> io::Result<Box<dyn Duplex>> {
        Box::pin(self.connect_with(Ok::<TcpStream, io::Error>)).await
    }

    /// `wrap` is applied to a TCP connection, below TLS.
    async fn connect_with<S: Duplex + 'static>(&self, wrap: fn(TcpStream) -> io::Result<S>) -> io::Result<Box<dyn Duplex>> {
        let Some(host) = self.unresolved_host() else { return self.open(self.full_address(), wrap).await };
        let open = |port| self.open(Address::Https { authority: format!("{host}:{port}") }, wrap);
        let (port, stream) = Box::pin(port_choice::connect(host, open)).await?;
        self.found_port.get_or_init(|| port);
        Ok(stream)
    }

    async fn open<S: Duplex + 'static>(&self, address: Address, wrap: fn(TcpStream) -> io::Result<S>) -> io::Result<Box<dyn Duplex>> {
        let connecting = async {
            match address {
                Address::Http { authority } => Ok(Box::new(wrap(dial(&authority).await?)?) as Box<dyn Duplex>),
                Address::Https { authority } => {
                    let tls = self.tls.as_ref().ok_or_else(|| io::Error::other("no TLS settings"))?;
                    let stream = wrap(dial(&authority).await?)?;
                    Ok(Box::new(tls.encrypt(&authority, stream).await?) as Box<dyn Duplex>)
                }
                Address::Unix { path } => connect_unix(path).await,
            }
        };
        tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}

async fn dial(authority: &str) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host(authority).await?.collect();
    dial_first(&addresses, CONNECT_TIMEOUT).await
}

/// Each address gets a share of `timeout`, so that a dead machine leaves time for the others.
async fn dial_first(addresses: &[SocketAddr], timeout: Duration) -> io::Result<TcpStream> {
    let mut failure = io::Error::other("the name has no address");
    for address in addresses {
        match tokio::time::timeout(timeout / addresses.len().min(MAX_SHARES) as u32, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return stream.set_nodelay(true).map(|()| stream),
            Ok(Err(error)) => failure = error,
            Err(_) => failure = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(failure)
}

#[cfg(unix)]
async fn connect_unix(path: std::path::PathBuf) -> io::Result<Box<dyn Duplex>> {
    Ok(Box::new(tokio::net::UnixStream::connect(path).await?))
}

#[cfg(not(unix))]
async fn connect_unix(_path: std::path::PathBuf) -> io::Result<Box<dyn Duplex>> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "this platform has no Unix sockets"))
}

impl tower::Service<Uri> for Connector {
    type Response = Transport;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Transport>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { Ok(Transport(TokioIo::new(connector.connect_with(ProbedStream::new).await?))) })
    }
}

pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// An open connection.
pub(super) struct Transport(TokioIo<Box<dyn Duplex>>);

impl Connection for Transport {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Transport {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl Write for Transport {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn an_address_that_does_not_answer_leaves_time_for_the_next() {
        // The kernel ignores new connections while the queue of a listener is full.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let (silent, working) = (socket.listen(0).unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let addresses = [silent.local_addr().unwrap(), working.local_addr().unwrap()];
        let _queued = TcpStream::connect(addresses[0]).await.unwrap();
        let stream = dial_first(&addresses, Duration::from_secs(2)).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), addresses[1]);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_connection_of_a_session_is_not_probed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let agent = listener.local_addr().unwrap();
        let _session = Connector::new(format!("http://{agent}").parse().unwrap(), None).connect().await.unwrap();
        let (_accepted, client) = listener.accept().await.unwrap();
        // A row has the local and the remote address, the state, the queues and the timer. Timer 2 sends the probes.
        let ports = format!(":{:04X} 0100007F:{:04X} ", client.port(), agent.port());
        let sockets = tokio::fs::read_to_string("/proc/net/tcp").await.unwrap();
        assert!(!sockets.contains(&format!("{ports}01 00000000:00000000 02:")));
    }
}
