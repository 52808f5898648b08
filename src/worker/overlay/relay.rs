//! The node's side of the relay. Each relayed peer has a UDP port on loopback, which the device takes for the peer's endpoint.
//!
//! The node stays connected to every server, so that a peer can reach it through any of them. It answers through the server from which the
//! peer's last datagram came.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::SockRef;
use tokio::net::UdpSocket;
use tokio::sync::mpsc::Sender;
use tokio::time::{sleep, timeout};

use pannier_model::NodeId;
use pannier_rpc::Channel;
use pannier_rpc::relay::{Datagram, MAX_DATAGRAM, RelayConnection};
use pannier_util::backoff::Backoff;
use pannier_util::sync::lock;
use pannier_util::task::OwnedTask;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// In bytes. The device sends a large TCP segment as one burst.
const SOCKET_BUFFER: usize = 512 * 1024;

/// Its methods must be called within the async runtime.
pub struct Relay {
    shared: Arc<Shared>,
    /// The task for each server, by its address.
    servers: BTreeMap<String, OwnedTask>,
}

struct Shared {
    node: NodeId,
    /// The device's port on loopback.
    device: SocketAddr,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The open connections, by the server's address.
    connections: BTreeMap<Arc<str>, Sender<Datagram>>,
    /// Datagrams of other nodes are dropped.
    peers: BTreeMap<NodeId, RelayedPeer>,
}

#[derive(Default)]
struct RelayedPeer {
    /// Opened at the first use, with the task that reads it.
    port: Option<(Arc<UdpSocket>, OwnedTask)>,
    server: Option<Arc<str>>,
}

impl Relay {
    pub fn new(node: NodeId, port: u16) -> Self {
        let shared = Shared { node, device: (Ipv4Addr::LOCALHOST, port).into(), state: Mutex::default() };
        Self { shared: Arc::new(shared), servers: BTreeMap::new() }
    }

    /// Connects to new servers, and leaves the others. An empty list closes all connections.
    pub fn set_servers(&mut self, channels: Vec<Channel>) {
        self.servers.retain(|address, _| channels.iter().any(|channel| channel.address() == address));
        lock(&self.shared.state).connections.retain(|address, _| self.servers.contains_key(&**address));
        for channel in channels {
            let entry = self.servers.entry(channel.address().to_owned());
            entry.or_insert_with(|| OwnedTask::spawn(Arc::clone(&self.shared).stay_connected(channel)));
        }
    }

    pub fn add_peer(&self, peer: NodeId) {
        lock(&self.shared.state).peers.entry(peer).or_default();
    }

    pub fn remove_peer(&self, peer: NodeId) {
        lock(&self.shared.state).peers.remove(&peer);
    }

    /// The endpoint that leads to the peer.
    pub fn endpoint(&self, peer: NodeId) -> io::Result<SocketAddr> {
        self.shared.socket(peer, lock(&self.shared.state).peers.entry(peer).or_default())?.local_addr()
    }

    pub fn next_server(&self, peer: NodeId) {
        let State { connections, peers } = &mut *lock(&self.shared.state);
        if let Some(peer) = peers.get_mut(&peer) {
            let after = peer.server.as_deref().map_or(Unbounded, Excluded);
            let next = connections.range::<str, _>((after, Unbounded)).chain(&*connections).next();
            peer.server = next.map(|(address, _)| Arc::clone(address));
        }
    }
}

/// The tasks of the ports refer to the state that owns them.
impl Drop for Relay {
    fn drop(&mut self) {
        lock(&self.shared.state).peers.clear();
    }
}

impl Shared {
    async fn stay_connected(self: Arc<Self>, channel: Channel) {
        let server: Arc<str> = channel.address().into();
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
        loop {
            match timeout(CONNECT_TIMEOUT, channel.relay(self.node)).await {
                Ok(Ok(RelayConnection { sender, mut reader })) => {
                    backoff.reset();
                    lock(&self.state).connections.insert(Arc::clone(&server), sender);
                    while let Some(datagram) = reader.receive().await {
                        self.deliver(&server, &datagram);
                    }
                    lock(&self.state).connections.remove(&server);
                }
                Ok(Err(error)) => tracing::debug!(%server, %error, "no connection to the relay"),
                Err(_) => {}
            }
            sleep(backoff.next_delay()).await;
        }
    }

    fn deliver(self: &Arc<Self>, server: &Arc<str>, datagram: &Datagram) {
        let mut state = lock(&self.state);
        let Some(peer) = state.peers.get_mut(&datagram.node) else { return };
        peer.server = Some(Arc::clone(server));
        let Ok(socket) = self.socket(datagram.node, peer) else { return };
        drop(state);
        // tokio would refuse to send on a new socket until it has polled it.
        let _ = SockRef::from(&*socket).send(&datagram.bytes);
    }

    fn socket(self: &Arc<Self>, node: NodeId, peer: &mut RelayedPeer) -> io::Result<Arc<UdpSocket>> {
        if let Some((socket, _)) = &peer.port {
            return Ok(Arc::clone(socket));
        }
        let socket = std::net::UdpSocket::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        // Other programs on this machine cannot send to a connected socket.
        socket.connect(self.device)?;
        socket.set_nonblocking(true)?;
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BUFFER);
        let socket = Arc::new(UdpSocket::from_std(socket)?);
        peer.port = Some((Arc::clone(&socket), OwnedTask::spawn(Arc::clone(self).forward(node, Arc::clone(&socket)))));
        Ok(socket)
    }

    async fn forward(self: Arc<Self>, node: NodeId, socket: Arc<UdpSocket>) {
        let mut buffer = vec![0; MAX_DATAGRAM];
        loop {
            let length = match socket.recv(&mut buffer).await {
                Ok(length) => length,
                // The device's process is being started again.
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => continue,
                Err(_) => return,
            };
            let state = lock(&self.state);
            let chosen = state.peers.get(&node).and_then(|peer| state.connections.get(peer.server.as_deref()?));
            if let Some(queue) = chosen.or_else(|| state.connections.values().next()) {
                let _ = queue.try_send(Datagram { node, bytes: Bytes::copy_from_slice(&buffer[..length]) });
            }
        }
    }
}
