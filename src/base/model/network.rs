//! A group's network and the ports that a placement assigns.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::Text;

/// The default range of a node's dynamic ports, as in Nomad.
pub const DYNAMIC_PORTS: RangeInclusive<u16> = 20_000..=32_000;

/// The attribute of a node with another range, such as `25000-25099`.
pub const DYNAMIC_PORTS_ATTRIBUTE: &str = "network.dynamic_ports";

impl crate::Node {
    pub fn dynamic_ports(&self) -> RangeInclusive<u16> {
        let parse = |text: &str| {
            let (first, last) = text.split_once('-')?;
            Some(first.parse().ok()?..=last.parse().ok()?)
        };
        self.attributes.get(DYNAMIC_PORTS_ATTRIBUTE).and_then(|text| parse(text)).filter(|range| !range.is_empty()).unwrap_or(DYNAMIC_PORTS)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    pub mode: NetworkMode,
    pub hostname: Option<Text>,
    pub dns: Option<Dns>,
    pub ports: Vec<Port>,
    /// Short names by which the job's instances on the same node reach this group.
    #[serde(default)]
    pub aliases: Vec<Text>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkMode {
    #[default]
    Host,
    None,
    Bridge,
    /// `cni/<name>`.
    Cni(Text),
}

impl NetworkMode {
    pub fn name(&self) -> String {
        match self {
            Self::Host => "host".to_owned(),
            Self::None => "none".to_owned(),
            Self::Bridge => "bridge".to_owned(),
            Self::Cni(name) => format!("cni/{name}"),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dns {
    pub servers: Vec<Text>,
    pub searches: Vec<Text>,
    pub options: Vec<Text>,
}

/// A port that a group asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    pub label: Text,
    /// A fixed host port; `None` takes one from `range`, or else from the node's dynamic range.
    pub static_port: Option<u16>,
    /// The port inside the allocation's network. 0 and -1: the same number as on the host.
    pub to: i32,
    pub host_network: Text,
    pub ignore_collision: bool,
    /// Only a port without `static_port` has one.
    #[serde(default)]
    pub range: Option<PortRange>,
}

/// The host ports of which an instance gets a free one. Both ends belong to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

impl PortRange {
    /// Reads a text such as `9001-9002`.
    pub fn parse(text: &str) -> Option<Self> {
        let (first, last) = text.split_once('-')?;
        let range = Self { first: first.parse().ok()?, last: last.parse().ok()? };
        (range.first > 0 && range.first <= range.last).then_some(range)
    }

    pub fn ports(self) -> RangeInclusive<u16> {
        self.first..=self.last
    }

    pub fn size(self) -> u32 {
        (u32::from(self.last) + 1).saturating_sub(u32::from(self.first))
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.first, self.last)
    }
}

impl Port {
    /// The host ports that the job names: the static one, or the range.
    pub fn declared(&self) -> Option<PortRange> {
        self.static_port.map(|port| PortRange { first: port, last: port }).or(self.range)
    }
}

/// A port that a placement gave to an allocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedPort {
    pub label: Text,
    pub value: u16,
    pub to: u16,
    pub host_ip: Text,
    /// Several allocations may share it (`ignore_collision`).
    pub shared: bool,
}
