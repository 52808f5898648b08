//! Tells nodes the new address of a server. Nodes usually learn it from the other servers, but a cluster may have only one.
//!
//! The server sends a datagram with its port to each node that it misses. A node listens for that only while it has no server. The
//! datagram proves nothing: the node moves only if the sender then shows the certificate of a server of its cluster.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::messages::SERVERS;
use crate::config::DEFAULT_RPC_PORT;
use pannier_node::NodeHandle;
use pannier_rpc::{Channel, RemoteLink};
use pannier_server::Server;
use pannier_tls::TlsContext;

/// The start of the datagram. The port follows in two bytes, the high one first.
const PREFIX: &[u8] = b"pannier server at port ";

/// How often the server repeats its datagrams, and a node checks whether it needs them.
const INTERVAL: Duration = Duration::from_secs(3);

/// The pause after each datagram that a node receives. It limits the connections that a forged sender can cause.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs on a server that has started with another address, until it has heard all nodes. Never returns.
pub async fn notify_nodes(server: Arc<Server>, own: SocketAddr) {
    let datagram = [PREFIX, &own.port().to_be_bytes()].concat();
    // An advertised address may belong to a router. Nodes would not see it as the sender.
    if let Ok(socket) = UdpSocket::bind((own.ip(), 0)).await {
        let mut leads = server.raft().watch_leader();
        while leads.wait_for(|leads| *leads).await.map(drop).is_ok() {
            let state = server.store().load();
            let missing = state.nodes().filter(|node| !server.has_heard(node.id));
            let addresses: Vec<SocketAddr> = missing.filter_map(|node| node.http_address.parse().ok()).collect();
            if addresses.is_empty() {
                break;
            }
            for address in addresses {
                if let Err(error) = socket.send_to(&datagram, (address.ip(), DEFAULT_RPC_PORT)).await {
                    debug!(%address, %error, "cannot tell a node the address of this server");
                }
            }
            sleep(INTERVAL).await;
        }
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
                link.move_to(&link.channel(), server);
            }
            Ok(None) => {}
            Err(error) => debug!(%error, "cannot listen for the new address of a server"),
        }
    }
}

/// Returns a server that has sent its address, with its list of servers. `None`: the node is connected again.
async fn find_server(node: &NodeHandle, tls: &TlsContext) -> io::Result<Option<(Channel, Vec<String>)>> {
    let any: [SocketAddr; 2] = [(Ipv6Addr::UNSPECIFIED, DEFAULT_RPC_PORT).into(), (Ipv4Addr::UNSPECIFIED, DEFAULT_RPC_PORT).into()];
    let socket = UdpSocket::bind(any.as_slice()).await?;
    let mut buffer = [0; 64];
    while !node.is_connected() {
        let Ok(received) = timeout(INTERVAL, socket.recv_from(&mut buffer)).await else { continue };
        let (length, sender) = received?;
        let Some(&[high, low]) = buffer[..length].strip_prefix(PREFIX) else { continue };
        let address = SocketAddr::new(sender.ip().to_canonical(), u16::from_be_bytes([high, low]));
        let server = Channel::new(address.to_string(), tls.clone(), None);
        match server.call(SERVERS, (), INTERVAL).await {
            Ok(addresses) => return Ok(Some((server, addresses))),
            Err(error) => debug!(%error, "the sender of an address is no server of this cluster"),
        }
        sleep(PAUSE).await;
    }
    Ok(None)
}
