//! Parses the result of a network's last plugin.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;
use serde_json::Value;

use super::CniError;
use crate::attach::INTERFACE;
use crate::request::Interface;

#[derive(Deserialize)]
struct Success {
    #[serde(default)]
    interfaces: Vec<Link>,
    #[serde(default)]
    ips: Vec<Address>,
}

#[derive(Deserialize)]
struct Link {
    #[serde(default)]
    name: String,
    #[serde(default)]
    mac: String,
    /// The path of the network namespace; empty for interfaces of the node.
    #[serde(default)]
    sandbox: String,
}

#[derive(Deserialize)]
struct Address {
    address: IpNet,
    gateway: Option<IpAddr>,
}

/// The allocation's interface. If it has addresses of both families, `address` is the IPv4 one.
pub fn interface(result: &Value) -> Result<Interface, CniError> {
    let success = Success::deserialize(result).map_err(|_| CniError::NoAddress)?;
    let inside = success.interfaces.iter().find(|link| !link.sandbox.is_empty());
    let of_family = |v4: bool| success.ips.iter().find(|address| address.address.addr().is_ipv4() == v4);
    let first = of_family(true).or(of_family(false)).ok_or(CniError::NoAddress)?;
    let address_v6 = of_family(false).and_then(|address| match address.address.addr() {
        IpAddr::V6(address) => Some(address),
        IpAddr::V4(_) => None,
    });
    Ok(Interface {
        name: inside.map_or(INTERFACE, |link| &link.name).to_owned(),
        address: first.address.addr(),
        address_v6,
        gateway: first.gateway,
        mac: inside.and_then(|link| link.mac.parse().ok()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_read() {
        let result = serde_json::json!({
            "cniVersion": "1.0.0",
            "interfaces": [{"name": "br0", "mac": "02:00:00:00:00:01"}, {"name": "eth0", "mac": "02:00:00:00:00:0a", "sandbox": "/n"}],
            "ips": [{"address": "fd00::5/64"}, {"address": "10.1.0.5/16", "gateway": "10.1.0.1", "interface": 1}],
        });
        let interface = interface(&result).unwrap();
        assert_eq!((interface.name.as_str(), interface.address.to_string().as_str()), ("eth0", "10.1.0.5"));
        assert_eq!(interface.gateway.unwrap().to_string(), "10.1.0.1");
        assert_eq!(interface.address_v6.unwrap().to_string(), "fd00::5");
        assert_eq!(interface.mac.unwrap().to_string(), "02:00:00:00:00:0a");
        assert!(super::interface(&serde_json::json!({"ips": []})).is_err());
    }
}
