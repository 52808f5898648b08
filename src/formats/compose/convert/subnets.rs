//! `ipam` of a network, and the addresses of its members.

use std::collections::BTreeMap;

use pannier_model::container_addresses::Addresses;

use super::graph::peek;
use super::{Context, Group};
use crate::field::{Field, Fields};
use crate::hcl::Block;

/// The fields of the file, by the key of a `network` block that they become.
pub type Settings<'a> = BTreeMap<&'static str, Field<'a>>;

fn is_ipv6(pool: Field<'_>) -> bool {
    peek(pool, "subnet").and_then(|subnet| subnet.node.text()).is_some_and(|subnet| subnet.contains(':'))
}

/// What a network's declaration gives to each member: the first subnet of each family.
pub fn declared<'a>(context: &Context<'_>, network: Field<'a>) -> Settings<'a> {
    let mut settings = Settings::new();
    if !context.defaults.is_docker() {
        return settings;
    }
    let pools = peek(network, "ipam").and_then(|ipam| peek(ipam, "config")).map(|config| config.items()).unwrap_or_default();
    if let Some(pool) = pools.iter().find(|pool| !is_ipv6(**pool)) {
        for key in ["subnet", "gateway", "ip_range"] {
            settings.extend(peek(*pool, key).filter(|field| !field.is_null()).map(|field| (key, field)));
        }
    }
    if peek(network, "enable_ipv6").is_some_and(|field| !field.is_null() && field.flag() == Some(true)) {
        let subnet = pools.iter().find(|pool| is_ipv6(**pool)).and_then(|pool| peek(*pool, "subnet"));
        settings.extend(subnet.map(|field| ("ipv6_subnet", field)));
    }
    settings
}

/// Reports the keys of a network's declaration that [`declared`] leaves out.
pub fn check(context: &Context<'_>, network: &Fields<'_>) {
    if !context.defaults.is_docker() {
        if network.get("ipam").is_some() {
            context.note_legacy("only fixed addresses are in the subnets of networks");
        }
        return network.without_effect(&["enable_ipv4", "enable_ipv6"], "services are on the node's bridge");
    }
    if network.get("enable_ipv4").and_then(|field| field.flag()) == Some(false) {
        network.without_effect(&["enable_ipv4"], "every container has an IPv4 address");
    }
    let has_ipv6 = network.is_true("enable_ipv6");
    let ipam = network.fields("ipam");
    if ipam.text("driver").is_some_and(|driver| driver != "default") {
        ipam.without_effect(&["driver"], "the node assigns addresses");
    }
    ipam.without_effect(&["options"], "the node assigns addresses");
    let pools = ipam.items("config");
    if has_ipv6 && !pools.iter().any(|pool| is_ipv6(*pool)) {
        network.without_effect(&["enable_ipv6"], "add an IPv6 `subnet` to `ipam.config`");
    }
    for (index, pool) in pools.iter().copied().enumerate() {
        let fields = pool.fields();
        let _ = (fields.text("subnet"), fields.text("gateway"), fields.text("ip_range"));
        fields.without_effect(&["aux_addresses"], "`ip_range` limits the addresses that the node assigns");
        if pools[..index].iter().any(|earlier| is_ipv6(*earlier) == is_ipv6(pool)) {
            pool.warn("this subnet has no effect", "a network has one subnet for IPv4, and one for IPv6");
        } else if is_ipv6(pool) && !has_ipv6 {
            pool.warn("this subnet has no effect", "add `enable_ipv6: true` to the network");
        } else if is_ipv6(pool) {
            let help = "use IPv4 to reach the node and the outside, and in the cluster network";
            pool.warn("an IPv6 subnet connects only the containers on one node's bridge", help);
            fields.without_effect(&["gateway", "ip_range"], help);
        } else if let Some(gateway) = fields.get("gateway").filter(|field| !field.is_null()) {
            let help = "the node answers at both addresses; a rule that names the next hop must take it from `ip route`";
            gateway.warn("the default route of the containers names the node's bridge, not this gateway", help);
        }
    }
}

/// Writes the addresses of a member into its `network` block. Problems are reported at `member`.
pub fn write(context: &Context<'_>, settings: &Settings<'_>, service: &str, member: Field<'_>, block: &mut Block) {
    let texts: BTreeMap<&str, &str> = settings.iter().filter_map(|(key, field)| Some((*key, field.text()?))).collect();
    if let Err(error) = Addresses::read(|key| texts.get(key).copied().unwrap_or_default()) {
        return member.error(error.to_string(), "check the service's addresses, and `ipam` and `enable_ipv6` of its network");
    }
    for (key, text) in texts {
        block.set(key, text);
    }
    let Some(address) = settings.get("address") else { return };
    if !context.defaults.is_docker() || context.options.preview.is_some() {
        return;
    }
    let target = &context.options.target;
    let route = (service.to_owned(), address.node.text().unwrap_or_default().to_owned());
    if target.may_add_routes || target.routes.contains(&route) {
        block.set("node_route", true);
    } else if target.is_of_cluster || context.options.confinement.is_some() {
        let help = "publish a port, or run `pannier compose up` with a token that may use the node's network";
        address.warn("other containers reach this address, but the node does not", help);
    }
}

/// Reports what does not work with the number and the places of a service's containers.
pub fn check_replicas(group: &Group<'_>) {
    if let Some(field) = group.mac_address
        && group.count > 1
    {
        field.error("replicas cannot share a MAC address", "remove `mac_address`, or run one container");
    }
    if let Some(field) = group.subnet
        && group.service.is_spread
    {
        let message = format!("containers of {:?} on other nodes do not call from this subnet", group.service.name);
        field.warn(message, "trust the range of the cluster network, too, or remove `spread`");
    }
}
