//! Nodes, as rows of a list and with all fields.

use pannier_model::node::{MAC_ADDRESS, SERIAL_NUMBER};
use pannier_model::security::Identity;
use pannier_state::State;
use pannier_util::version::NOMAD_VERSION;
use pannier_wire::convert::node::drivers;
use pannier_wire::convert::node::host_of;
use pannier_wire::types::node::{NodeListStub, NodeUse, REVOKED};

/// Optional fields of the rows in a list.
#[derive(Clone, Copy, Debug)]
pub struct StubFields {
    pub resources: bool,
    /// Attributes of the operating system.
    pub os: bool,
}

/// A row of a list.
pub fn stub(state: &State, node: &pannier_model::Node, fields: StubFields) -> NodeListStub {
    let os_facts = node.attributes.iter().filter(|(name, _)| fields.os && name.starts_with("os."));
    let description = if state.security().admits(&Identity::client(node.id)) { node.description() } else { REVOKED };
    NodeListStub {
        address: host_of(&node.http_address).to_owned(),
        id: node.id.to_string(),
        attributes: os_facts.map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        datacenter: node.datacenter.to_string(),
        name: node.name.to_string(),
        node_class: node.class.to_string(),
        node_pool: node.pool.to_string(),
        version: node.attributes.get("nomad.version").map_or(NOMAD_VERSION, |version| version).to_owned(),
        pannier_version: node.version.to_string(),
        drain: node.drain.is_some(),
        scheduling_eligibility: node.eligibility.into(),
        status: node.status.into(),
        status_description: description.to_owned(),
        suspect: node.is_suspect,
        awaited: node.is_awaited(),
        drivers: drivers(node),
        node_resources: fields.resources.then(|| node.into()),
        reserved_resources: fields.resources.then(|| (&node.resources).into()),
        last_drain: node.latest_drain().map(Into::into),
        site: node.site().unwrap_or_default().to_owned(),
        mac_address: node.attributes.get(MAC_ADDRESS).map(ToString::to_string).unwrap_or_default(),
        serial_number: node.attributes.get(SERIAL_NUMBER).map(ToString::to_string).unwrap_or_default(),
        allocated: Some(allocated(state, node)),
        create_index: node.create_index,
        modify_index: node.modify_index,
    }
}

fn allocated(state: &State, node: &pannier_model::Node) -> NodeUse {
    let ask = state.usage_of(node.id).map(|usage| &usage.requested);
    let resources = &node.resources;
    NodeUse {
        cpu: ask.map_or(0, |ask| ask.cpu.0),
        total_cpu: resources.cpu.0.saturating_sub(resources.reserved_cpu.0),
        memory: ask.map_or(0, |ask| ask.memory.0),
        total_memory: resources.memory.0.saturating_sub(resources.reserved_memory.0),
    }
}
