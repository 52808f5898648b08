//! Forwards UDP datagrams, and returns the replies to their clients.

use std::collections::HashMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::socket::sockopt::{Ipv4PacketInfo, Ipv6RecvPacketInfo};
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::port_clients::Admission;
use pannier_util::sync::lock;
use pannier_util::task::TaskSet;

/// If a client has received no reply for this long, its socket is closed. Its next datagram opens a new one.
const IDLE: Duration = Duration::from_secs(90);

/// How long a replaced proxy still returns replies.
const LAST_REPLIES: Duration = Duration::from_secs(5);

/// Size limit of a datagram, in bytes.
const MAX_DATAGRAM_SIZE: usize = 64 * 1024;

/// The sender of a datagram, and the node's address that it was sent to. The reply must come from that address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct Peer {
    client: SocketAddr,
    local: IpAddr,
}

/// A proxy passes these on to its successor, so that the allocation sees each client at the same port.
pub type Sessions = Arc<Mutex<HashMap<Peer, Arc<UdpSocket>>>>;

pub fn bind(listen: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(listen), Type::DGRAM.nonblocking(), Some(Protocol::UDP))?;
    if listen.is_ipv6() {
        socket.set_only_v6(true)?;
        setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
    } else {
        setsockopt(&socket, Ipv4PacketInfo, &true)?;
    }
    socket.bind(&listen.into())?;
    Ok(socket)
}

/// Returns some time after the proxy was replaced.
pub async fn serve(
    socket: Arc<UdpSocket>,
    target: SocketAddr,
    admission: Admission,
    sessions: Sessions,
    mut replaced: watch::Receiver<()>,
) {
    let replies = TaskSet::default();
    lock(&sessions).iter().for_each(|(peer, session)| replies.spawn(return_replies(Arc::clone(session), Arc::clone(&socket), *peer)));
    let mut buffer = vec![0; MAX_DATAGRAM_SIZE];
    loop {
        let received = tokio::select! {
            received = socket.async_io(Interest::READABLE, || receive(&socket, &mut buffer)) => received,
            _ = replaced.changed() => return tokio::time::sleep(LAST_REPLIES).await,
        };
        let Ok((length, peer)) = received else { continue };
        let known = lock(&sessions).get(&peer).filter(|session| is_open(session)).cloned();
        let session = match known {
            Some(session) => session,
            None if !admission.admits(peer.client.ip(), peer.local) => continue,
            None => {
                lock(&sessions).retain(|_, session| is_open(session));
                let Ok(session) = open(target).await else { continue };
                replies.spawn(return_replies(Arc::clone(&session), Arc::clone(&socket), peer));
                lock(&sessions).insert(peer, Arc::clone(&session));
                session
            }
        };
        // Errors are ignored: UDP does not guarantee delivery.
        let _ = session.send(&buffer[..length]).await;
    }
}

/// The task that waits for replies holds the other reference.
fn is_open(session: &Arc<UdpSocket>) -> bool {
    Arc::strong_count(session) > 1
}

/// Opens a separate socket for one client, so that the allocation's replies can be assigned to it.
async fn open(target: SocketAddr) -> io::Result<Arc<UdpSocket>> {
    let any = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let session = Arc::new(UdpSocket::bind(any).await?);
    session.connect(target).await?;
    Ok(session)
}

async fn return_replies(responses: Arc<UdpSocket>, socket: Arc<UdpSocket>, peer: Peer) {
    let mut buffer = vec![0; MAX_DATAGRAM_SIZE];
    while let Ok(received) = timeout(IDLE, responses.recv(&mut buffer)).await {
        // An error means that the allocation does not listen. It may do so later.
        let Ok(length) = received else { continue };
        let _ = socket.async_io(Interest::WRITABLE, || respond(&socket, &buffer[..length], peer)).await;
    }
}

fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Peer)> {
    let mut parts = [IoSliceMut::new(buffer)];
    let mut control = nix::cmsg_space!(libc::in6_pktinfo);
    let message = recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;
    let local = message.cmsgs()?.find_map(|information| match information {
        ControlMessageOwned::Ipv4PacketInfo(found) => Some(IpAddr::from(found.ipi_spec_dst.s_addr.to_ne_bytes())),
        ControlMessageOwned::Ipv6PacketInfo(found) => Some(IpAddr::from(found.ipi6_addr.s6_addr)),
        _ => None,
    });
    let client = message.address.as_ref().and_then(socket_address);
    match client.zip(local) {
        Some((client, local)) => Ok((message.bytes, Peer { client, local })),
        None => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn respond(socket: &UdpSocket, datagram: &[u8], peer: Peer) -> io::Result<usize> {
    let parts = [IoSlice::new(datagram)];
    let client = SockaddrStorage::from(peer.client);
    let length = match peer.local {
        IpAddr::V4(local) => {
            let source = libc::in_addr { s_addr: u32::from_ne_bytes(local.octets()) };
            let information = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ipi_addr: source };
            sendmsg(socket.as_raw_fd(), &parts, &[ControlMessage::Ipv4PacketInfo(&information)], MsgFlags::empty(), Some(&client))
        }
        IpAddr::V6(local) => {
            let information = libc::in6_pktinfo { ipi6_addr: libc::in6_addr { s6_addr: local.octets() }, ipi6_ifindex: 0 };
            sendmsg(socket.as_raw_fd(), &parts, &[ControlMessage::Ipv6PacketInfo(&information)], MsgFlags::empty(), Some(&client))
        }
    };
    Ok(length?)
}

fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|address| SocketAddr::V4((*address).into()));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::V6((*address).into())))
}
