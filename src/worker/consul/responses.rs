//! The JSON formats of Consul's responses.

use serde_json::{Value, json};

use crate::{Agent, Instance};

/// Clients use Consul's version to find out what it supports. Everything that is served here exists since 1.0.
const VERSION: &str = "1.0.0";

pub fn agent(agent: &Agent) -> Value {
    let Agent { datacenter, node, node_id, address } = agent;
    json!({
        "Config": { "Datacenter": datacenter, "NodeName": node, "NodeID": node_id, "Server": false, "Version": VERSION },
        "Member": { "Name": node, "Addr": address, "Port": 8301, "Status": 1, "Tags": { "dc": datacenter, "role": "node" } },
        "Meta": {},
    })
}

/// An element in the response of `/v1/catalog/service/:name`.
pub fn catalogue(instance: &Instance) -> Value {
    let node = node(instance);
    json!({
        "ID": node["ID"],
        "Node": node["Node"],
        "Address": node["Address"],
        "Datacenter": node["Datacenter"],
        "TaggedAddresses": node["TaggedAddresses"],
        "NodeMeta": node["Meta"],
        "ServiceKind": "",
        "ServiceID": instance.id,
        "ServiceName": instance.service,
        "ServiceTags": instance.tags,
        "ServiceAddress": instance.address,
        "ServicePort": instance.port,
        "ServiceMeta": instance.meta,
        "ServiceWeights": weights(),
        "ServiceEnableTagOverride": false,
        "CreateIndex": 1,
        "ModifyIndex": 1,
    })
}

/// An element in the response of `/v1/health/service/:name`.
pub fn health(instance: &Instance) -> Value {
    json!({
        "Node": node(instance),
        "Service": {
            "ID": instance.id,
            "Service": instance.service,
            "Tags": instance.tags,
            "Address": instance.address,
            "Port": instance.port,
            "Meta": instance.meta,
            "Weights": weights(),
            "EnableTagOverride": false,
            "CreateIndex": 1,
            "ModifyIndex": 1,
        },
        "Checks": [check(instance)],
    })
}

/// Returns all checks of an instance as a single one. An instance needs at least one, because fabio ignores services without checks.
pub fn check(instance: &Instance) -> Value {
    json!({
        "Node": instance.node,
        "CheckID": format!("service:{}", instance.id),
        "Name": format!("service: {:?} check", instance.service),
        "Status": instance.status,
        "Notes": "",
        "Output": "",
        "ServiceID": instance.id,
        "ServiceName": instance.service,
        "ServiceTags": instance.tags,
        "Type": "",
        "Definition": {},
        "CreateIndex": 1,
        "ModifyIndex": 1,
    })
}

fn node(instance: &Instance) -> Value {
    json!({
        "ID": instance.node_id,
        "Node": instance.node,
        "Address": instance.node_address,
        "Datacenter": instance.datacenter,
        "TaggedAddresses": { "lan": instance.node_address, "wan": instance.node_address },
        "Meta": {},
        "CreateIndex": 1,
        "ModifyIndex": 1,
    })
}

fn weights() -> Value {
    json!({ "Passing": 1, "Warning": 1 })
}
