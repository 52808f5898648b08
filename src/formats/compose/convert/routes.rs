//! How requests reach a service: `x-pannier`, and the labels of Traefik.

use std::collections::{BTreeMap, BTreeSet};

use super::{Context, Group, environment, network};
use crate::field::{Field, Fields};
use crate::hcl::{Block, Expression, is_identifier, quoted};
use crate::project::Port;
use crate::text::{Text, is_secret_name};
use crate::yaml::Value;

/// Attributes of the jobspec whose value is a map, not a block.
const MAPS: [&str; 3] = ["basic_auth", "request", "response"];

pub fn convert(context: &Context<'_>, service: &Fields<'_>, extension: &Fields<'_>, group: &mut Group<'_>) {
    let name = format!("{}-{}", context.document.name, group.service.name).replace('.', "-");
    let (hosts, options) = (extension.get("hosts"), extension.get("ingress"));
    let port = extension.get("port").and_then(|port| port.node.text()?.parse().ok().or_else(|| port.expected("a port of the container")));
    let has_ingress = hosts.or(options).is_some();
    if let Some(field) = hosts.or(options) {
        let blocks = ingress_blocks(hosts, options, group);
        if let Some(mut registered) = register(&name, port, field, "name it with `port` in `x-pannier`", group) {
            blocks.into_iter().for_each(|ingress| registered.push(ingress));
            group.block.push(registered);
        }
    } else {
        extension.without_effect(&["port"], "it is the port for `hosts`");
    }

    let deploy = service.get("deploy").and_then(|deploy| super::graph::peek(deploy, "labels"));
    let mut labels: BTreeMap<String, String> =
        environment::read_files(&service.items("label_file")).into_iter().map(|(key, text)| (key, text.value)).collect();
    let fields = [service.get("labels"), deploy, service.get("label_file")];
    for entry in fields[..2].iter().flatten().flat_map(Field::entries) {
        if entry.key.starts_with("traefik.") {
            warn_of_secret(entry);
        }
        labels.insert(entry.key.to_owned(), if entry.is_null() { "" } else { entry.text().unwrap_or_default() }.to_owned());
    }
    let Some(field) = fields.into_iter().flatten().next() else { return };
    if let Some(key) = labels.keys().find(|key| !key.starts_with("traefik.")) {
        field.warn(format!("labels such as {key:?} have no effect"), "no Docker daemon shows them to other programs");
    }
    labels.retain(|key, _| key.starts_with("traefik.") && !key.starts_with("traefik.docker.") && !key.starts_with("traefik.swarm."));
    if labels.remove("traefik.enable").is_some_and(|enabled| enabled.eq_ignore_ascii_case("false")) || labels.is_empty() {
        return;
    }
    if !labels.keys().any(|key| key.contains(".routers.")) {
        return field.warn("the labels of Traefik have no effect without a router", "give the service `hosts` in `x-pannier`");
    }
    if has_ingress {
        return field.warn("the labels of Traefik have no effect", "the routes of `x-pannier` replace them");
    }
    field.warn("the labels of Traefik work only if the servers have `ingress { tags = true }`", "`hosts` in `x-pannier` always works");
    traefik(&name, &labels, field, group);
}

/// One block for each route in `options`. A route without its own hosts has `hosts`; those that no route has get a plain one.
fn ingress_blocks(hosts: Option<Field<'_>>, options: Option<Field<'_>>, group: &mut Group<'_>) -> Vec<Block> {
    let common = hosts.map(|hosts| hosts.texts()).unwrap_or_default();
    let (mut blocks, mut served) = (Vec::new(), Vec::new());
    for route in options.iter().flat_map(|options| if options.is_map() { vec![*options] } else { options.items() }) {
        if !route.is_map() {
            route.expected::<()>("the settings of a route, such as {path: /api}");
            continue;
        }
        let mut ingress = block("ingress", route);
        let own = super::graph::peek(route, "hosts").filter(|own| !own.is_null());
        if let Some(field) = own.or(hosts) {
            ingress.set_at("hosts", Expression::texts(&field.texts()), field.place);
            served.extend(field.texts());
        }
        blocks.push(ingress);
    }
    let rest: Vec<&str> = common.iter().copied().filter(|host| !served.contains(host)).collect();
    if blocks.is_empty() || !rest.is_empty() {
        // A single route has always applied to these hosts, and may protect them. Only its redirect would lead to itself.
        let single = options.filter(Field::is_map);
        let mut plain = single.map_or_else(|| Block::new("ingress").kept(), |route| block_without("ingress", route, "redirect"));
        if let Some(shared) = single.iter().flat_map(Field::entries).find(|entry| !matches!(entry.key, "hosts" | "redirect")) {
            shared.warn(format!("`{}` also applies to {}", shared.key, rest.join(", ")), "in a list, each route has only its own settings");
        }
        hosts.into_iter().for_each(|hosts| plain.set_at("hosts", Expression::texts(&rest), hosts.place));
        blocks.insert(0, plain);
    }
    let mut seen = BTreeSet::new();
    group.service.hosts = common.into_iter().chain(served).filter(|host| seen.insert(*host)).map(str::to_owned).collect();
    blocks
}

/// Tags belong to one port, so each of Traefik's services with its routers gets a `service` block.
fn traefik(name: &str, labels: &BTreeMap<String, String>, field: Field<'_>, group: &mut Group<'_>) {
    let owner = |key: &str| match key.split('.').collect::<Vec<_>>()[..] {
        [_, _, "services", service, ..] => Some(service.to_owned()),
        [_, protocol, "routers", router, ..] => labels.get(&format!("traefik.{protocol}.routers.{router}.service")).cloned(),
        _ => None,
    };
    let ports = labels.iter().filter(|(key, _)| key.to_ascii_lowercase().ends_with(".loadbalancer.server.port"));
    let mut backends: Vec<(Option<String>, Option<u16>)> = ports.map(|(key, port)| (owner(key), port.parse().ok())).collect();
    if backends.is_empty() {
        backends.push((None, None));
    }
    let known: BTreeSet<&String> = backends.iter().filter_map(|(backend, _)| backend.as_ref()).collect();
    let owners: Vec<Option<String>> = labels.keys().map(|key| owner(key).filter(|owner| known.contains(owner))).collect();
    for (index, (backend, port)) in backends.iter().enumerate() {
        let name = if index == 0 { name.to_owned() } else { format!("{name}-{}", index + 1) };
        let own = labels.iter().zip(&owners).filter(|(_, owner)| if owner.is_some() { *owner == backend } else { index == 0 });
        let tags = own.map(|((key, value), _)| quoted(&format!("{key}={value}")));
        let tags = Expression::List([quoted("traefik.enable=true")].into_iter().chain(tags).collect());
        let help = "name it in the label traefik.http.services.NAME.loadbalancer.server.port";
        if let Some(registered) = register(&name, *port, field, help, group) {
            group.block.push(registered.with("tags", tags));
        }
    }
}

/// A `service` block. The ingress connects to a port of the node, so one is added if necessary.
fn register(name: &str, port: Option<u16>, field: Field<'_>, help: &str, group: &mut Group<'_>) -> Option<Block> {
    let only = group.exposed.first().copied().filter(|first| group.exposed.iter().all(|other| other == first));
    if port == Some(0) {
        field.error("requests cannot go to the port 0", help);
        return None;
    }
    let asks_image = group.exposed.is_empty() && group.is_on_bridge && group.defaults.is_docker();
    let of_image = asks_image.then_some(network::OF_IMAGE);
    let Some(target) = port.or(only).or(of_image) else {
        field.error(format!("it is not clear which port of {:?} gets the requests", group.service.name), help);
        return None;
    };
    if let Some(owner) = &group.role.network_owner {
        field.error(format!("{:?} has no network of its own", group.service.name), format!("give the route to {owner:?}"));
        return None;
    }
    // On the node's network, the container's port is the node's.
    let published = (!group.is_on_bridge).then_some(target);
    let label =
        match group.service.ports.iter().find(|port| port.target == target && port.address.is_none() && (group.is_earlier || !port.is_udp))
        {
            Some(port) => port.label.clone(),
            None => network::add_port(
                Port {
                    label: String::new(),
                    address: None,
                    published,
                    range: None,
                    target,
                    is_udp: false,
                    is_both: false,
                    is_for_routes: true,
                },
                field,
                group,
            ),
        };
    Some(Block::new("service").at(field.place).with("name", name).with("port", label.as_str()))
}

fn warn_of_secret(field: Field<'_>) {
    let Value::Text(text) = &field.node.value else { return };
    // A rule only has host names and paths.
    let is_label = field.key.starts_with("traefik.") && field.key.rsplit('.').next() != Some("rule");
    if let Some(mark) = text.marks.iter().find(|mark| (is_secret_name(&mark.name) || is_label && mark.is_secret) && !mark.range.is_empty())
    {
        field.warn(format!("the value of {} becomes a part of the job", mark.name), "whoever may read the job can see it");
    }
}

/// A block of the jobspec that is written in YAML. The jobspec's own rules check it.
pub fn block(kind: &str, field: Field<'_>) -> Block {
    block_without(kind, field, "")
}

fn block_without(kind: &str, field: Field<'_>, left_out: &str) -> Block {
    let mut made = Block::new(kind).at(field.place).kept();
    for entry in field.entries().into_iter().filter(|entry| left_out.is_empty() || entry.key != left_out) {
        warn_of_secret(entry);
        match &entry.node.value {
            _ if !is_identifier(entry.key) => entry.error(format!("`{}` is not a key of `{kind}`", entry.key), ""),
            Value::Null => {}
            Value::Text(Text { value, .. }) if entry.node.is_plain && is_literal(value) => {
                made.set_at(entry.key, Expression::Line(value.clone()), entry.place);
            }
            Value::Text(text) => made.set_at(entry.key, text.value.as_str(), entry.place),
            Value::List(_) => made.set_at(entry.key, Expression::texts(&entry.texts()), entry.place),
            Value::Map(_) if MAPS.contains(&entry.key) => {
                entry.entries().into_iter().for_each(warn_of_secret);
                let pairs = entry.entries().into_iter().filter_map(|pair| Some((quoted(pair.key), quoted(pair.text()?))));
                made.set_at(entry.key, Expression::Map(pairs.collect()), entry.place);
            }
            Value::Map(_) => made.push(block(entry.key, entry)),
        }
    }
    made
}

fn is_literal(text: &str) -> bool {
    matches!(text, "true" | "false") || text.parse::<u32>().is_ok_and(|number| number.to_string() == text)
}
