//! Names, ports and networks. All services of a project share one network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::graph::peek;
use super::{Context, Group};
use crate::field::{Field, Fields};
use crate::hcl::{Block, Expression};
use crate::project::Port;

/// Each port is a block of the job, and rules in the node's firewall.
const MAX_PORTS: usize = 1_000;
const FORMS: &str = "a port such as \"80\", \"8080:80\" or \"127.0.0.1:8080:80/udp\"";

pub fn convert(context: &Context<'_>, service: &Fields<'_>, group: &mut Group<'_>) {
    match service.get("network_mode").and_then(|field| Some((field, field.text()?))) {
        None | Some((_, "" | "bridge" | "default")) => group.network.set("mode", "bridge"),
        Some((_, mode @ ("host" | "none"))) => {
            group.config.set("network_mode", mode);
            group.is_on_bridge = false;
        }
        Some((field, _)) => {
            let help = "let the services use each other's names, or make them tasks of one group in a jobspec";
            field.error("a service cannot use the network of another container", help);
        }
    }
    names(context, service, group);
    let mut dns = Block::new("dns");
    for (key, name, of_driver) in
        [("dns", "servers", "dns_servers"), ("dns_search", "searches", "dns_search_domains"), ("dns_opt", "options", "dns_options")]
    {
        let Some(field) = service.get(key).filter(|field| !field.items().is_empty()) else { continue };
        let (block, name) = if group.is_on_bridge { (&mut dns, name) } else { (&mut group.config, of_driver) };
        block.set_at(name, Expression::texts(&field.texts()), field.place);
    }
    group.network.push(dns);
    if let Some(field) = service.get("extra_hosts").filter(|field| !field.items().is_empty()) {
        group.config.set_at("extra_hosts", Expression::texts(&field.texts()), field.place);
    }
    for item in service.items("expose") {
        // Templates of some platforms write a published port here.
        match item.text().and_then(|text| range(text.split('/').next()?.rsplit(':').next()?)) {
            Some(ports) => group.exposed.push(*ports.start()),
            None => item.warn("this is not a port", "`expose` can be left out: services reach all ports of each other"),
        }
    }
    if group.is_on_bridge {
        service.items("ports").into_iter().for_each(|item| _ = publish(item, group));
    } else {
        service.without_effect(&["ports"], "the container has no network of its own to publish ports from");
    }
    service.without_effect(&["external_links"], "other jobs are reached as NAME.service.consul");
    service.unsupported(&["mac_address"], "the node assigns addresses");
}

fn names(context: &Context<'_>, service: &Fields<'_>, group: &mut Group<'_>) {
    let mut aliases = vec![group.service.name.as_str()];
    let hostname = service.text("hostname");
    aliases.extend(service.text("container_name").into_iter().chain(hostname).chain(group.role.aliases.iter().map(String::as_str)));
    for network in service.entries("networks") {
        if network.key != "default" && context.networks.iter().all(|known| known.key != network.key) {
            network.error(format!("the network {:?} is not declared", network.key), "add it to `networks` at the top of the file");
        }
        let fields = network.fields();
        aliases.extend(fields.texts("aliases"));
        fields.unsupported(
            &["ipv4_address", "ipv6_address", "link_local_ips", "mac_address"],
            "the node assigns addresses; use the service's name",
        );
        fields.without_effect(&["priority", "gw_priority", "interface_name", "driver_opts"], "a container has one interface");
    }
    let mut seen = BTreeSet::new();
    aliases.retain(|alias| seen.insert(alias.to_ascii_lowercase()));
    if group.is_on_bridge {
        group.network.set("aliases", Expression::texts(&aliases));
    }
    if let Some(hostname) = hostname {
        let block = if group.is_on_bridge { &mut group.network } else { &mut group.config };
        block.set("hostname", hostname);
    }
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.trim().parse::<u16>().ok()?..=last.trim().parse().ok()?).filter(|range| !range.is_empty())
}

fn publish(item: Field<'_>, group: &mut Group<'_>) -> Option<()> {
    let (address, published, target, protocol) = if item.is_map() {
        let fields = item.fields();
        // They only describe the port. Every port is published on its instance's node.
        let _ = (fields.text("name"), fields.text("app_protocol"), fields.text("mode"));
        let [address, published, protocol] = ["host_ip", "published", "protocol"].map(|key| fields.text(key).unwrap_or_default());
        (address, published, fields.require("target")?.text()?, protocol)
    } else {
        let text = item.text()?;
        let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
        let mut parts = ports.rsplitn(3, ':');
        let [target, published, address] = [(); 3].map(|()| parts.next().unwrap_or_default());
        (address, published, target, protocol)
    };
    let is_udp = protocol.eq_ignore_ascii_case("udp");
    if !(is_udp || protocol.is_empty() || protocol.eq_ignore_ascii_case("tcp")) {
        return item.expected("a port of TCP or UDP");
    }
    let address: Option<IpAddr> = match address.trim_matches(['[', ']']) {
        "" => None,
        address => Some(address.parse().ok().or_else(|| item.expected(FORMS))?),
    };
    let targets = range(target).filter(|ports| *ports.start() > 0).or_else(|| item.expected(FORMS))?;
    let mut published = if matches!(published, "" | "0") { None } else { Some(range(published).or_else(|| item.expected(FORMS))?) };
    if published.as_ref().is_some_and(|ports| ports.len() != targets.len()) {
        if targets.len() > 1 {
            return item.expected("two ranges of the same length");
        }
        item.warn("the node chooses this port from its own range", "name one port to have a fixed one");
        published = None;
    }
    if group.service.ports.len() + targets.len() > MAX_PORTS {
        item.error(format!("a service can publish {MAX_PORTS} ports"), "use `network_mode: host` for a large range");
        return None;
    }
    item.sources.spend(targets.len() * 500, item.place)?;
    for target in targets {
        let port = Port {
            label: String::new(),
            address: address.filter(|address| !address.is_unspecified()),
            published: published.as_mut().and_then(Iterator::next),
            target,
            is_udp,
        };
        add_port(port, item, group);
    }
    Some(())
}

/// Returns its label. One block publishes a port for both TCP and UDP.
pub fn add_port(mut port: Port, item: Field<'_>, group: &mut Group<'_>) -> String {
    let ports = &mut group.service.ports;
    if let Some(known) =
        ports.iter_mut().find(|known| (known.address, known.published, known.target) == (port.address, port.published, port.target))
    {
        known.is_udp &= port.is_udp;
        return known.label.clone();
    }
    let label = match ports.iter().filter(|known| known.target == port.target).count() {
        0 => format!("p{}", port.target),
        earlier => format!("p{}_{}", port.target, earlier + 1),
    };
    let mut block = Block::labelled("port", &label).at(item.place);
    port.published.into_iter().for_each(|number| block.set("static", i64::from(number)));
    block.set("to", i64::from(port.target));
    port.address.into_iter().for_each(|address| block.set("host_network", address.to_string().as_str()));
    group.network.push(block);
    group.exposed.push(port.target);
    port.label.clone_from(&label);
    ports.push(port);
    label
}

/// Reports fixed ports that one node cannot give to all who want them.
pub fn check_ports(context: &Context<'_>, groups: &[Group<'_>]) {
    let mut taken: BTreeMap<u16, Vec<(&str, Option<IpAddr>)>> = BTreeMap::new();
    for group in groups.iter().filter(|group| group.count > 0) {
        let name = group.service.name.as_str();
        for (number, address) in group.service.ports.iter().filter_map(|port| Some((port.published?, port.address))) {
            let users = taken.entry(number).or_default();
            let overlaps = |other: Option<IpAddr>| other.is_none() || address.is_none() || other == address;
            if let Some((other, _)) = users.iter().find(|(user, other)| *user != name && overlaps(*other)) {
                context.sources.error(group.place, format!("{other:?} and {name:?} both publish the port {number}"), "change one of them");
            } else if group.count > 1 {
                let help = "leave out the published port, and give the service `hosts` in `x-pannier`";
                context.sources.error(group.place, format!("the replicas of {name:?} cannot all publish the port {number}"), help);
            }
            users.push((name, address));
        }
    }
}

/// Warns where the file expects more separation than one network gives.
pub fn check_networks(context: &Context<'_>, services: &[Field<'_>]) {
    for network in &context.networks {
        let fields = network.fields();
        // These only tell Docker how to make or find the network.
        let _ = (fields.text("name"), fields.is_true("attachable"), fields.get("labels"));
        if fields.is_true("internal") {
            fields.without_effect(&["internal"], "the services can reach the outside; restrict that in the node's firewall");
        }
        if fields.get("external").is_some_and(|external| external.is_map() || external.flag() == Some(true)) {
            fields.without_effect(&["external"], "short names only work within a project; other jobs are NAME.service.consul");
        }
        if fields.text("driver").is_some_and(|driver| !matches!(driver, "bridge" | "overlay")) {
            fields.unsupported(&["driver"], "services are on the node's bridge; `network_mode: host` gives them the node's network");
        }
        fields.without_effect(&["driver_opts", "ipam", "enable_ipv4", "enable_ipv6"], "services are on the node's bridge");
    }
    let networks = |service: &Field<'_>| {
        let names: BTreeSet<String> =
            peek(*service, "networks").iter().flat_map(Field::entries).map(|entry| entry.key.to_owned()).collect();
        if names.is_empty() { BTreeSet::from(["default".to_owned()]) } else { names }
    };
    let members: Vec<_> =
        services.iter().filter(|service| service.node.get("network_mode").is_none()).map(|service| (service, networks(service))).collect();
    for (index, (service, own)) in members.iter().enumerate() {
        if let Some((other, _)) = members[..index].iter().find(|(_, networks)| networks.is_disjoint(own)) {
            let message = format!("{:?} and {:?} can reach each other, although they have no network in common", other.key, service.key);
            return service.warn(message, "a project has one network; protect the services with passwords");
        }
    }
}
