//! UDP ports. The datagrams of one client address form a session, which has one instance and a socket of its own towards it.

use std::collections::HashMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hyper::StatusCode;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::connection::Client;
use super::drain::StreamLease;
use super::exchange::Exchange;
use super::instance::{Lease, Target};
use super::route::Group;
use super::{Proxy, tunnel};
use crate::failures::FailureCause;
use crate::messages::Port;
use crate::table::Protocol;

const MAX_DATAGRAM: usize = 65_535;

/// Source addresses are easy to forge, so one port must not take all connections of the proxy.
const MAX_SESSIONS: usize = 16_384;

/// Datagrams that wait for their session. Further ones are dropped.
const QUEUE: usize = 64;

/// The silence that ends a session, unless `idle_timeout` is shorter.
const MAX_SILENCE: Duration = Duration::from_secs(60);

/// A client, and the address of this machine to which it sent. Replies must come from that address.
type Flow = (SocketAddr, IpAddr);

pub fn prepare(socket: UdpSocket) -> io::Result<Arc<UdpSocket>> {
    match socket.local_addr()? {
        SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
        SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
    }
    Ok(Arc::new(socket))
}

pub async fn serve(proxy: Arc<Proxy>, port: Arc<Port>, socket: Arc<UdpSocket>) {
    let (mut buffer, mut tasks) = (vec![0; MAX_DATAGRAM], JoinSet::new());
    let mut sessions: HashMap<Flow, mpsc::Sender<Vec<u8>>> = HashMap::new();
    loop {
        let (length, flow) = tokio::select! {
            received = socket.async_io(Interest::READABLE, || receive(&socket, &mut buffer)) => match received {
                Ok(received) => received,
                Err(_) => continue,
            },
            Some(Ok(flow)) = tasks.join_next() => {
                if sessions.get(&flow).is_some_and(mpsc::Sender::is_closed) {
                    sessions.remove(&flow);
                }
                continue;
            }
        };
        if sessions.get(&flow).is_none_or(mpsc::Sender::is_closed) {
            let protocol = Protocol::Udp { listen: port.address.port() };
            let group = proxy.router.load().listener(&port.listener).and_then(|listener| listener.ports.get(&protocol).cloned());
            let has_room = sessions.len() < MAX_SESSIONS.min(proxy.limits.connections / 4);
            let Some((group, slot)) = group.filter(|_| has_room).zip(proxy.take_slot()) else { continue };
            let client = Arc::new(Client::new(slot, Arc::clone(&port), flow.0, (flow.1, port.address.port()).into()));
            let (sender, datagrams) = mpsc::channel(QUEUE);
            tasks.spawn(session(Exchange::begin(client), group, datagrams, Arc::downgrade(&socket), flow));
            sessions.insert(flow, sender);
        }
        if let Some(session) = sessions.get(&flow) {
            let _ = session.try_send(buffer[..length].to_vec());
        }
    }
}

async fn session(mut exchange: Exchange, group: Group, mut datagrams: mpsc::Receiver<Vec<u8>>, port: Weak<UdpSocket>, flow: Flow) -> Flow {
    let (route, preference) = tunnel::choose_route(&mut exchange, &group);
    if let Err(page) = route.admit(exchange.address, &exchange.client.proxy().limits) {
        exchange.record(page.status, None);
        return flow;
    }
    let Some((lease, socket)) = route.balancer.pick(preference, &[]).and_then(|(lease, _)| connect(lease)) else {
        exchange.stage.set(FailureCause::NoInstance, None);
        exchange.record(StatusCode::SERVICE_UNAVAILABLE, None);
        return flow;
    };
    exchange.record(StatusCode::OK, Some(&lease));
    let lease = StreamLease::new(lease);
    let (mut silence, mut is_withdrawn) = (route.options.idle_timeout.min(MAX_SILENCE), false);
    loop {
        let result = tokio::select! {
            Some(datagram) = datagrams.recv() => socket.send(&datagram).await.map(drop),
            result = socket.async_io(Interest::READABLE | Interest::ERROR, || pass_reply(&socket, &port, flow)) => {
                result.map(|length| exchange.bytes += length as u64)
            }
            // UDP has no end of a request. A short silence stands for it.
            () = lease.withdrawn(), if !is_withdrawn => {
                (silence, is_withdrawn) = (silence.min(exchange.client.proxy().limits.short_keep_alive), true);
                Ok(())
            }
            () = lease.streams.closed(), if is_withdrawn => return flow,
            () = sleep(silence) => return flow,
        };
        if result.is_err_and(|error| error.raw_os_error() != Some(nix::libc::EMSGSIZE)) {
            lease.skip();
            return flow;
        }
    }
}

fn connect(lease: Lease) -> Option<(Lease, UdpSocket)> {
    let Target::Address(address) = lease.target else { return None };
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = std::net::UdpSocket::bind((any, 0)).ok()?;
    socket.connect(address).and_then(|()| socket.set_nonblocking(true)).ok()?;
    Some((lease, UdpSocket::from_std(socket).ok()?))
}

fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Flow)> {
    let (mut buffers, mut space) = ([IoSliceMut::new(buffer)], nix::cmsg_space!(in6_pktinfo));
    let message = recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut buffers, Some(&mut space), MsgFlags::empty())?;
    let local = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4PacketInfo(info) => Some(IpAddr::from(info.ipi_spec_dst.s_addr.to_ne_bytes())),
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
        _ => None,
    });
    let peer = message.address.and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|address| SocketAddr::from(*address));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::from(*address)))
    });
    Ok((message.bytes, peer.zip(local).ok_or(io::ErrorKind::InvalidData)?))
}

/// Passes one datagram from the instance to the client. It is dropped if the port's buffer is full.
fn pass_reply(instance: &UdpSocket, port: &Weak<UdpSocket>, (peer, local): Flow) -> io::Result<usize> {
    let mut buffer = [0; MAX_DATAGRAM];
    let length = nix::sys::socket::recv(instance.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
    let Some(port) = port.upgrade() else { return Ok(0) };
    let send = |source: ControlMessage<'_>| {
        sendmsg(port.as_raw_fd(), &[IoSlice::new(&buffer[..length])], &[source], MsgFlags::empty(), Some(&SockaddrStorage::from(peer)))
    };
    let sent = match local {
        IpAddr::V4(local) => {
            let source = in_addr { s_addr: u32::from_ne_bytes(local.octets()) };
            send(ControlMessage::Ipv4PacketInfo(&in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ipi_addr: in_addr { s_addr: 0 } }))
        }
        IpAddr::V6(local) => {
            send(ControlMessage::Ipv6PacketInfo(&in6_pktinfo { ipi6_addr: in6_addr { s6_addr: local.octets() }, ipi6_ifindex: 0 }))
        }
    };
    Ok(sent.unwrap_or(0))
}
