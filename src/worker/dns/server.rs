//! The DNS sockets.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::query::Transport;
use pannier_util::accept;

/// Limit of concurrent UDP queries. It is higher than the limit of forwarded queries, so that slow name servers do not block the others.
const QUERIES: usize = 4_000;
/// Limit of concurrent connections. Further ones are closed immediately.
const CONNECTIONS: usize = 250;
/// Number of connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 128;
/// Limit of concurrent queries on one connection.
const PIPELINED: usize = 16;
/// Time-out for the next query on a connection, and for sending an answer.
const IDLE: Duration = Duration::from_secs(10);
/// Size limit of a query in a datagram.
const MAX_QUERY_SIZE: usize = 4096;

/// Answers the queries that a [`DnsServer`] receives.
pub trait Responder: Send + Sync + 'static {
    /// The answer to a datagram, if it is known without waiting.
    fn respond_at_once(&self, _query: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// `None` if the message is not a query.
    fn respond(&self, query: &[u8], transport: Transport) -> impl Future<Output = Option<Vec<u8>>> + Send;
}

/// The two sockets of a server that does not run yet.
pub struct DnsSockets {
    udp: Socket,
    tcp: Socket,
}

impl DnsSockets {
    /// Listens on `address` in the network namespace of the calling thread. Another process of this user may listen there too, so that one
    /// can replace the other without a gap.
    ///
    /// # Errors
    /// One of the two ports is in use or not permitted.
    pub fn shared(address: SocketAddr) -> io::Result<Self> {
        Ok(Self { udp: bound(address, Type::DGRAM, Port::Shared)?, tcp: bound(address, Type::STREAM, Port::Shared)? })
    }

    /// For another process.
    pub fn descriptors(&self) -> [BorrowedFd<'_>; 2] {
        [self.udp.as_fd(), self.tcp.as_fd()]
    }

    pub fn from_descriptors([udp, tcp]: [OwnedFd; 2]) -> Self {
        Self { udp: udp.into(), tcp: tcp.into() }
    }
}

#[derive(PartialEq)]
enum Port {
    Exclusive,
    Shared,
}

/// A DNS server on one address, for UDP and TCP.
pub struct DnsServer<R> {
    udp: Arc<UdpSocket>,
    tcp: TcpListener,
    resolver: Arc<R>,
}

impl<R: Responder> DnsServer<R> {
    /// # Errors
    /// The runtime cannot watch the sockets.
    pub fn new(sockets: DnsSockets, resolver: Arc<R>) -> io::Result<Self> {
        Ok(Self { udp: Arc::new(UdpSocket::from_std(sockets.udp.into())?), tcp: TcpListener::from_std(sockets.tcp.into())?, resolver })
    }

    /// Listens on `address`. For port 0, a port is chosen that is free for both protocols.
    ///
    /// # Errors
    /// One of the two ports is in use or not permitted.
    pub async fn bind(address: SocketAddr, resolver: Arc<R>) -> io::Result<Self> {
        let mut attempts = 0;
        loop {
            let tcp = TcpListener::from_std(bound(address, Type::STREAM, Port::Exclusive)?.into())?;
            match bound(tcp.local_addr()?, Type::DGRAM, Port::Exclusive).and_then(|socket| UdpSocket::from_std(socket.into())) {
                Ok(udp) => return Ok(Self { udp: Arc::new(udp), tcp, resolver }),
                Err(error) if address.port() == 0 && error.kind() == io::ErrorKind::AddrInUse && attempts < 10 => attempts += 1,
                Err(error) => return Err(error),
            }
        }
    }

    pub fn address(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }

    /// Answers queries until the future is dropped.
    pub async fn run(self) {
        tokio::join!(datagrams(self.udp, Arc::clone(&self.resolver)), connections(self.tcp, self.resolver));
    }
}

fn bound(address: SocketAddr, kind: Type, port: Port) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    socket.set_nonblocking(true)?;
    socket.set_reuse_port(port == Port::Shared)?;
    // The interface of an allocation may be missing until its network is repaired.
    #[cfg(target_os = "linux")]
    if address.is_ipv4() {
        socket.set_freebind_v4(true)?;
    }
    if kind == Type::STREAM {
        // Connections of the previous agent may still be closing.
        socket.set_reuse_address(true)?;
    }
    socket.bind(&address.into())?;
    if kind == Type::STREAM {
        socket.listen(BACKLOG)?;
    }
    Ok(socket)
}

async fn datagrams(socket: Arc<UdpSocket>, resolver: Arc<impl Responder>) {
    let free = Arc::new(Semaphore::new(QUERIES));
    let mut answers = JoinSet::new();
    let mut buffer = vec![0; MAX_QUERY_SIZE];
    loop {
        let (length, client) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                // On Linux, this is how the failure of an earlier answer is reported when its client is gone.
                tracing::debug!(%error, "a DNS socket reports an error");
                sleep(Duration::from_millis(1)).await;
                continue;
            }
        };
        if let Some(answer) = resolver.respond_at_once(&buffer[..length]) {
            let _ = socket.send_to(&answer, client).await;
            continue;
        }
        // While this waits, queries queue in the socket. If its buffer is full, they are lost and the client repeats them.
        let Ok(permit) = Arc::clone(&free).acquire_owned().await else { return };
        while answers.try_join_next().is_some() {}
        let query = buffer[..length].to_vec();
        let (socket, resolver) = (Arc::clone(&socket), Arc::clone(&resolver));
        answers.spawn(async move {
            if let Some(answer) = resolver.respond(&query, Transport::Udp).await {
                let _ = socket.send_to(&answer, client).await;
            }
            drop(permit);
        });
    }
}

async fn connections(listener: TcpListener, resolver: Arc<impl Responder>) {
    let free = Arc::new(Semaphore::new(CONNECTIONS));
    let mut open = JoinSet::new();
    loop {
        let (stream, _) = accept::retrying(|| listener.accept()).await;
        while open.try_join_next().is_some() {}
        let Ok(permit) = Arc::clone(&free).try_acquire_owned() else { continue };
        let resolver = Arc::clone(&resolver);
        open.spawn(async move {
            connection(stream, resolver).await;
            drop(permit);
        });
    }
}

/// Sends each answer as soon as it is ready, so that a forwarded query does not delay the others.
async fn connection(stream: TcpStream, resolver: Arc<impl Responder>) {
    let (reader, writer) = stream.into_split();
    let (answers, ready) = mpsc::channel(PIPELINED);
    tokio::join!(read(reader, resolver, answers), write(writer, ready));
}

async fn read(mut reader: OwnedReadHalf, resolver: Arc<impl Responder>, answers: mpsc::Sender<Vec<u8>>) {
    let free = Arc::new(Semaphore::new(PIPELINED));
    let mut pending = JoinSet::new();
    while let Ok(permit) = Arc::clone(&free).acquire_owned().await {
        let Ok(Ok(query)) = timeout(IDLE, read_query(&mut reader)).await else { break };
        if answers.is_closed() {
            return;
        }
        while pending.try_join_next().is_some() {}
        let (resolver, answers) = (Arc::clone(&resolver), answers.clone());
        pending.spawn(async move {
            if let Some(answer) = resolver.respond(&query, Transport::Tcp).await {
                let _ = answers.send(answer).await;
            }
            drop(permit);
        });
    }
    // A client may have closed its sending side and still wait for answers.
    while pending.join_next().await.is_some() {}
}

async fn read_query(reader: &mut OwnedReadHalf) -> io::Result<Vec<u8>> {
    let mut query = vec![0; usize::from(reader.read_u16().await?)];
    reader.read_exact(&mut query).await?;
    Ok(query)
}

async fn write(mut writer: OwnedWriteHalf, mut ready: mpsc::Receiver<Vec<u8>>) {
    while let Some(answer) = ready.recv().await {
        let Ok(length) = u16::try_from(answer.len()) else { return };
        let framed = [&length.to_be_bytes(), answer.as_slice()].concat();
        if !matches!(timeout(IDLE, writer.write_all(&framed)).await, Ok(Ok(()))) {
            return;
        }
    }
}
