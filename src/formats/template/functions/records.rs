//! Converts answers to the structs that templates know. The fields are in the order in which they are printed.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Outcome;
use super::time::format_time;
use crate::format::json;
use crate::responses::{Key, Node, Secret, ServiceInstance, ServiceName, Variable};
use crate::value::{Entries, MapKind, RecordKind, Value};
use pannier_util::clock::Timestamp;

macro_rules! kind {
    ($name:ident, $text:literal, [$($field:literal),*]) => {
        static $name: RecordKind = RecordKind { name: $text, fields: &[$($field),*], printed: None };
    };
}

kind!(
    INSTANCE,
    "a service's instance",
    [
        "Node",
        "NodeID",
        "NodeAddress",
        "NodeTaggedAddresses",
        "NodeMeta",
        "ServiceMeta",
        "Address",
        "ServiceTaggedAddresses",
        "ID",
        "Name",
        "Tags",
        "Checks",
        "Status",
        "Port",
        "Weights"
    ]
);
kind!(ADDRESS, "an address", ["Address", "Port"]);
kind!(CHECK, "a check", ["Node", "CheckID", "Name", "Status", "ServiceID", "ServiceName"]);
kind!(WEIGHTS, "weights", ["Passing", "Warning"]);
kind!(NOMAD_INSTANCE, "a service's instance", ["ID", "Name", "Node", "Address", "Port", "Datacenter", "Tags", "JobID", "AllocID"]);
kind!(SERVICE, "a service", ["Name", "Tags"]);
kind!(PAIR, "a key", ["Path", "Key", "Value", "CreateIndex", "ModifyIndex", "LockIndex", "Flags", "Session"]);
kind!(SECRET, "a secret", ["RequestID", "LeaseID", "LeaseDuration", "Renewable", "Data", "Warnings", "Auth", "WrapInfo"]);
kind!(CERTIFICATE, "a certificate", ["Cert", "Key", "CA", "CAChain", "Data"]);
kind!(NODE, "a node", ["ID", "Node", "Address", "Datacenter", "TaggedAddresses", "Meta"]);
kind!(CATALOG_NODE, "an entry of the catalogue", ["Node"]);
kind!(TUPLE, "an item", ["K", "V"]);
kind!(VARIABLE, "a variable", ["Namespace", "Path", "CreateIndex", "ModifyIndex", "CreateTime", "ModifyTime", "Items"]);
/// It is printed as its path.
static METADATA: RecordKind = RecordKind {
    name: "a variable's metadata",
    fields: &["Namespace", "Path", "CreateIndex", "ModifyIndex", "CreateTime", "ModifyTime"],
    printed: Some(1),
};

fn index(value: u64) -> Value {
    Value::Int(i64::try_from(value).unwrap_or(i64::MAX))
}

fn texts(map: &BTreeMap<String, String>) -> Outcome {
    Value::map_of(MapKind::Texts, map.iter().map(|(key, value)| (key.as_str().into(), Value::text(value.as_str()))).collect())
}

fn tags(tags: &[String]) -> Outcome {
    let mut sorted: Vec<&str> = tags.iter().map(String::as_str).collect();
    sorted.sort();
    Value::texts(sorted)
}

/// The same address under each of the names that Consul uses.
fn tagged(address: &str) -> Outcome {
    let names = ["lan", "lan_ipv4", "wan", "wan_ipv4"];
    Value::map_of(MapKind::Texts, names.into_iter().map(|name| (name.into(), Value::text(address))).collect())
}

/// An instance in the format of Consul's catalogue. If it has no address, it gets that of its node.
pub(super) fn instance(instance: &ServiceInstance) -> Outcome {
    let text = |text: &str| Value::text(text);
    let address = if instance.address.is_empty() { &instance.node_address } else { &instance.address };
    let port = Value::Int(instance.port.into());
    let tagged_address = Value::record(&ADDRESS, vec![text(address), port.clone()])?;
    let tagged_addresses: Entries =
        ["lan", "lan_ipv4", "wan", "wan_ipv4"].into_iter().map(|name| (name.into(), tagged_address.clone())).collect();
    let check = vec![
        text(&instance.node),
        text(&instance.id),
        text(&instance.name),
        text(&instance.status),
        text(&instance.id),
        text(&instance.name),
    ];
    Value::record(
        &INSTANCE,
        vec![
            text(&instance.node),
            text(&instance.node_id),
            text(&instance.node_address),
            tagged(&instance.node_address)?,
            texts(&instance.node_meta)?,
            texts(&instance.meta)?,
            text(address),
            Value::map(tagged_addresses)?,
            text(&instance.id),
            text(&instance.name),
            tags(&instance.tags)?,
            Value::list(vec![Value::record(&CHECK, check)?])?,
            text(&instance.status),
            port,
            Value::record(&WEIGHTS, vec![Value::Int(1), Value::Int(1)])?,
        ],
    )
}

pub(super) fn nomad_instance(instance: &ServiceInstance) -> Outcome {
    let text = |text: &str| Value::text(text);
    Value::record(
        &NOMAD_INSTANCE,
        vec![
            text(&instance.id),
            text(&instance.name),
            text(&instance.node),
            text(&instance.address),
            Value::Int(instance.port.into()),
            text(&instance.datacenter),
            tags(&instance.tags)?,
            text(&instance.job),
            text(&instance.allocation),
        ],
    )
}

pub(super) fn service(service: &ServiceName) -> Outcome {
    Value::record(&SERVICE, vec![Value::text(service.name.as_str()), tags(&service.tags)?])
}

/// `name` is the key without the requested prefix.
pub(super) fn pair(key: &Key, name: &str) -> Outcome {
    let (created, modified) = (index(key.create_index), index(key.modify_index));
    let value = Value::Text(key.value.clone());
    let path = Value::text(key.path.as_str());
    Value::record(&PAIR, vec![path, Value::text(name), value, created, modified, Value::Int(0), Value::Int(0), Value::text("")])
}

pub(super) fn secret(secret: &Secret) -> Outcome {
    let data = secret.data.iter().map(|(key, value)| Ok((key.as_str().into(), json::exact(value)?)));
    Value::record(
        &SECRET,
        vec![
            Value::text(""),
            Value::text(secret.lease_id.as_str()),
            index(secret.lease_duration),
            Value::Bool(secret.renewable),
            Value::map(data.collect::<Result<Entries, String>>()?)?,
            Value::list(Vec::new())?,
            Value::Nil,
            Value::Nil,
        ],
    )
}

pub(super) fn certificate(secret: &Secret) -> Outcome {
    // Vault leaves out the last line break, without which blocks of PEM cannot follow each other.
    let pem = |text: &str| Value::text(if text.is_empty() { String::new() } else { format!("{}\n", text.trim_end()) });
    let field = |name: &str| pem(secret.data.get(name).and_then(serde_json::Value::as_str).unwrap_or_default());
    let chain = secret.data.get("ca_chain").and_then(serde_json::Value::as_array).into_iter().flatten();
    let chain = Value::list(chain.filter_map(serde_json::Value::as_str).map(pem).collect())?;
    let with =
        |data| Value::record(&CERTIFICATE, vec![field("certificate"), field("private_key"), field("issuing_ca"), chain.clone(), data]);
    // Older templates read the same fields below `Data`.
    with(with(Value::Nil)?)
}

pub(super) fn node(node: &Node) -> Outcome {
    let text = |text: &str| Value::text(text);
    let fields =
        vec![text(&node.id), text(&node.name), text(&node.address), text(&node.datacenter), tagged(&node.address)?, texts(&node.meta)?];
    Value::record(&NODE, fields)
}

pub(super) fn catalog_node(found: &Node) -> Outcome {
    Value::record(&CATALOG_NODE, vec![node(found)?])
}

pub(super) fn tuple(key: &Arc<str>, value: &Arc<str>) -> Outcome {
    Value::record(&TUPLE, vec![Value::Text(key.clone()), Value::Text(value.clone())])
}

fn metadata_fields(variable: &Variable) -> Vec<Value> {
    let time = |time: Timestamp| Value::text(format_time(time, "2006-01-02 15:04:05.999999999 -0700 MST"));
    vec![
        Value::text(variable.namespace.as_str()),
        Value::text(variable.path.as_str()),
        index(variable.create_index),
        index(variable.modify_index),
        time(variable.create_time),
        time(variable.modify_time),
    ]
}

pub(super) fn metadata(variable: &Variable) -> Outcome {
    Value::record(&METADATA, metadata_fields(variable))
}

pub(super) fn variable(variable: &Variable, items: Value) -> Outcome {
    let mut fields = metadata_fields(variable);
    fields.push(items);
    Value::record(&VARIABLE, fields)
}

/// Splits `text` at the first `mark`.
pub(super) fn optional_after(text: &str, mark: char) -> (String, Option<String>) {
    text.split_once(mark).map_or((text.to_owned(), None), |(before, after)| (before.to_owned(), Some(after.to_owned())))
}
