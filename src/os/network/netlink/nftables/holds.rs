//! The rules that make new TCP connections to a restarting instance wait instead of fail. They are in the namespace of each caller, whose
//! kernel repeats the first packet until the instance listens again.

use std::io;
use std::net::Ipv4Addr;

use super::{
    DESTINATION_ADDRESS, IPV4, Message, SOURCE_ADDRESS, TCP_FLAGS, TCP_OPENING_FLAGS, Table, compare, equals, expression, has_address,
    is_tcp, meta, numbers, payload, verdict,
};
use pannier_util::clock::Timestamp;

const TABLE: Table = Table { family: IPV4, name: "pannier-holds" };

/// A closed port answers with RST and ACK, and with the sequence number 0.
const REFUSING_FLAGS: u8 = 0x14;
const TCP_SEQUENCE: [i32; 3] = [libc::NFT_PAYLOAD_TRANSPORT_HEADER, 4, 4];

// The key of `meta` for the time in nanoseconds, and the attributes of the expression `byteorder`.
const META_TIME: i32 = 30;
const ORDER_SOURCE: u16 = 1;
const ORDER_DESTINATION: u16 = 2;
const ORDER_OPERATION: u16 = 3;
const ORDER_LENGTH: u16 = 4;
const ORDER_SIZE: u16 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hold {
    pub address: Ipv4Addr,
    pub kind: HoldKind,
    /// The kernel ends the hold, so it also ends without the agent.
    pub until: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldKind {
    /// No connection begins, because the instance is about to stop, or there is none.
    Connections,
    /// A connection begins as soon as the instance listens at its port.
    Refusals,
}

/// Replaces the rules in the calling thread's namespace.
pub fn replace_holds(holds: &[Hold]) -> io::Result<()> {
    if holds.is_empty() {
        return if TABLE.exists() { TABLE.replace(Vec::new()) } else { Ok(()) };
    }
    let mut content = vec![
        TABLE.chain("output", "filter", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_FILTER),
        TABLE.chain("input", "filter", libc::NF_INET_LOCAL_IN, libc::NF_IP_PRI_FILTER),
    ];
    for hold in holds {
        let has_flags = |list, field, flags: u8| equals(payload(is_tcp(has_address(list, field, hold.address)), TCP_FLAGS), &[flags]);
        let discard = |list| verdict(is_before(list, hold.until), libc::NF_DROP);
        match hold.kind {
            HoldKind::Connections => {
                content.extend(
                    TCP_OPENING_FLAGS.map(|flags| TABLE.rule("output", |list| discard(has_flags(list, DESTINATION_ADDRESS, flags)))),
                );
            }
            HoldKind::Refusals => {
                let is_refusal = |list| equals(payload(has_flags(list, SOURCE_ADDRESS, REFUSING_FLAGS), TCP_SEQUENCE), &[0; 4]);
                content.push(TABLE.rule("input", |list| discard(is_refusal(list))));
            }
        }
    }
    TABLE.replace(content)
}

/// Ends the rule from this time on.
fn is_before(list: Message, time: Timestamp) -> Message {
    // A comparison goes byte by byte, so it needs the network's byte order.
    let order = [
        (ORDER_SOURCE, libc::NFT_REG_1),
        (ORDER_DESTINATION, libc::NFT_REG_1),
        (ORDER_OPERATION, libc::NFT_BYTEORDER_HTON),
        (ORDER_LENGTH, 8),
        (ORDER_SIZE, 8),
    ];
    let now = expression(meta(list, META_TIME), "byteorder", |data| numbers(data, &order));
    compare(now, libc::NFT_CMP_LT, &time.0.to_be_bytes())
}
