//! Dynamic host volumes. Their routes are in `routes/volumes.rs`; moves and backups have their own files there.

pub mod claims;
pub mod copies;
pub mod delete;
mod job_warnings;
pub(crate) mod move_routes;
pub mod moves;
pub(crate) mod node_local;
pub mod read;
pub(crate) mod renames;
pub(crate) mod routes;
pub mod specification;
pub(crate) mod standby;
pub(crate) mod sticky_disks;
pub mod write;

use std::sync::Arc;

use crate::ApiError;
use crate::call::Call;
use crate::query::Namespace;
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::VolumeId;
use pannier_model::volume::Volume;
use pannier_state::State;

pub(crate) use job_warnings::job_warnings;

/// The volume that the path names by its id or its name, in the namespace of the query. The caller must have `capability` there. A deleted
/// volume is not found.
pub(crate) fn find(call: &Call, state: &State, capability: Capability) -> Result<Arc<Volume>, ApiError> {
    find_among(call, state, capability, &|volume| !volume.is_deleted())
}

fn find_among(call: &Call, state: &State, capability: Capability, is_wanted: &dyn Fn(&Volume) -> bool) -> Result<Arc<Volume>, ApiError> {
    let (name, namespace) = (call.parameter(), call.query.namespace());
    if let Namespace::One(namespace) = &namespace {
        call.require(capability, Resource::Namespace(namespace))?;
    }
    let mut found: Vec<&Arc<Volume>> = match (name.parse::<VolumeId>().ok().and_then(|id| state.volume(id)), &namespace) {
        (Some(volume), _) => vec![volume],
        (None, Namespace::One(namespace)) => state.volumes_named(namespace, name).collect(),
        (None, Namespace::All) => state.volumes().filter(|volume| *volume.name == *name).collect(),
    };
    let is_allowed = |volume: &Volume| authorize(&call.principal, capability, Resource::Namespace(&volume.namespace));
    found.retain(|volume| namespace.includes(&volume.namespace) && is_wanted(volume) && is_allowed(volume));
    match found[..] {
        [] => Err(ApiError::not_found("volume not found")),
        [volume] => Ok(Arc::clone(volume)),
        _ => {
            let ids: Vec<String> = found.iter().map(|volume| volume.id.to_string()).collect();
            Err(ApiError::bad_request(format!("{} volumes are called {name:?}; use an id: {}", ids.len(), ids.join(", "))))
        }
    }
}
