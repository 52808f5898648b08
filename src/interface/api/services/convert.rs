//! Instances of services.

use std::sync::Arc;

use pannier_model::Allocation;
use pannier_state::{FoundInstance, State};
use pannier_wire::types::service::ServiceRegistration;

pub(crate) fn registration(state: &State, found: FoundInstance<'_>) -> ServiceRegistration {
    let FoundInstance { allocation, instance } = found;
    let node = state.node(allocation.node_id);
    ServiceRegistration {
        id: instance.id(allocation.id, &allocation.group),
        service_name: instance.name.to_string(),
        namespace: allocation.job.key.namespace.to_string(),
        node_id: allocation.node_id.to_string(),
        datacenter: node.map(|node| node.datacenter.to_string()).unwrap_or_default(),
        job_id: allocation.job.key.id.to_string(),
        alloc_id: allocation.id.to_string(),
        tags: found.tags().iter().map(ToString::to_string).collect(),
        address: instance.address.to_string(),
        port: instance.port,
        status: instance.status.name().to_owned(),
        create_index: allocation.create_index,
        modify_index: allocation.modify_index,
    }
}

/// The instances of one allocation, if they can be used now.
pub(crate) fn registrations_of(state: &State, allocation: &Arc<Allocation>) -> Vec<ServiceRegistration> {
    state.service_instances_of(allocation).map(|found| registration(state, found)).collect()
}
