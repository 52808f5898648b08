//! Network settings of a node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::error::NetworkError;
use crate::subnet;
use pannier_util::system_program;

/// Length limit of interface names, in bytes.
const NAME_LIMIT: usize = 15;

/// From the packet size that every IPv4 host must accept, to the limit of a veth pair.
pub const MTU_RANGE: RangeInclusive<u32> = 576..=65_535;

/// Linux removes IPv6 from an interface with a smaller MTU.
const MIN_MTU_V6: u32 = 1280;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkConfig {
    /// The bridge's name. Each agent on a machine needs its own.
    pub bridge: String,
    /// The subnet for the addresses of allocations. The bridge has its first address.
    pub subnet: Ipv4Net,
    /// If set, allocations also have an IPv6 address.
    pub subnet_v6: Option<Ipv6Net>,
    /// Whether the bridge may send a packet back to the allocation that it came from. Without this, an allocation may not reach its own
    /// published ports.
    pub hairpin: bool,
    /// The MTU of the allocations' interfaces. `None`: that of the node's uplink, at most 1500.
    pub mtu: Option<u32>,
    /// Whether the node may route between its other networks, even if only pannier turned on IP forwarding.
    pub allow_routing: bool,
    /// Contains the namespaces (`netns/<alloc>`) and the addresses (`leases/<alloc>.json`).
    pub state_dir: PathBuf,
    /// The path of `nft`. Without it, a proxy process for each allocation publishes its ports, and allocations cannot connect to other
    /// networks.
    pub nft: Option<PathBuf>,
    /// The program that runs as the proxy, with [`PROXY_MODE`](crate::PROXY_MODE) as its first argument.
    pub proxy: PathBuf,
    /// The directories with CNI plugins.
    pub cni_path: Vec<PathBuf>,
    /// The directory with the files of CNI networks.
    pub cni_config_dir: PathBuf,
}

impl NetworkConfig {
    pub const DEFAULT_BRIDGE: &str = "pannier";
    pub const DEFAULT_HAIRPIN: bool = true;
    pub const DEFAULT_CNI_PATH: &str = "/opt/cni/bin";
    pub const DEFAULT_CNI_CONFIG_DIR: &str = "/opt/cni/config";

    /// The default settings. The agent's own binary is the proxy.
    pub fn new(state_dir: PathBuf) -> Self {
        Self {
            bridge: Self::DEFAULT_BRIDGE.to_owned(),
            subnet: subnet::DEFAULTS[0],
            subnet_v6: None,
            hairpin: Self::DEFAULT_HAIRPIN,
            mtu: None,
            allow_routing: false,
            state_dir,
            nft: system_program::find("nft"),
            // This path works even after an upgrade has replaced the binary.
            proxy: PathBuf::from("/proc/self/exe"),
            cni_path: vec![PathBuf::from(Self::DEFAULT_CNI_PATH)],
            cni_config_dir: PathBuf::from(Self::DEFAULT_CNI_CONFIG_DIR),
        }
    }

    /// The subnet for a node without a setting: the usual one, unless the node has other uses for its addresses.
    pub fn default_subnet(&self) -> Ipv4Net {
        // The same error is reported when the bridge is needed.
        subnet::choose(self).unwrap_or(subnet::DEFAULTS[0])
    }

    pub(crate) fn min_mtu(&self) -> u32 {
        if self.subnet_v6.is_some() { MIN_MTU_V6 } else { *MTU_RANGE.start() }
    }

    pub(crate) fn check(&self) -> Result<(), NetworkError> {
        let invalid = |reason| Err(NetworkError::Config(reason));
        let name = &self.bridge;
        // Firewall rules contain the name, and other characters have a meaning there.
        let plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
        if !plain || !name.starts_with(|first: char| first.is_ascii_alphabetic()) || name.len() > NAME_LIMIT {
            return invalid(format!(
                "the bridge's name {name:?} must start with a letter, have at most {NAME_LIMIT} characters, and only letters, digits, '-', '_' and '.'"
            ));
        }
        if self.subnet.prefix_len() > 30 {
            return invalid(format!(
                "the bridge's subnet {} has no addresses for allocations; use a prefix of /30 or shorter",
                self.subnet
            ));
        }
        if let Some(mtu) = self.mtu.filter(|mtu| *mtu < self.min_mtu() || mtu > MTU_RANGE.end()) {
            return invalid(format!("the bridge's MTU {mtu} must be between {} and {}", self.min_mtu(), MTU_RANGE.end()));
        }
        match self.subnet_v6 {
            Some(subnet) if 128 - subnet.prefix_len() < 32 - self.subnet.prefix_len() => {
                invalid(format!("the bridge's IPv6 subnet {subnet} must have as many addresses as its IPv4 subnet {}", self.subnet))
            }
            _ => Ok(()),
        }
    }

    /// The bridge's address, which is the gateway of the allocations.
    pub fn gateway(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.subnet.network().to_bits() + 1)
    }

    /// The IPv6 address that belongs to an IPv4 address of the subnet or of the cluster network.
    pub(crate) fn address_v6(&self, address: Ipv4Addr) -> Option<Ipv6Addr> {
        let place = address.to_bits() - if self.subnet.contains(&address) { self.subnet.network().to_bits() } else { 0 };
        self.subnet_v6.map(|subnet| Ipv6Addr::from_bits(subnet.network().to_bits() + u128::from(place)))
    }

    /// The address with the prefix length of its subnet.
    pub(crate) fn with_prefix(&self, address: IpAddr) -> IpNet {
        let prefix = match address {
            IpAddr::V4(_) => self.subnet.prefix_len(),
            IpAddr::V6(_) => self.subnet_v6.map_or(128, |subnet| subnet.prefix_len()),
        };
        IpNet::new_assert(address, prefix)
    }

    /// The bridge's addresses.
    pub(crate) fn gateways(&self) -> Vec<IpNet> {
        let gateway = self.gateway();
        let mut addresses = vec![self.with_prefix(gateway.into())];
        addresses.extend(self.address_v6(gateway).map(|address| self.with_prefix(address.into())));
        addresses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_both_families_go_together() {
        let mut config = NetworkConfig::new("/s".into());
        assert_eq!(config.gateway(), Ipv4Addr::new(172, 26, 64, 1));
        assert_eq!(config.address_v6(Ipv4Addr::new(172, 26, 65, 2)), None);
        config.subnet_v6 = Some("fd00:1::/64".parse().unwrap());
        assert_eq!(config.address_v6(Ipv4Addr::new(172, 26, 65, 2)), Some("fd00:1::102".parse().unwrap()));
        assert_eq!(config.gateways(), ["172.26.64.1/20".parse().unwrap(), "fd00:1::1/64".parse().unwrap()]);
        config.check().unwrap();
    }

    #[test]
    fn what_cannot_work_is_refused() {
        let refused = |change: fn(&mut NetworkConfig)| {
            let mut config = NetworkConfig::new("/s".into());
            change(&mut config);
            config.check().unwrap_err().to_string()
        };
        assert!(refused(|config| config.bridge = "a\" accept".into()).contains("must start with a letter"));
        assert!(refused(|config| config.bridge = "a-bridge-with-a-long-name".into()).contains("at most 15"));
        assert!(refused(|config| config.subnet = "10.0.0.0/31".parse().unwrap()).contains("no addresses"));
        assert!(refused(|config| config.mtu = Some(100)).contains("between 576 and 65535"));
        assert!(refused(|config| config.subnet_v6 = Some("fd00::/120".parse().unwrap())).contains("as many addresses"));
    }
}
