//! The names and the ports of a service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use pannier_model::host_network;
use pannier_model::network::PortRange;

use super::{Context, Group, networks};
use crate::field::{Field, Fields};
use crate::hcl::{Block, Expression, quoted};
use crate::project::Port;

/// Each port is a block of the job, and rules in the node's firewall.
const MAX_PORTS: usize = 1_000;
/// The target of a port that leads to the port which the image exposes.
pub const OF_IMAGE: u16 = 0;
const FORMS: &str = "a port such as \"80\", \"8080:80\" or \"127.0.0.1:8080:80/udp\"";

pub fn convert<'a>(context: &Context<'a>, service: &Fields<'a>, group: &mut Group<'a>) {
    match service.get("network_mode").and_then(|field| Some((field, field.text()?))) {
        None | Some((_, "")) => group.network.set("mode", "bridge"),
        Some((field, "bridge" | "default")) => {
            field.warn("the service joins the project's default network, unlike in Docker", "remove the key, or use `networks` instead");
            group.network.set("mode", "bridge");
        }
        Some((_, mode @ ("host" | "none"))) => {
            group.config.set("network_mode", mode);
            group.is_on_bridge = false;
        }
        Some((field, mode)) => match &group.role.network_owner {
            Some(owner) => {
                group.config.set_at("network_mode", format!("group:{owner}").as_str(), field.place);
                group.is_on_bridge = false;
            }
            None => {
                refuse_mode(field, mode);
                // A network without a mode would cause a second error.
                group.network.set("mode", "bridge");
            }
        },
    }
    docker_network(context, service, group);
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
            None => item.warn("this is not a port", "`expose` can be left out: services of one network reach all ports of each other"),
        }
    }
    if group.is_on_bridge {
        service.items("ports").into_iter().for_each(|item| _ = publish(item, group));
    } else {
        service.without_effect(&["ports"], "the container has no network of its own to publish ports from");
    }
    service.without_effect(&["external_links"], "other jobs are reached as NAME.service.consul");
}

fn refuse_mode(field: Field<'_>, mode: &str) {
    match mode.strip_prefix("container:") {
        Some(name) => field.error(
            format!("the project has no container named {name:?}"),
            "write `service:NAME` with a service of this file; an `external` network reaches other projects",
        ),
        None => _ = field.expected::<()>("bridge, host, none, `service:NAME` or `container:NAME`"),
    }
}

fn docker_network(context: &Context<'_>, service: &Fields<'_>, group: &mut Group<'_>) {
    let is_borrowed = group.role.network_owner.is_some();
    if is_borrowed {
        context.note_legacy("a service in another one's network has its own name servers, and stays connected when that one stops");
    }
    if !context.defaults.is_docker() || group.is_earlier {
        return;
    }
    if group.is_on_bridge || is_borrowed {
        group.config.set("docker_network", true);
    }
    let servers = service.items("dns");
    if is_borrowed && servers.is_empty() {
        service.without_effect(&["dns_search", "dns_opt"], "set it on the service that owns the network");
    }
    let (ipv6, ipv4): (Vec<_>, Vec<_>) = servers.into_iter().partition(|item| item.node.text().is_some_and(|text| text.contains(':')));
    if group.is_on_bridge && !ipv4.is_empty() {
        for server in ipv6 {
            server.warn("this name server is not asked", "beside servers with an IPv4 address, it can be left out");
        }
    }
}

/// The longest name that a resolver asks for.
const MAX_LABEL: usize = 63;

fn names<'a>(context: &Context<'a>, service: &Fields<'a>, group: &mut Group<'a>) {
    let hostname = service.text("hostname");
    let mut everywhere = vec![group.service.name.clone()];
    everywhere.extend(service.text("container_name").into_iter().chain(hostname).map(str::to_owned));
    everywhere.extend_from_slice(&group.role.aliases);
    let of_networks = networks::join(context, service, &everywhere, group);
    let mut aliases: Vec<&str> = everywhere.iter().map(String::as_str).collect();
    aliases.extend(of_networks);
    let numbered = format!("{}-{}-1", context.document.name, group.service.name);
    if !group.is_earlier && service.get("container_name").is_none() && numbered.len() <= MAX_LABEL {
        aliases.push(&numbered);
    }
    let mut seen = BTreeSet::new();
    aliases.retain(|alias| seen.insert(alias.to_ascii_lowercase()));
    // A one-off command must not get the requests for its service.
    if group.is_on_bridge && !group.is_command {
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
    let has_one_address = !group.defaults.is_docker();
    if has_one_address && address.is_some_and(|address| address.is_ipv6() && address.is_unspecified()) {
        item.warn(
            "a port at `[::]` is published only on IPv4",
            "for IPv6, set `bridge_network_subnet_ipv6` on the node, and write its address, as in \"[2001:db8::1]:80:80\"",
        );
    }
    if has_one_address && address.is_some_and(|address| address.is_ipv4() && address.is_unspecified()) {
        item.warn(
            "a port at `0.0.0.0` is published only at the node's main address and on loopback",
            "for other addresses, write an entry for each, as in \"10.0.0.1:80:80\"",
        );
    }
    let targets = range(target).filter(|ports| *ports.start() > 0).or_else(|| item.expected(FORMS))?;
    let mut published = if matches!(published, "" | "0") { None } else { Some(range(published).or_else(|| item.expected(FORMS))?) };
    let mut choices = None;
    if published.as_ref().is_some_and(|ports| ports.len() != targets.len()) {
        if targets.len() > 1 {
            return item.expected("two ranges of the same length");
        }
        choices = published.take().map(|ports| PortRange { first: (*ports.start()).max(1), last: *ports.end() });
    }
    if group.service.ports.len() + targets.len() > MAX_PORTS {
        item.error(format!("a service can publish {MAX_PORTS} ports"), "use `network_mode: host` for a large range");
        return None;
    }
    item.sources.spend(targets.len() * 500, item.place)?;
    for target in targets {
        let port = Port {
            label: String::new(),
            address: address.filter(|address| !(has_one_address && address.is_unspecified())),
            published: published.as_mut().and_then(Iterator::next),
            range: choices,
            target,
            is_udp,
            is_both: false,
            is_for_routes: false,
        };
        add_port(port, item, group);
    }
    Some(())
}

/// Returns its label. One entry stands for both protocols if they differ in nothing else.
pub fn add_port(mut port: Port, item: Field<'_>, group: &mut Group<'_>) -> String {
    let ports = &mut group.service.ports;
    let key = |port: &Port| (port.address, port.published, port.range, port.target);
    if let Some(known) = ports.iter_mut().find(|known| key(known) == key(&port)) {
        known.is_both |= known.is_udp != port.is_udp;
        known.is_udp &= port.is_udp;
        return known.label.clone();
    }
    let label = match ports.iter().filter(|known| known.target == port.target).count() {
        0 if port.target == OF_IMAGE => "exposed".to_owned(),
        0 => format!("p{}", port.target),
        earlier => format!("p{}_{}", port.target, earlier + 1),
    };
    group.exposed.push(port.target);
    group.port_places.push(item.place);
    port.label.clone_from(&label);
    ports.push(port);
    label
}

fn is_everywhere(port: &Port) -> bool {
    port.address.is_none_or(|address| address.is_unspecified())
}

/// Adds the `port` blocks, and reports fixed ports that one node cannot give to all who want them.
pub fn finish_ports(context: &Context<'_>, groups: &mut [Group<'_>]) {
    // Each user of a number, with the port and whether that has both protocols.
    let mut taken: BTreeMap<u16, Vec<(String, Port, bool)>> = BTreeMap::new();
    let mut shared = BTreeSet::new();
    let is_selected = |name: &String| groups.iter().any(|group| group.service.name == *name && group.is_selected);
    for group in groups.iter().filter(|group| group.count > 0) {
        let name = &group.service.name;
        for (number, port) in group.service.ports.iter().filter_map(|port| Some((port.published?, port))) {
            let (users, is_both) = (taken.entry(number).or_default(), port.is_both || group.is_earlier);
            let has_address = |other: &Port| is_everywhere(other) || is_everywhere(port) || other.address == port.address;
            let has_protocol = |other: &Port, has_both: bool| has_both || is_both || other.is_udp == port.is_udp;
            if !group.is_selected {
                // Its problems are not reported.
            } else if let Some((other, ..)) = users
                .iter()
                .find(|(user, other, both)| user != name && is_selected(user) && has_address(other) && has_protocol(other, *both))
            {
                context.sources.error(group.place, format!("{other:?} and {name:?} both publish the port {number}"), "change one of them");
            } else if group.count > 1 && !group.service.is_spread {
                let help = "leave out the published port, and give the service `hosts` in `x-pannier`";
                context.sources.error(group.place, format!("the replicas of {name:?} cannot all publish the port {number}"), help);
            }
            shared.extend(users.iter().any(|(_, other, both)| !has_protocol(other, *both)).then_some(number));
            users.push((name.clone(), port.clone(), is_both));
        }
    }
    for group in groups {
        let ranges = group.service.ports.iter().filter_map(|port| Some((port.label.as_str(), quoted(&port.range?.to_string()))));
        group.network.push_pairs("port_ranges", ranges.collect());
        for (port, place) in group.service.ports.iter().zip(&group.port_places) {
            let mut block = Block::labelled("port", &port.label).at(*place);
            port.published.into_iter().for_each(|number| block.set("static", i64::from(number)));
            if port.target == OF_IMAGE {
                group.config.set("image_port", port.label.as_str());
            } else {
                block.set("to", i64::from(port.target));
            }
            let is_for_cluster = port.is_for_routes && group.is_on_bridge;
            if let Some(address) = port.address {
                block.set("host_network", address.to_string().as_str());
            } else if group.defaults.is_docker() {
                block.set("host_network", if is_for_cluster { host_network::CLUSTER } else { host_network::ALL });
            } else if is_for_cluster {
                context.note_legacy("other machines reach the ports of routes without the ingress");
            } else if group.is_on_bridge {
                context.note_legacy("published ports answer on one address");
            }
            // The scheduler knows no protocols.
            if port.published.is_some_and(|number| shared.contains(&number)) && !port.is_both && !group.is_earlier {
                block.set("ignore_collision", true);
            }
            group.network.push(block);
        }
        for (key, is_udp) in [("tcp_ports", false), ("udp_ports", true)] {
            let ports = group.service.ports.iter().filter(|port| port.is_udp == is_udp && !port.is_both);
            let labels: Vec<&str> = ports.map(|port| port.label.as_str()).collect();
            if !labels.is_empty() && !group.is_earlier && group.is_on_bridge {
                group.config.set(key, Expression::texts(&labels));
            }
        }
    }
}
