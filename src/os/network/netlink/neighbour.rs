//! The MAC addresses of neighbours.

use std::io;
use std::net::IpAddr;

use super::route::{family, octets};
use super::{Netlink, REQUEST};
use crate::mac::Mac;

impl Netlink {
    /// Adds a permanent entry, or replaces the existing one.
    pub fn set_neighbour(&mut self, link: u32, address: IpAddr, mac: Mac) -> io::Result<()> {
        // An `ndmsg`: family, padding, index of the link, state, flags, type.
        let mut header = [0; 12];
        header[0] = family(address);
        header[4..8].copy_from_slice(&link.to_ne_bytes());
        header[8..10].copy_from_slice(&libc::NUD_PERMANENT.to_ne_bytes());
        self.change(libc::RTM_NEWNEIGH, REQUEST | libc::NLM_F_CREATE | libc::NLM_F_REPLACE, &header, |message| {
            message.attribute(libc::NDA_DST, &octets(address)).attribute(libc::NDA_LLADDR, &mac.0)
        })
    }
}
