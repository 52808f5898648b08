//! Network interfaces: bridges, veth pairs, and their settings.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};

use super::message::{Message, attribute, text, u32_at};
use super::{CREATE, DUMP, Netlink, REQUEST};
use crate::mac::Mac;

/// The length of an `ifinfomsg`.
const HEADER: usize = 16;

// Missing in `libc`.
const VETH_INFO_PEER: u16 = 1;
const IFLA_BRPORT_MODE: u16 = 4;

/// The group of interfaces that are about to be deleted. The number must not be used by anyone else.
const DELETION_GROUP: u32 = 0x7061_6e00;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkKind {
    Bridge,
    Veth,
    Tap,
    Other(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub name: String,
    pub kind: LinkKind,
    pub mac: Option<Mac>,
    /// The index of the bridge to which this port belongs.
    pub master: Option<u32>,
    pub up: bool,
    pub mtu: u32,
    pub group: u32,
    /// A text for people. Empty if there is none.
    pub alias: String,
}

/// What the node's end of a new veth pair is.
#[derive(Debug, Clone, Copy)]
pub enum VethRole {
    /// A port of the bridge with this index.
    Port(u32),
    Routed {
        group: u32,
        mac: Mac,
    },
}

/// The other end of a new veth pair.
#[derive(Debug, Clone, Copy)]
pub struct VethPeer<'a> {
    pub name: &'a str,
    pub mac: Mac,
    pub namespace: BorrowedFd<'a>,
}

impl Netlink {
    pub fn link(&mut self, name: &str) -> io::Result<Option<Link>> {
        let question = Message::new(libc::RTM_GETLINK, REQUEST | libc::NLM_F_ACK, &header(0, false)).text(libc::IFLA_IFNAME, name);
        match self.ask(question, parse) {
            Ok(found) => Ok(found.into_iter().next()),
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub fn links(&mut self) -> io::Result<Vec<Link>> {
        self.ask(Message::new(libc::RTM_GETLINK, DUMP, &header(0, false)), parse)
    }

    /// Creates a bridge, which is down at first.
    pub fn create_bridge(&mut self, name: &str, mac: Mac) -> io::Result<()> {
        self.change(libc::RTM_NEWLINK, CREATE, &header(0, false), |message| {
            message
                .text(libc::IFLA_IFNAME, name)
                .attribute(libc::IFLA_ADDRESS, &mac.0)
                .nested(libc::IFLA_LINKINFO, |info| info.text(libc::IFLA_INFO_KIND, "bridge"))
        })
    }

    /// Creates a veth pair. The node's end is up. The other end is in another namespace and is down, because
    /// the kernel can only start it after the pair exists.
    pub fn create_veth(&mut self, name: &str, role: VethRole, mtu: u32, peer: VethPeer<'_>) -> io::Result<()> {
        self.change(libc::RTM_NEWLINK, CREATE, &header(0, true), |message| {
            let message = message.text(libc::IFLA_IFNAME, name).number(libc::IFLA_MTU, mtu);
            let message = match role {
                VethRole::Port(master) => message.number(libc::IFLA_MASTER, master),
                VethRole::Routed { group, mac } => message.number(libc::IFLA_GROUP, group).attribute(libc::IFLA_ADDRESS, &mac.0),
            };
            message.nested(libc::IFLA_LINKINFO, |info| {
                info.text(libc::IFLA_INFO_KIND, "veth").nested(libc::IFLA_INFO_DATA, |data| {
                    data.nested(VETH_INFO_PEER, |end| {
                        end.raw(&header(0, false))
                            .text(libc::IFLA_IFNAME, peer.name)
                            .attribute(libc::IFLA_ADDRESS, &peer.mac.0)
                            .number(libc::IFLA_MTU, mtu)
                            .number(libc::IFLA_NET_NS_FD, peer.namespace.as_raw_fd().cast_unsigned())
                    })
                })
            })
        })
    }

    /// Adds the interface to the bridge `master` and sets it up.
    pub fn attach(&mut self, index: u32, master: u32) -> io::Result<()> {
        self.change(libc::RTM_SETLINK, REQUEST, &header(index, true), |message| message.number(libc::IFLA_MASTER, master))
    }

    /// Sets whether the bridge may send a packet back through the port that it came from.
    pub fn set_hairpin(&mut self, index: u32, on: bool) -> io::Result<()> {
        let mut port = header(index, false);
        port[0] = u8::try_from(libc::AF_BRIDGE).unwrap_or_default();
        self.change(libc::RTM_SETLINK, REQUEST, &port, |message| {
            message.nested(libc::IFLA_PROTINFO, |info| info.attribute(IFLA_BRPORT_MODE, &[u8::from(on)]))
        })
    }

    pub fn set_mtu(&mut self, index: u32, mtu: u32) -> io::Result<()> {
        self.change(libc::RTM_SETLINK, REQUEST, &header(index, false), |message| message.number(libc::IFLA_MTU, mtu))
    }

    pub fn set_alias(&mut self, index: u32, alias: &str) -> io::Result<()> {
        self.change(libc::RTM_SETLINK, REQUEST, &header(index, false), |message| message.attribute(libc::IFLA_IFALIAS, alias.as_bytes()))
    }

    pub fn set_up(&mut self, index: u32) -> io::Result<()> {
        self.change(libc::RTM_SETLINK, REQUEST, &header(index, true), |message| message)
    }

    /// Deletes interfaces; a veth pair is deleted with either end. Names that do not exist are ignored. Deleting them as one group is
    /// faster: most of the time is spent waiting for the other processors, and the kernel does this once for each group.
    pub fn delete_links(&mut self, names: &[String]) -> io::Result<()> {
        let is_missing = |error: &io::Error| error.raw_os_error() == Some(libc::ENODEV);
        for name in names {
            let marked = self.change(libc::RTM_SETLINK, REQUEST, &header(0, false), |message| {
                message.text(libc::IFLA_IFNAME, name).number(libc::IFLA_GROUP, DELETION_GROUP)
            });
            marked.or_else(|error| if is_missing(&error) { Ok(()) } else { Err(error) })?;
        }
        let deleted =
            self.change(libc::RTM_DELLINK, REQUEST, &header(0, false), |message| message.number(libc::IFLA_GROUP, DELETION_GROUP));
        deleted.or_else(|error| if is_missing(&error) { Ok(()) } else { Err(error) })
    }
}

/// An `ifinfomsg`: family, type, index, flags, and the mask of flags to change.
fn header(index: u32, up: bool) -> [u8; HEADER] {
    let flags = if up { libc::IFF_UP.cast_unsigned() } else { 0 };
    let mut header = [0; HEADER];
    header[4..8].copy_from_slice(&index.to_ne_bytes());
    header[8..12].copy_from_slice(&flags.to_ne_bytes());
    header[12..16].copy_from_slice(&flags.to_ne_bytes());
    header
}

pub(super) fn parse(payload: &[u8]) -> Option<Link> {
    let body = payload.get(HEADER..)?;
    let kind = attribute(body, libc::IFLA_LINKINFO).and_then(|info| attribute(info, libc::IFLA_INFO_KIND)).map(text).unwrap_or_default();
    Some(Link {
        index: u32_at(payload, 4)?,
        name: text(attribute(body, libc::IFLA_IFNAME)?),
        kind: match kind.as_str() {
            "bridge" => LinkKind::Bridge,
            "veth" => LinkKind::Veth,
            "tun" => LinkKind::Tap,
            _ => LinkKind::Other(kind),
        },
        mac: attribute(body, libc::IFLA_ADDRESS).and_then(|bytes| bytes.try_into().ok()).map(Mac),
        master: attribute(body, libc::IFLA_MASTER).and_then(|value| u32_at(value, 0)),
        up: u32_at(payload, 8)? & libc::IFF_UP.cast_unsigned() != 0,
        mtu: u32_at(attribute(body, libc::IFLA_MTU)?, 0)?,
        group: attribute(body, libc::IFLA_GROUP).and_then(|value| u32_at(value, 0)).unwrap_or_default(),
        alias: attribute(body, libc::IFLA_IFALIAS).map(text).unwrap_or_default(),
    })
}
