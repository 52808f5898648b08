//! The cluster network: its settings, its status, checks of connections, and what it says about submitted jobs.

mod aliases;
pub mod check;
pub mod jobs;
pub mod node;
mod protection;
pub(crate) mod routes;
pub mod settings;
pub mod status;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde_json::json;

use crate::ApiError;
use crate::objects::ObjectEvent;
use pannier_auth::{Capability, Resource};
use pannier_model::cluster_network::{NetworkMember, ServiceKey};
use pannier_state::Change;

/// The event for new entries in a node's list of network events.
pub(crate) fn event(change: &Change) -> Option<ObjectEvent> {
    let change = change.of_object::<NetworkMember>()?;
    let (member, known) = (Arc::clone(change.after?), change.before.map_or(&[][..], |before| &before.events));
    let first = member.events.iter().position(|event| !known.contains(event))?;
    let name = member.node.to_string().into();
    let payload = move || {
        let messages: Vec<&str> = member.events[first..].iter().map(|event| &*event.message).collect();
        json!({ "NodeID": member.node.to_string(), "Messages": messages })
    };
    let (kind, payload) = ("NetworkEvent".to_owned(), Box::new(payload));
    Some(ObjectEvent { topic: "Network", capability: Capability::NodeRead, kind, name, resource: |_| Resource::Cluster, payload })
}

/// Reads `NAME`, `NAMESPACE/NAME`, or either with `:PORT`.
fn parse_name(text: &str, namespace: &str) -> Result<(ServiceKey, Option<u16>), ApiError> {
    let wrong = || ApiError::bad_request(format!("{text:?} is not NAME, NAMESPACE/NAME, or either with :PORT"));
    let (name, port) = match text.split_once(':') {
        Some((name, port)) => (name, Some(port.parse().ok().filter(|port| *port > 0).ok_or_else(wrong)?)),
        None => (text, None),
    };
    let (namespace, name) = name.split_once('/').unwrap_or((namespace, name));
    if namespace.is_empty() || name.is_empty() { Err(wrong()) } else { Ok((ServiceKey::new(namespace, name), port)) }
}
