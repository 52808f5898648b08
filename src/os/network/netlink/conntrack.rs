//! Connection tracking entries, which contain the address translation that was chosen for the first packet.

use std::io;
use std::net::SocketAddr;

use nix::sys::socket::SockProtocol;

use super::connection::Connection;
use super::message::{Message, attribute};
use super::route::ip;
use super::{DUMP, REQUEST};

/// The length of an `nfgenmsg`.
const HEADER: usize = 4;

// These constants are missing in `libc`: message types (including the number of the subsystem) and attribute types.
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const TUPLE_ADDRESSES: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;
const SOURCE: [u16; 2] = [1, 3];
const DESTINATION: [u16; 2] = [2, 4];
const PROTOCOL_NUMBER: u16 = 1;
const PROTOCOL_SOURCE: u16 = 2;
const PROTOCOL_DESTINATION: u16 = 3;
const ZONE: u16 = 18;
const FILTER: u16 = 25;
const FILTER_ORIGINAL: u16 = 1;
const FILTER_REPLY: u16 = 2;

/// The bit that filters by protocol number.
const BY_PROTOCOL: u32 = 1 << 3;

/// The addresses of a flow's first packet, before any translation.
#[derive(Debug)]
pub struct Flow {
    pub source: SocketAddr,
    pub destination: SocketAddr,
    pub is_translated: bool,
    /// The destination after the translation.
    pub target: SocketAddr,
    /// The kernel finds the entry again by this tuple.
    original: Vec<u8>,
    zone: Option<Vec<u8>>,
}

/// Removes the entries of UDP flows. Takes some 20 ms for each address family, because the kernel searches its whole table.
pub fn forget_udp(ipv6: bool, is_stale: impl Fn(&Flow) -> bool) -> io::Result<()> {
    let mut connection = Connection::open(SockProtocol::NetlinkNetFilter)?;
    for family in [Some(libc::AF_INET), ipv6.then_some(libc::AF_INET6)].into_iter().flatten() {
        let header = [u8::try_from(family).unwrap_or_default(), 0, 0, 0];
        let mut flows = Vec::new();
        connection.exchange(question(&header), |payload| flows.extend(parse(payload).filter(&is_stale)))?;
        for flow in flows {
            let mut deletion =
                Message::new(DELETE, REQUEST | libc::NLM_F_ACK, &header).nested(TUPLE_ORIGINAL, |tuple| tuple.raw(&flow.original));
            if let Some(zone) = flow.zone {
                deletion = deletion.attribute(ZONE, &zone);
            }
            match connection.exchange(deletion, |_| ()) {
                // The flow has just ended.
                Err(error) if error.raw_os_error() != Some(libc::ENOENT) => return Err(error),
                _ => {}
            }
        }
    }
    Ok(())
}

/// The filter leaves out flows of other protocols. Kernels before 5.8 ignore it.
fn question(header: &[u8; HEADER]) -> Message {
    let udp = u8::try_from(libc::IPPROTO_UDP).unwrap_or_default();
    Message::new(GET, DUMP, header)
        .nested(TUPLE_ORIGINAL, |tuple| tuple.nested(TUPLE_PROTOCOL, |protocol| protocol.attribute(PROTOCOL_NUMBER, &[udp])))
        .nested(FILTER, |filter| filter.number(FILTER_ORIGINAL, BY_PROTOCOL).number(FILTER_REPLY, 0))
}

/// `None` for other protocols than UDP.
fn parse(payload: &[u8]) -> Option<Flow> {
    let body = payload.get(HEADER..)?;
    let original = attribute(body, TUPLE_ORIGINAL)?;
    let protocol = attribute(attribute(original, TUPLE_PROTOCOL)?, PROTOCOL_NUMBER)?;
    if protocol.first().copied().map(i32::from) != Some(libc::IPPROTO_UDP) {
        return None;
    }
    let (source, destination) = ends(original)?;
    let reply = ends(attribute(body, TUPLE_REPLY)?)?;
    let is_translated = reply != (destination, source);
    Some(Flow {
        source,
        destination,
        is_translated,
        target: reply.0,
        original: original.to_vec(),
        zone: attribute(body, ZONE).map(<[u8]>::to_vec),
    })
}

/// Source and destination of a tuple.
fn ends(tuple: &[u8]) -> Option<(SocketAddr, SocketAddr)> {
    let (addresses, protocol) = (attribute(tuple, TUPLE_ADDRESSES)?, attribute(tuple, TUPLE_PROTOCOL)?);
    let end = |of_families: [u16; 2], port| {
        let address = ip(of_families.into_iter().find_map(|kind| attribute(addresses, kind))?)?;
        Some(SocketAddr::new(address, u16::from_be_bytes(attribute(protocol, port)?.try_into().ok()?)))
    };
    end(SOURCE, PROTOCOL_SOURCE).zip(end(DESTINATION, PROTOCOL_DESTINATION))
}
