//! Addresses as configuration files give them: an IP address, the name of a host, or a template of go-sockaddr's, such as
//! `{{ GetInterfaceIP "eth0" }}` or `{{ GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address" }}`.
//! Source: <https://pkg.go.dev/github.com/hashicorp/go-sockaddr/template>.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

use ipnet::IpNet;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

use pannier_util::{default_route, go_regex};

/// An address of a network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Interface {
    name: String,
    network: IpNet,
    is_up: bool,
    is_loopback: bool,
    has_default_route: bool,
}

/// Parses an address and ignores its port.
pub fn ip(text: &str) -> Result<IpAddr, String> {
    with_port(text).map(|address| address.ip())
}

/// Parses addresses that are separated by white space, or the template that gives them. Their ports are ignored.
pub fn several(text: &str) -> Result<Vec<IpAddr>, String> {
    let mut addresses = Vec::new();
    for part in expand(text)?.split_whitespace() {
        let address = ip(part)?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

/// Parses an address with or without a port. Without one the port is 0.
pub fn with_port(text: &str) -> Result<SocketAddr, String> {
    let expanded = expand(text)?;
    if expanded.contains(char::is_whitespace) {
        return Err(format!("there is more than one address in {expanded:?}: name one"));
    }
    let plain = expanded.trim_matches(['[', ']']);
    if let Ok(ip) = plain.parse() {
        return Ok(SocketAddr::new(ip, 0));
    }
    if let Ok(address) = expanded.parse() {
        return Ok(address);
    }
    let (host, port) = match expanded.rsplit_once(':') {
        Some((host, port)) => (host, port.parse::<u16>().map_err(|_| format!("{port:?} is no port"))?),
        None => (expanded.as_str(), 0),
    };
    let problem = |reason: String| format!("{text:?} is neither an IP address nor a host that can be found: {reason}");
    let found: Vec<SocketAddr> = (host, port).to_socket_addrs().map_err(|error| problem(error.to_string()))?.collect();
    let first = found.iter().find(|address| address.is_ipv4()).or(found.first());
    first.copied().ok_or_else(|| problem("it has no address".to_owned()))
}

/// Replaces the templates in a text.
pub fn expand(text: &str) -> Result<String, String> {
    if text.contains("{{") { expand_with(text, &interfaces()) } else { Ok(text.trim().to_owned()) }
}

fn interfaces() -> Vec<Interface> {
    let default = default_route::interface();
    let ip = |storage: Option<&nix::sys::socket::SockaddrStorage>| {
        let storage = storage?;
        let v4 = storage.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        v4.or_else(|| storage.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
    };
    let found = getifaddrs().into_iter().flatten().filter_map(|found| {
        let (address, mask) = (ip(found.address.as_ref())?, ip(found.netmask.as_ref())?);
        Some(Interface {
            network: IpNet::with_netmask(address, mask).ok()?,
            is_up: found.flags.contains(InterfaceFlags::IFF_UP),
            is_loopback: found.flags.contains(InterfaceFlags::IFF_LOOPBACK),
            has_default_route: Some(&found.interface_name) == default.as_ref(),
            name: found.interface_name,
        })
    });
    found.collect()
}

fn expand_with(text: &str, interfaces: &[Interface]) -> Result<String, String> {
    let mut expanded = String::new();
    let mut rest = text;
    while let Some((before, template)) = rest.split_once("{{") {
        let (pipeline, after) = template.split_once("}}").ok_or_else(|| format!("{text:?}: `}}}}` is missing"))?;
        expanded.push_str(before);
        let value = evaluate(pipeline, interfaces).map_err(|problem| format!("{text:?}: {problem}"))?;
        if value.is_empty() {
            let known: Vec<String> = interfaces.iter().map(|found| format!("{} {}", found.name, found.network)).collect();
            return Err(format!("{text:?} fits no address of this machine, which has {}", known.join(", ")));
        }
        expanded.push_str(&value);
        rest = after;
    }
    expanded.push_str(rest);
    Ok(expanded.trim().to_owned())
}

/// The value that one stage of a pipeline passes to the next.
enum Found {
    Interfaces(Vec<Interface>),
    Text(String),
}

fn evaluate(pipeline: &str, all: &[Interface]) -> Result<String, String> {
    let mut found = Found::Interfaces(Vec::new());
    for (position, stage) in split(pipeline, '|').into_iter().enumerate() {
        let words: Vec<String> = split(&stage, ' ').iter().map(|word| word.trim_matches(['"', '`']).to_owned()).collect();
        let (name, arguments) = words.split_first().ok_or("a function is missing")?;
        let argument = |index: usize| arguments.get(index).map(String::as_str).ok_or_else(|| format!("{name} needs more arguments"));
        found = match found {
            Found::Text(_) => return Err(format!("{name} cannot follow a text")),
            Found::Interfaces(_) if position == 0 => source(name, arguments.first(), all)?,
            Found::Interfaces(list) => match name.as_str() {
                "include" | "exclude" => {
                    let wanted = name == "include";
                    let mut kept = Vec::new();
                    for interface in list {
                        if matches(&interface, argument(0)?, argument(1)?)? == wanted {
                            kept.push(interface);
                        }
                    }
                    Found::Interfaces(kept)
                }
                "sort" => Found::Interfaces(sorted(list, argument(0)?)?),
                "limit" => Found::Interfaces(list.into_iter().take(number(argument(0)?)?).collect()),
                "offset" => Found::Interfaces(list.into_iter().skip(number(argument(0)?)?).collect()),
                "attr" => Found::Text(list.first().map(|first| attribute(first, argument(0)?)).transpose()?.unwrap_or_default()),
                "join" => {
                    let values = list.iter().map(|interface| attribute(interface, argument(0)?)).collect::<Result<Vec<_>, _>>()?;
                    Found::Text(values.join(argument(1)?))
                }
                _ => return Err(format!("there is no function {name:?}: one is include, exclude, sort, limit, offset, attr or join")),
            },
        };
    }
    match found {
        Found::Text(text) => Ok(text),
        Found::Interfaces(list) => Ok(list.first().map(|first| first.network.addr().to_string()).unwrap_or_default()),
    }
}

/// Splits a text at separators that are not inside quotes.
fn split(text: &str, separator: char) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut quote = None;
    for c in text.chars() {
        match quote {
            Some(open) if open == c => quote = None,
            None if c == '"' || c == '`' => quote = Some(c),
            _ => {}
        }
        if c == separator && quote.is_none() {
            parts.push(String::new());
        } else if let Some(part) = parts.last_mut() {
            part.push(c);
        }
    }
    parts.into_iter().map(|part| part.trim().to_owned()).filter(|part| !part.is_empty()).collect()
}

fn source(name: &str, argument: Option<&String>, all: &[Interface]) -> Result<Found, String> {
    let usual = |keep: &dyn Fn(&Interface) -> bool| sorted(all.iter().filter(|found| keep(found)).cloned().collect(), "default,type,size");
    let is_reached = |found: &Interface| found.is_up && !found.is_loopback && !is_link_local(found.network.addr());
    let named = |name: &str| argument.is_some_and(|wanted| wanted == name);
    let addresses = |list: Vec<Interface>, count: usize| {
        Found::Text(list.iter().take(count).map(|found| found.network.addr().to_string()).collect::<Vec<_>>().join(" "))
    };
    Ok(match name {
        "GetAllInterfaces" => Found::Interfaces(all.to_vec()),
        "GetDefaultInterfaces" => Found::Interfaces(usual(&|found| found.has_default_route)?),
        "GetPrivateInterfaces" => Found::Interfaces(usual(&|found| is_reached(found) && is_private(found.network.addr()))?),
        "GetPublicInterfaces" => Found::Interfaces(usual(&|found| is_reached(found) && !is_private(found.network.addr()))?),
        "GetPrivateIP" => addresses(usual(&|found| is_reached(found) && is_private(found.network.addr()))?, 1),
        "GetPrivateIPs" => addresses(usual(&|found| is_reached(found) && is_private(found.network.addr()))?, usize::MAX),
        "GetPublicIP" => addresses(usual(&|found| is_reached(found) && !is_private(found.network.addr()))?, 1),
        "GetPublicIPs" => addresses(usual(&|found| is_reached(found) && !is_private(found.network.addr()))?, usize::MAX),
        "GetInterfaceIP" => addresses(usual(&|found| named(&found.name))?, 1),
        "GetInterfaceIPs" => addresses(usual(&|found| named(&found.name))?, usize::MAX),
        _ => return Err(format!("there is no function {name:?}: one is GetInterfaceIP, GetPrivateIP or GetPrivateInterfaces")),
    })
}

fn matches(interface: &Interface, selector: &str, value: &str) -> Result<bool, String> {
    let address = interface.network.addr();
    let regex = |text: &str| Ok::<_, String>(go_regex::compile(value)?.is_match(text));
    match selector {
        "address" => regex(&address.to_string()),
        "name" => regex(&interface.name),
        "network" => Ok(value.parse::<IpNet>().map_err(|_| format!("{value:?} is no network"))?.contains(&address)),
        "rfc" => Ok(if value == "1918" { is_rfc_1918(address) } else { is_private(address) }),
        "size" => Ok(interface.network.prefix_len().to_string() == value.trim_start_matches('/')),
        "type" => Ok(match value.to_lowercase().as_str() {
            "ipv4" => address.is_ipv4(),
            "ipv6" => address.is_ipv6(),
            kind => kind == "ip",
        }),
        "flag" | "flags" => Ok(value.split('|').all(|flag| match flag.trim() {
            "up" => interface.is_up,
            "loopback" => interface.is_loopback,
            "forwardable" => !interface.is_loopback && !is_link_local(address),
            "global unicast" => !interface.is_loopback && !is_link_local(address) && !address.is_multicast(),
            "link-local unicast" => is_link_local(address),
            _ => false,
        })),
        _ => Err(format!("there is nothing to select by {selector:?}: one is name, address, network, type, flags, rfc or size")),
    }
}

fn sorted(mut list: Vec<Interface>, keys: &str) -> Result<Vec<Interface>, String> {
    // Sorts by the last key first: the sort is stable, so earlier keys take precedence.
    for key in keys.rsplit(',').map(str::trim) {
        let (name, is_descending) = key.strip_prefix('-').map_or((key.trim_start_matches('+'), false), |name| (name, true));
        match name {
            "default" => list.sort_by_key(|found| !found.has_default_route),
            "private" => list.sort_by_key(|found| !is_private(found.network.addr())),
            "type" => list.sort_by_key(|found| found.network.addr().is_ipv6()),
            "size" => list.sort_by_key(|found| found.network.max_prefix_len() - found.network.prefix_len()),
            "address" => list.sort_by_key(|found| found.network.addr()),
            "name" => list.sort_by_key(|found| found.name.clone()),
            _ => return Err(format!("nothing is sorted by {name:?}: one is default, private, type, size, address or name")),
        }
        if is_descending {
            list.reverse();
        }
    }
    Ok(list)
}

fn attribute(interface: &Interface, name: &str) -> Result<String, String> {
    match name {
        "address" | "host" | "string" => Ok(interface.network.addr().to_string()),
        "name" => Ok(interface.name.clone()),
        "network" => Ok(interface.network.trunc().to_string()),
        _ => Err(format!("an interface has no attribute {name:?}: one is address, name or network")),
    }
}

fn number(text: &str) -> Result<usize, String> {
    text.parse().map_err(|_| format!("{text:?} is no count"))
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn is_rfc_1918(address: IpAddr) -> bool {
    matches!(address, IpAddr::V4(address) if address.is_private())
}

/// Addresses that are not routed on the internet: RFC 1918, 100.64.0.0/10 for carriers, and IPv6's fc00::/7. This is the part of RFC 6890
/// that matters for interfaces.
fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            is_rfc_1918(address) || v4.octets()[0] == 100 && v4.octets()[1] & 0xc0 == 64 || v4.is_loopback() || v4.is_link_local()
        }
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_loopback() || v6.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Vec<Interface> {
        let interface = |name: &str, network: &str, has_default_route: bool| Interface {
            name: name.to_owned(),
            network: network.parse().unwrap(),
            is_up: true,
            is_loopback: name == "lo",
            has_default_route,
        };
        vec![
            interface("lo", "127.0.0.1/8", false),
            interface("eth1", "10.0.0.5/8", false),
            interface("eth0", "fe80::1/64", true),
            interface("eth0", "192.168.1.7/24", true),
            interface("wan", "93.184.216.34/24", false),
        ]
    }

    #[test]
    fn templates_stand_for_addresses_of_this_machine() {
        for (text, expected) in [
            (r#"{{ GetInterfaceIP "eth1" }}"#, "10.0.0.5"),
            ("{{GetPrivateIP}}", "192.168.1.7"),
            ("{{ GetPublicIP }}:4647", "93.184.216.34:4647"),
            (r#"{{ GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address" }}"#, "10.0.0.5"),
            (r#"{{ GetAllInterfaces | exclude "flags" "loopback" | exclude "name" "^eth|docker" | attr "address" }}"#, "93.184.216.34"),
            (r#"{{ GetDefaultInterfaces | exclude "type" "IPv6" | attr "address" }}"#, "192.168.1.7"),
            (
                r#"{{ GetAllInterfaces | include "name" "^eth" | include "type" "ipv4" | sort "-address" | join "address" " " }}"#,
                "192.168.1.7 10.0.0.5",
            ),
            (r#"{{ GetPrivateInterfaces | limit 1 | attr "name" }}"#, "eth0"),
        ] {
            assert_eq!(expand_with(text, &machine()).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_fits_nothing_or_is_wrong_says_so() {
        for (text, expected) in [
            (r#"{{ GetInterfaceIP "eth7" }}"#, "fits no address of this machine, which has lo 127.0.0.1/8, eth1"),
            ("{{ GetMyIP }}", "there is no function \"GetMyIP\""),
            ("{{ GetPrivateIP", "`}}` is missing"),
            (r#"{{ GetAllInterfaces | include "colour" "red" }}"#, "nothing to select by \"colour\""),
        ] {
            let problem = expand_with(text, &machine()).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }

    #[test]
    fn plain_addresses_and_names() {
        assert_eq!(with_port("10.0.0.1:4647"), Ok("10.0.0.1:4647".parse().unwrap()));
        assert_eq!(with_port("[::1]"), Ok("[::1]:0".parse().unwrap()));
        assert!(with_port("localhost:4647").unwrap().ip().is_loopback());
        assert!(with_port("localhost:http").unwrap_err().contains("\"http\" is no port"));
        assert_eq!(several(" 127.0.0.1  10.0.0.5 127.0.0.1 "), Ok(vec!["127.0.0.1".parse().unwrap(), "10.0.0.5".parse().unwrap()]));
        assert!(ip("127.0.0.1 10.0.0.5").unwrap_err().contains("more than one address"));
    }
}
