//! Forwards TCP connections.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::port_clients::Admission;
use pannier_util::accept;

/// Number of connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 1024;

pub fn bind(listen: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(listen), Type::STREAM.nonblocking(), Some(Protocol::TCP))?;
    if listen.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.bind(&listen.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// Returns when the proxy was replaced, and its last connection has ended.
pub async fn serve(listener: TcpListener, target: SocketAddr, admission: Admission, mut replaced: watch::Receiver<()>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            (client, _) = accept::retrying(|| listener.accept()) => drop(connections.spawn(pass_on(client, target, admission.clone()))),
            Some(_) = connections.join_next() => {}
            _ = replaced.changed() => break,
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// Forwards data until both sides have ended or one has failed. If the allocation does not respond, the client's connection is reset.
async fn pass_on(mut client: TcpStream, target: SocketAddr, admission: Admission) -> io::Result<()> {
    if !admission.admits(client.peer_addr()?.ip(), client.local_addr()?.ip()) {
        return SockRef::from(&client).set_linger(Some(Duration::ZERO));
    }
    let mut server = match TcpStream::connect(target).await {
        Ok(server) => server,
        // An orderly close would look like an empty response.
        Err(_) => return SockRef::from(&client).set_linger(Some(Duration::ZERO)),
    };
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
