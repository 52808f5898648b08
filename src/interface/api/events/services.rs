//! Events for the instances of services. These are not stored, but follow from allocations and nodes.

use std::sync::Arc;

use super::event::Event;
use crate::services::convert::{registration, registrations_of};
use pannier_model::{AllocClientStatus, Allocation, JobKey};
use pannier_state::changes::Change;
use pannier_state::{FoundInstance, State};
use pannier_wire::types::service::ServiceRegistration;

/// The instances that a change removed, then those that it added.
pub fn events(state: &State, change: &Change) -> Vec<Event> {
    let has_services = |row: &Option<Arc<Allocation>>| row.as_ref().is_some_and(|row| !row.endpoints.services.is_empty());
    let (removed, added) = match change {
        Change::Allocation { before, after, .. } if has_services(before) || has_services(after) => {
            let serving = |row: &Option<Arc<Allocation>>| row.as_ref().map(|row| registrations_of(state, row)).unwrap_or_default();
            let (before, mut after) = (serving(before), serving(after));
            let is_same =
                |a: &ServiceRegistration, b: &ServiceRegistration| *a == ServiceRegistration { modify_index: a.modify_index, ..b.clone() };
            let removed: Vec<_> = before.iter().filter(|old| !after.iter().any(|new| new.id == old.id)).cloned().collect();
            after.retain(|new| !before.iter().any(|old| old.id == new.id && is_same(old, new)));
            (removed, after)
        }
        Change::Node { before: Some(before), after: Some(after) } if before.status != after.status => {
            let rows = || state.allocations_on_node(after.id).filter(|row| row.client_status == AllocClientStatus::Running);
            let added: Vec<_> = rows().flat_map(|row| registrations_of(state, row)).collect();
            let all = rows().filter(|row| !row.is_server_terminal());
            let all = all.flat_map(|row| row.endpoints.services.iter().map(|instance| FoundInstance { allocation: row, instance }));
            if added.is_empty() { (all.map(|found| registration(state, found)).collect(), added) } else { (Vec::new(), added) }
        }
        _ => return Vec::new(),
    };
    let event = |kind: &'static str, row: ServiceRegistration| {
        let job = JobKey::new(row.namespace.as_str(), row.job_id.as_str());
        Event::Service { kind, row: Box::new(row), job }
    };
    let removed = removed.into_iter().map(|row| event("ServiceDeregistration", row));
    removed.chain(added.into_iter().map(|row| event("ServiceRegistration", row))).collect()
}
