//! Rules inside an allocation's namespace that do what the sidecar of a `connect` block would do.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddrV4};

use crate::attach::INTERFACE;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sidecar {
    /// TCP connections to the first address, which is in the namespace, go to the second one, which is that of a service.
    pub upstreams: Vec<(SocketAddrV4, SocketAddrV4)>,
    /// Connections from outside to these TCP ports go to 127.0.0.1, because a service behind a sidecar may listen only there.
    pub inbound: Vec<u16>,
}

impl Sidecar {
    /// The script that replaces the rules of the allocation with the address `own`.
    pub(super) fn rules(&self, own: Ipv4Addr) -> String {
        let (mut output, mut prerouting) = (String::new(), String::new());
        for (local, service) in &self.upstreams {
            let _ = writeln!(output, "\t\tip daddr {} tcp dport {} dnat to {service}", local.ip(), local.port());
        }
        for port in &self.inbound {
            let _ = writeln!(prerouting, "\t\tip daddr {own} tcp dport {port} dnat to 127.0.0.1");
        }
        format!(
            "table ip sidecar {{ }}
delete table ip sidecar
table ip sidecar {{
	chain output {{
		type nat hook output priority -100;
{output}	}}
	chain prerouting {{
		type nat hook prerouting priority -99;
{prerouting}	}}
	chain postrouting {{
		type nat hook postrouting priority 100;
		oifname \"{INTERFACE}\" ip saddr 127.0.0.0/8 snat to {own}
	}}
}}
"
        )
    }
}
