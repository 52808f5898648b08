//! Adds and deletes the elements of published ports over netlink. `nft` would take longer than all other steps of a network together.

use std::io;
use std::net::IpAddr;

use super::Published;
use super::ruleset::{map_of, set_elements};
use crate::netlink::{Protocol, SetTable};

/// The maps of one table. The connection is opened by the first change.
#[derive(Debug, Default)]
pub struct PortMaps(Option<SetTable>);

impl PortMaps {
    pub fn add(&mut self, table: &str, ports: &[Published]) -> io::Result<()> {
        let maps = self.open(table)?;
        for port in ports {
            let target = [address_fields(port.address), vec![port_field(port.mapping.port)]].concat();
            keys(port).for_each(|key| maps.add_fields(map_of(port), &key, &target));
        }
        for (set, port) in set_elements(ports) {
            maps.add_fields(set, &[port_field(port)], &[]);
        }
        maps.commit()
    }

    pub fn delete(&mut self, table: &str, ports: &[Published]) -> io::Result<()> {
        let maps = self.open(table)?;
        for port in ports {
            keys(port).for_each(|key| maps.delete_key(map_of(port), &key));
        }
        for (set, port) in set_elements(ports) {
            maps.delete_key(set, &[port_field(port)]);
        }
        maps.commit()
    }

    fn open(&mut self, table: &str) -> io::Result<&mut SetTable> {
        match &mut self.0 {
            Some(maps) => Ok(maps),
            closed => Ok(closed.insert(SetTable::open_shared(table)?)),
        }
    }
}

/// One key for each protocol: the node's address if there is one, the protocol and the port.
fn keys(port: &Published) -> impl Iterator<Item = Vec<u32>> {
    let key = |protocol: Protocol| {
        let mut fields = port.mapping.single_address().map(address_fields).unwrap_or_default();
        fields.extend([u32::from_ne_bytes([protocol.number(), 0, 0, 0]), port_field(port.mapping.host_port)]);
        fields
    };
    port.translated_protocols().into_iter().map(key)
}

fn address_fields(address: IpAddr) -> Vec<u32> {
    match address {
        IpAddr::V4(address) => vec![u32::from_ne_bytes(address.octets())],
        IpAddr::V6(address) => address.octets().as_chunks().0.iter().copied().map(u32::from_ne_bytes).collect(),
    }
}

fn port_field(port: u16) -> u32 {
    let [high, low] = port.to_be_bytes();
    u32::from_ne_bytes([high, low, 0, 0])
}
