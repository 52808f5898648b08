//! The differences between pipelines in the agent's configuration and in the templates of tasks. They remain, because another result
//! would change the address of an agent or restart a task.

use std::net::IpAddr;

use crate::interfaces::Interface;

/// Where a pipeline is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Sorts like go-sockaddr, counts 100.64.0.0/10 as private, and tolerates small mistakes.
    Configuration,
    /// Keeps the order of the interfaces, also in `sort`, and rejects every mistake.
    Template,
}

impl Dialect {
    /// Reports a mistake that only templates reject.
    pub(super) fn tolerate(self, mistake: impl FnOnce() -> String) -> Result<(), String> {
        match self {
            Self::Configuration => Ok(()),
            Self::Template => Err(mistake()),
        }
    }

    /// Whether an address is not routed on the internet. For configurations this is the part of RFC 6890 that matters for interfaces.
    pub(super) fn is_private(self, ip: IpAddr) -> bool {
        let is_unique_local = matches!(ip, IpAddr::V6(ip) if ip.is_unique_local());
        let is_shared = matches!(ip, IpAddr::V4(ip) if matches!(ip.octets(), [100, 64..128, ..]));
        let is_special = is_shared || ip.is_loopback() || is_link_local(ip);
        is_rfc_1918(ip) || is_unique_local || self == Self::Configuration && is_special
    }

    /// Whether other machines could reach the address. In templates that includes a service address on the loopback interface.
    pub(super) fn is_forwardable(self, interface: &Interface) -> bool {
        let is_loopback = if self == Self::Template { interface.ip().is_loopback() } else { interface.is_loopback };
        !is_loopback && !is_link_local(interface.ip())
    }

    /// `None` if there is no such flag.
    pub(super) fn has_flag(self, interface: &Interface, flag: &str) -> Option<bool> {
        Some(match flag {
            "up" if self == Self::Configuration => interface.is_up,
            "up" | "forwardable" => self.is_forwardable(interface),
            "loopback" => interface.is_loopback,
            "global unicast" => self.is_forwardable(interface) && !interface.ip().is_multicast(),
            "link-local unicast" => is_link_local(interface.ip()),
            _ => return None,
        })
    }
}

pub(super) fn is_rfc_1918(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.is_private())
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}
