//! Finds the TCP connections that a task has accepted and not closed.

use std::collections::BTreeSet;
use std::path::Path;

use crate::namespace;

/// The states in the kernel's tables. In `CLOSE_WAIT`, the client has finished its request and may wait for the response.
const ESTABLISHED: &str = "01";
const SYN_RECV: &str = "03";
const CLOSE_WAIT: &str = "08";
const LISTEN: &str = "0A";

/// Whether the network of an allocation has a connection from outside to a port that listens. Blocks.
pub fn has_clients_in(network: &Path) -> bool {
    namespace::inside(network, || Ok(tables())).is_ok_and(|tables| has_outside_clients(&tables))
}

/// Whether one of these ports of the node has a connection. Blocks.
pub fn has_clients_at(ports: &[u16]) -> bool {
    !ports.is_empty() && sockets(&tables()).any(|socket| socket.is_open() && ports.contains(&socket.port))
}

fn has_outside_clients(tables: &str) -> bool {
    let listening: BTreeSet<u16> = sockets(tables).filter(|socket| socket.state == LISTEN).map(|socket| socket.port).collect();
    sockets(tables).any(|socket| socket.is_open() && !socket.is_local && listening.contains(&socket.port))
}

fn tables() -> String {
    ["tcp", "tcp6"].map(|name| std::fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default()).concat()
}

struct Socket<'a> {
    port: u16,
    /// Both ends have the same address.
    is_local: bool,
    state: &'a str,
}

impl Socket<'_> {
    fn is_open(&self) -> bool {
        matches!(self.state, ESTABLISHED | SYN_RECV | CLOSE_WAIT)
    }
}

fn sockets(tables: &str) -> impl Iterator<Item = Socket<'_>> {
    tables.lines().filter_map(|line| {
        let mut columns = line.split_whitespace().skip(1);
        let ((address, port), (peer, _)) = (columns.next()?.split_once(':')?, columns.next()?.split_once(':')?);
        Some(Socket { port: u16::from_str_radix(port, 16).ok()?, is_local: address == peer, state: columns.next()? })
    })
}
