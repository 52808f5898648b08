//! The rules that lead an allocation's connections to the agent's sockets in its namespace.

use std::io;
use std::net::Ipv4Addr;

use super::{DESTINATION_ADDRESS, IPV4, Protocol, Table, has_address, on_interface, to_port, translate, verdict};

const TABLE: Table = Table { family: IPV4, name: "pannier" };

/// Sends an allocation's connections for `port` of some addresses to `to_port` of its own address. Nobody else can reach `to_port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirect {
    pub protocol: Protocol,
    pub addresses: Vec<Ipv4Addr>,
    pub port: u16,
    pub to_port: u16,
}

/// Replaces the rules in the calling thread's namespace, as a whole or not at all. `own` is the address of its `interface`.
pub fn replace_redirects(interface: &str, own: Ipv4Addr, redirects: &[Redirect]) -> io::Result<()> {
    let mut content = Vec::new();
    if !redirects.is_empty() {
        content.extend([
            TABLE.chain("output", "nat", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_NAT_DST),
            // For virtual machines and nested containers, whose packets the namespace routes.
            TABLE.chain("prerouting", "nat", libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_NAT_DST),
            TABLE.chain("input", "filter", libc::NF_INET_LOCAL_IN, libc::NF_IP_PRI_FILTER),
        ]);
    }
    for redirect in redirects {
        for address in &redirect.addresses {
            content.extend(["output", "prerouting"].map(|chain| {
                TABLE.rule(chain, |list| {
                    let list = has_address(to_port(list, redirect.protocol, redirect.port), DESTINATION_ADDRESS, *address);
                    translate(list, libc::NFT_NAT_DNAT, own, Some(redirect.to_port))
                })
            }));
        }
        content.push(TABLE.rule("input", |list| {
            let list = on_interface(list, libc::NFT_META_IIFNAME, interface);
            verdict(to_port(list, redirect.protocol, redirect.to_port), libc::NF_DROP)
        }));
    }
    TABLE.replace(content)
}
