//! Finds the socket at one end of a TCP connection within this machine.

use std::io;
use std::net::{IpAddr, SocketAddr};

use nix::sys::socket::SockProtocol;

use super::REQUEST;
use super::connection::Connection;
use super::message::{Message, attribute, u32_at};

// These constants are missing in `libc`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const CGROUP_ID: u16 = 21;
const TCP_LISTEN: u8 = 10;

/// The index of `lo`. Unbound sockets match every interface.
const LOOPBACK: u32 = 1;

/// Offsets in an `inet_diag_msg`, and its length.
const STATE: usize = 1;
const USER: usize = 64;
const INODE: usize = 68;
const ATTRIBUTES: usize = 72;

/// A connected socket that a process still has open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TcpSocket {
    pub user: u32,
    /// Identifies the socket in `/proc/<pid>/fd`.
    pub inode: u32,
    /// The v2 cgroup in which the socket was created. It stays when the socket is passed on. Linux reports it since 5.8.
    pub cgroup: Option<u64>,
}

impl TcpSocket {
    /// The socket at `from` that is connected to `to`. `None` if there is none, or if the kernel cannot tell. Takes some microseconds.
    pub fn find(from: SocketAddr, to: SocketAddr) -> Option<Self> {
        ask(from, to).ok().flatten()
    }
}

fn ask(from: SocketAddr, to: SocketAddr) -> io::Result<Option<TcpSocket>> {
    let mut found = None;
    let question = Message::new(SOCK_DIAG_BY_FAMILY, REQUEST | libc::NLM_F_ACK, &question(from, to));
    Connection::open(SockProtocol::NetlinkSockDiag)?.exchange(question, |payload| found = parse(payload))?;
    Ok(found)
}

/// An `inet_diag_req_v2`: family, protocol, extensions, states, and the socket's id with ports, addresses, interface and cookie.
fn question(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    let octets = |address: SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(address) => [address.octets().as_slice(), &[0; 12]].concat(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let family = if from.ip().to_canonical().is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let head = [family, libc::IPPROTO_TCP, 0, 0].map(|value| u8::try_from(value).unwrap_or_default());
    let (all_states, any_cookie) = ([0xff; 4], [0xff; 8]);
    let ports = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    [head.as_slice(), &all_states, &ports, &octets(from), &octets(to), &LOOPBACK.to_ne_bytes(), &any_cookie].concat()
}

fn parse(payload: &[u8]) -> Option<TcpSocket> {
    // Without a connection, the kernel returns a socket that listens at `from`. Closed sockets have no inode.
    let inode = u32_at(payload, INODE).filter(|inode| *inode != 0 && payload[STATE] != TCP_LISTEN)?;
    let cgroup = attribute(payload.get(ATTRIBUTES..)?, CGROUP_ID).and_then(|id| id.try_into().ok()).map(u64::from_ne_bytes);
    Some(TcpSocket { user: u32_at(payload, USER)?, inode, cgroup })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_an_open_connection_is_found() {
        for (listen, connect) in
            [("127.0.0.1:0", "127.0.0.1"), ("127.0.0.1:0", "::ffff:127.0.0.1"), ("[::]:0", "127.0.0.1"), ("[::1]:0", "::1")]
        {
            let Ok(listener) = TcpListener::bind(listen) else { return pannier_util::skipped::skipped(format_args!("needs IPv6")) };
            let client = TcpStream::connect((connect, listener.local_addr().unwrap().port())).unwrap();
            let (server, from) = listener.accept().unwrap();
            let to = server.local_addr().unwrap();
            let found = TcpSocket::find(from, to).unwrap();
            assert_eq!(u64::from(found.inode), nix::sys::stat::fstat(&client).unwrap().st_ino, "{listen} {connect}");
            assert_eq!(found.user, nix::unistd::geteuid().as_raw());
            assert_eq!(TcpSocket::find(to, SocketAddr::new(from.ip(), 9)), None, "the listener is no end of a connection");
            drop(client);
            assert_eq!(TcpSocket::find(from, to), None);
        }
    }
}
