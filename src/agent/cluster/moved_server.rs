//! Spreads the new address of a server. Members usually learn it from the other servers, but there may be none, or all may have moved.
//!
//! The server sends a datagram with its port to each node that it misses, and to its own IPv4 subnet. A node listens for that only while it
//! has no server, and a server only until its own new address is in the log. The datagram proves nothing: it has an effect only if the
//! sender then shows the certificate of a server of the cluster.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::clone_check::CloneCheck;
use super::messages::{ANNOUNCE, Announcement, SERVERS};
use crate::configuration::config::DEFAULT_RPC_PORT;
use pannier_node::NodeHandle;
use pannier_raft::Raft;
use pannier_rpc::{Channel, RemoteLink};
use pannier_server::Server;
use pannier_tls::TlsContext;
use pannier_util::interfaces;

/// The start of the datagram. The port follows in two bytes, the high one first.
const PREFIX: &[u8] = b"pannier server at port ";

/// How often the server repeats its datagrams, and a node checks whether it needs them.
const INTERVAL: Duration = Duration::from_secs(3);

/// The pause after each datagram that is received. It limits the connections that a forged sender can cause.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs on a server that has started with another address or with a recovered state, until it has heard all nodes. Never returns.
pub async fn notify_nodes(server: Arc<Server>, own: SocketAddr) {
    let mut leads = server.raft().watch_leader();
    while leads.wait_for(|leads| *leads).await.map(drop).is_ok() {
        let state = server.store().load();
        // The rehearsal of a recovery has the authority of the cluster in service, and must not take its nodes.
        if state.are_backups_paused() {
            drop(state);
            sleep(INTERVAL).await;
            continue;
        }
        let missing = state.nodes().filter(|node| !server.has_heard(node.id));
        let addresses: Vec<SocketAddr> = missing.filter_map(|node| node.http_address.parse().ok()).collect();
        if addresses.is_empty() {
            break;
        }
        for address in addresses {
            send(own, address.ip()).await;
        }
        broadcast(own).await;
        sleep(INTERVAL).await;
    }
    std::future::pending::<()>().await;
}

/// Runs on a server that has started with another address, until it reaches all servers. Some may boot much later. Never returns.
pub async fn notify_servers(raft: Raft, own: SocketAddr) {
    while raft.builds().await.len() < raft.members().len() {
        broadcast(own).await;
        sleep(INTERVAL).await;
    }
    std::future::pending::<()>().await;
}

/// Whether there are other servers, and the log gives them another address for this one than `own`.
pub fn is_unrecorded(raft: &Raft, own: &str) -> bool {
    let members = raft.members();
    members.len() > 1 && members.iter().any(|member| member.id == raft.id() && member.address != own)
}

/// Announces this server to each other one that sends its address, until the log has the address of this one. Never returns.
pub async fn answer_servers(raft: Raft, own: Announcement, tls: TlsContext, clone_check: Arc<CloneCheck>) {
    let answer = async {
        let socket = listen().await?;
        while is_unrecorded(&raft, &own.address) {
            let Some(address) = receive(&socket).await?.filter(|address| *address != own.address) else { continue };
            let server = Channel::new(address, tls.clone(), None);
            let announce = async {
                clone_check.before_announcement(&server, &own.address).await?;
                server.call::<_, ()>(ANNOUNCE, own.clone(), INTERVAL).await
            };
            // Without a leader the call fails, but the other server has noted the address.
            let (result, ()) = tokio::join!(timeout(INTERVAL, announce), sleep(PAUSE));
            debug!(server = server.address(), ?result, "announced this server to the sender of an address");
        }
        io::Result::Ok(())
    };
    if let Err(error) = answer.await {
        debug!(%error, "cannot listen for the new addresses of other servers");
    }
    std::future::pending::<()>().await;
}

/// Runs on a node without a server of its own. Never returns.
pub async fn follow(node: Arc<NodeHandle>, link: Arc<RemoteLink>, tls: TlsContext, remember: impl Fn(&[String])) {
    loop {
        sleep(INTERVAL).await;
        if node.is_connected() {
            continue;
        }
        match find_server(&node, &tls).await {
            Ok(Some((server, mut addresses))) => {
                info!(address = server.address(), "a server has another address");
                addresses.retain(|address| address != server.address());
                addresses.push(server.address().to_owned());
                remember(&addresses);
                link.set_servers(addresses);
                link.move_to(&link.channel(), link.channel_to(server.address()));
            }
            Ok(None) => {}
            Err(error) => debug!(%error, "cannot listen for the new address of a server"),
        }
    }
}

/// Returns a server that has sent its address, with its list of servers. `None`: the node is connected again.
async fn find_server(node: &NodeHandle, tls: &TlsContext) -> io::Result<Option<(Channel, Vec<String>)>> {
    let socket = listen().await?;
    while !node.is_connected() {
        let Some(address) = receive(&socket).await? else { continue };
        let server = Channel::new(address, tls.clone(), None);
        match server.call(SERVERS, (), INTERVAL).await {
            Ok(addresses) => return Ok(Some((server, addresses))),
            Err(error) => debug!(%error, "the sender of an address is no server of this cluster"),
        }
        sleep(PAUSE).await;
    }
    Ok(None)
}

async fn broadcast(own: SocketAddr) {
    let interface = interfaces::list().unwrap_or_default().into_iter().find(|interface| interface.ip() == own.ip());
    if let Some(interface) = interface.filter(|interface| own.is_ipv4() && !interface.is_loopback) {
        send(own, interface.network.broadcast()).await;
    }
}

async fn send(own: SocketAddr, to: IpAddr) {
    let sent = async {
        // This fails if the advertised address belongs to a router. The receiver would not see it as the sender.
        let socket = UdpSocket::bind((own.ip(), 0)).await?;
        socket.set_broadcast(true)?;
        socket.send_to(&[PREFIX, &own.port().to_be_bytes()].concat(), (to, DEFAULT_RPC_PORT)).await
    };
    if let Err(error) = sent.await {
        debug!(%to, %error, "cannot send the address of this server");
    }
}

async fn listen() -> io::Result<UdpSocket> {
    let any: [SocketAddr; 2] = [(Ipv6Addr::UNSPECIFIED, DEFAULT_RPC_PORT).into(), (Ipv4Addr::UNSPECIFIED, DEFAULT_RPC_PORT).into()];
    UdpSocket::bind(any.as_slice()).await
}

/// The address that the next datagram names. `None` if it is malformed, or none arrives within [`INTERVAL`].
async fn receive(socket: &UdpSocket) -> io::Result<Option<String>> {
    let mut buffer = [0; 64];
    let Ok(received) = timeout(INTERVAL, socket.recv_from(&mut buffer)).await else { return Ok(None) };
    let (length, sender) = received?;
    let Some(&[high, low]) = buffer[..length].strip_prefix(PREFIX) else { return Ok(None) };
    Ok(Some(SocketAddr::new(sender.ip().to_canonical(), u16::from_be_bytes([high, low])).to_string()))
}
