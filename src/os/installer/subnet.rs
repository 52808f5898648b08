//! `-subnet`: selects the interface over which the members of a cluster talk, on a machine that has several.

use std::str::FromStr;

use ipnet::IpNet;

use pannier_util::interfaces::{self, Interface};

/// The range that contains one address of each member.
#[derive(Clone, Copy, Debug)]
pub struct Subnet(IpNet);

/// Why a subnet selects no address.
#[derive(Debug, thiserror::Error)]
pub enum SubnetError {
    #[error("expected a range of addresses, such as 10.0.0.0/24")]
    Syntax,
    #[error("cannot list the addresses of this machine: {0}")]
    List(#[from] nix::Error),
    #[error("-subnet {subnet} must contain exactly one address of this machine, which has {all}. ADDRESS/32 selects one of them")]
    NotOne { subnet: IpNet, all: String },
    #[error(
        "-subnet {subnet}: tasks would get the first address of {interface}, which is outside of it. If that is intended, use -advertise \
         instead"
    )]
    NotFirst { subnet: IpNet, interface: String },
}

impl FromStr for Subnet {
    type Err = SubnetError;

    fn from_str(text: &str) -> Result<Self, SubnetError> {
        text.parse().map(Self).map_err(|_| SubnetError::Syntax)
    }
}

impl Subnet {
    /// This machine's address in the subnet.
    ///
    /// # Errors
    /// It has none or several, or its tasks could not get that address.
    pub fn own_address(self) -> Result<Interface, SubnetError> {
        self.select(&interfaces::list()?).cloned()
    }

    fn select(self, all: &[Interface]) -> Result<&Interface, SubnetError> {
        let Self(subnet) = self;
        let routable = || all.iter().filter(|interface| interfaces::is_routable(interface.ip()));
        let mut inside = routable().filter(|interface| subnet.contains(&interface.ip()));
        let (Some(found), None) = (inside.next(), inside.next()) else {
            let all: Vec<String> = routable().map(|interface| format!("{} ({})", interface.ip(), interface.name)).collect();
            return Err(SubnetError::NotOne { subnet, all: all.join(", ") });
        };
        match interfaces::preferred(all.iter().filter(|other| other.name == found.name)) {
            Some(first) if first == found => Ok(found),
            _ => Err(SubnetError::NotFirst { subnet, interface: found.name.clone() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subnet_selects_the_one_address_that_tasks_get() {
        let all = [("eth0", "192.0.2.7/32"), ("eth0", "10.19.0.5/16"), ("eth1", "fe80::1/64"), ("eth1", "10.0.0.2/32")]
            .map(|(name, network)| Interface { name: name.to_owned(), network: network.parse().unwrap(), is_up: true, is_loopback: false });
        let select = |text: &str| text.parse::<Subnet>().and_then(|subnet| subnet.select(&all));
        assert_eq!(select("10.0.0.0/24").unwrap(), &all[3]);
        assert_eq!(select("10.0.0.1/24").unwrap(), &all[3], "the address of another member names the range, too");
        assert!(select("10.1.0.0/24").unwrap_err().to_string().contains("10.0.0.2 (eth1)"));
        assert!(matches!(select("10.0.0.0/8"), Err(SubnetError::NotOne { .. })));
        assert!(matches!(select("fe80::/64"), Err(SubnetError::NotOne { .. })));
        assert!(matches!(select("10.19.0.0/16"), Err(SubnetError::NotFirst { .. })));
        assert!(matches!(select("10.0.0.2"), Err(SubnetError::Syntax)));
    }
}
