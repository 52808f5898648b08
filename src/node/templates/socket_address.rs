//! `sockaddr`: selects addresses of this machine by an expression of the go-sockaddr language, such as `GetInterfaceIP "eth0"` or
//! `GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address"`.

use std::net::IpAddr;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

use pannier_util::go_regex;

/// An address of an interface that is up.
#[derive(Clone, Debug, PartialEq)]
struct Address {
    interface: String,
    ip: IpAddr,
    flags: InterfaceFlags,
}

/// `main`: the node's own address, which comes first.
pub fn evaluate(expression: &str, main: &str) -> Result<String, String> {
    let interfaces = getifaddrs().map_err(|error| format!("cannot list the network's interfaces: {error}"))?;
    let up = interfaces.filter(|interface| interface.flags.contains(InterfaceFlags::IFF_UP));
    let addresses = up.filter_map(|interface| {
        let storage = interface.address?;
        let v4 = storage.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        let ip = v4.or_else(|| storage.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))?;
        Some(Address { interface: interface.interface_name, ip, flags: interface.flags })
    });
    let mut addresses: Vec<Address> = addresses.collect();
    addresses.sort_by_key(|address| (address.ip.to_string() != main, address.ip.is_ipv6()));
    select(expression, addresses)
}

/// The output of a step.
enum Found {
    Addresses(Vec<Address>),
    Text(String),
}

fn select(expression: &str, all: Vec<Address>) -> Result<String, String> {
    let mut found = None;
    for step in steps(expression)? {
        let words: Vec<&str> = step.iter().map(String::as_str).collect();
        found = Some(match found {
            None => source(&words, &all)?,
            Some(Found::Addresses(addresses)) => filter(&words, addresses)?,
            Some(Found::Text(_)) => return Err(format!("nothing can follow {:?}", words[0])),
        });
    }
    match found {
        Some(Found::Text(text)) => Ok(text),
        Some(Found::Addresses(_)) => Err("the expression ends with a list: add `| attr \"address\"`".to_owned()),
        None => Err("the expression is empty".to_owned()),
    }
}

/// Splits an expression at `|` into steps, and each step into words, with or without quotes.
fn steps(expression: &str) -> Result<Vec<Vec<String>>, String> {
    let mut steps = vec![Vec::new()];
    let mut rest = expression.trim_start();
    while let Some(first) = rest.chars().next() {
        let end = if first == '|' {
            steps.push(Vec::new());
            1
        } else if matches!(first, '"' | '`') {
            let length = rest[1..].find(first).ok_or("a quote is not closed")?;
            steps.last_mut().into_iter().for_each(|step| step.push(rest[1..=length].to_owned()));
            length + 2
        } else {
            let length = rest.find(|c: char| c.is_whitespace() || c == '|').unwrap_or(rest.len());
            steps.last_mut().into_iter().for_each(|step| step.push(rest[..length].to_owned()));
            length
        };
        rest = rest[end..].trim_start();
    }
    if steps.iter().any(Vec::is_empty) { Err("a step is empty".to_owned()) } else { Ok(steps) }
}

fn source(words: &[&str], all: &[Address]) -> Result<Found, String> {
    let kept = |keep: &dyn Fn(&Address) -> bool| all.iter().filter(|address| keep(address)).cloned().collect::<Vec<_>>();
    let text = |addresses: Vec<Address>, most: usize| {
        Ok(Found::Text(addresses.iter().take(most).map(|address| address.ip.to_string()).collect::<Vec<_>>().join(" ")))
    };
    let public = |address: &Address| !is_private(address.ip) && !address.ip.is_loopback() && !is_link_local(address.ip);
    match *words {
        ["GetAllInterfaces"] => Ok(Found::Addresses(all.to_vec())),
        ["GetPrivateInterfaces"] => Ok(Found::Addresses(kept(&|address| is_private(address.ip)))),
        ["GetPublicInterfaces"] => Ok(Found::Addresses(kept(&public))),
        ["GetDefaultInterfaces"] => {
            let first = all.first().map(|first| first.interface.clone());
            Ok(Found::Addresses(kept(&|address| Some(&address.interface) == first.as_ref())))
        }
        ["GetPrivateIP"] => text(kept(&|address| is_private(address.ip)), 1),
        ["GetPrivateIPs"] => text(kept(&|address| is_private(address.ip)), usize::MAX),
        ["GetPublicIP"] => text(kept(&public), 1),
        ["GetPublicIPs"] => text(kept(&public), usize::MAX),
        ["GetInterfaceIP", name] => text(kept(&|address| address.interface == name), 1),
        ["GetInterfaceIPs", name] => text(kept(&|address| address.interface == name), usize::MAX),
        _ => Err(format!("{:?} is not supported", words.join(" "))),
    }
}

fn filter(words: &[&str], addresses: Vec<Address>) -> Result<Found, String> {
    let shown = |address: &Address, attribute: &str| match attribute {
        "address" | "host" => Ok(address.ip.to_string()),
        "name" => Ok(address.interface.clone()),
        other => Err(format!("there is no attribute {other:?}: use \"address\" or \"name\"")),
    };
    match *words {
        ["include" | "exclude", by, value] => {
            let matches = matcher(by, value)?;
            let wanted = words[0] == "include";
            Ok(Found::Addresses(addresses.into_iter().filter(|address| matches(address) == wanted).collect()))
        }
        ["limit", count] => {
            let count = count.parse().map_err(|_| format!("limit {count:?} is not a number"))?;
            Ok(Found::Addresses(addresses.into_iter().take(count).collect()))
        }
        // The addresses are already sorted.
        ["sort", _] => Ok(Found::Addresses(addresses)),
        ["attr", attribute] => addresses.first().map_or_else(|| Ok(String::new()), |address| shown(address, attribute)).map(Found::Text),
        ["join", attribute, separator] => {
            let texts: Result<Vec<String>, String> = addresses.iter().map(|address| shown(address, attribute)).collect();
            Ok(Found::Text(texts?.join(separator)))
        }
        _ => Err(format!("{:?} is not supported", words.join(" "))),
    }
}

type Matcher = Box<dyn Fn(&Address) -> bool>;

fn matcher(by: &str, value: &str) -> Result<Matcher, String> {
    Ok(match (by, value.to_ascii_lowercase().as_str()) {
        ("name", _) => {
            let pattern = go_regex::compile(value).map_err(|error| error.to_string())?;
            Box::new(move |address| pattern.is_match(&address.interface))
        }
        ("network", _) => {
            let (network, bits) = value.split_once('/').ok_or_else(|| format!("{value:?} is not a network such as 10.0.0.0/8"))?;
            let (network, bits): (IpAddr, u32) = match (network.parse(), bits.parse()) {
                (Ok(network), Ok(bits)) => (network, bits),
                _ => return Err(format!("{value:?} is not a network such as 10.0.0.0/8")),
            };
            Box::new(move |address| is_within(address.ip, network, bits))
        }
        ("type", "ipv4") => Box::new(|address| address.ip.is_ipv4()),
        ("type", "ipv6") => Box::new(|address| address.ip.is_ipv6()),
        ("type", "ip") => Box::new(|_| true),
        ("flags", "up" | "forwardable") => Box::new(|address| !is_link_local(address.ip) && !address.ip.is_loopback()),
        ("flags", "loopback") => Box::new(|address| address.flags.contains(InterfaceFlags::IFF_LOOPBACK)),
        ("rfc", "1918" | "6890") => Box::new(|address| is_private(address.ip)),
        _ => return Err(format!("addresses cannot be told apart by {by:?} {value:?}")),
    })
}

fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private(),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

fn is_within(ip: IpAddr, network: IpAddr, bits: u32) -> bool {
    let differing = match (ip, network) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    differing >= bits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_find_the_addresses_that_they_name() {
        let address = |interface: &str, ip: &str, flags| Address { interface: interface.to_owned(), ip: ip.parse().unwrap(), flags };
        let up = InterfaceFlags::IFF_UP;
        let all = vec![
            address("eth0", "10.1.0.7", up),
            address("eth1", "203.0.113.9", up),
            address("docker0", "172.17.0.1", up),
            address("lo", "127.0.0.1", up | InterfaceFlags::IFF_LOOPBACK),
            address("eth1", "fd00::9", up),
        ];
        let select = |expression: &str| select(expression, all.clone());
        for (expression, expected) in [
            ("GetPrivateIP", "10.1.0.7"),
            ("GetPublicIP", "203.0.113.9"),
            ("GetInterfaceIP \"docker0\"", "172.17.0.1"),
            ("GetInterfaceIPs `eth1`", "203.0.113.9 fd00::9"),
            ("GetInterfaceIP \"wlan0\"", ""),
            ("GetPrivateInterfaces | include \"network\" \"172.16.0.0/12\" | attr \"address\"", "172.17.0.1"),
            (
                "GetAllInterfaces | exclude \"name\" \"docker.*|lo\" | include \"type\" \"IPv4\" | join \"address\" \",\"",
                "10.1.0.7,203.0.113.9",
            ),
            ("GetAllInterfaces|include \"flags\" \"loopback\"|attr \"name\"", "lo"),
        ] {
            assert_eq!(select(expression).as_deref(), Ok(expected), "{expression}");
        }
        for wrong in
            ["", "GetAllInterfaces", "GetInterfaceIP \"eth0", "Fetch", "GetPrivateIP | attr \"name\"", "GetAllInterfaces | | limit 1"]
        {
            assert!(select(wrong).is_err(), "{wrong}");
        }
    }
}
