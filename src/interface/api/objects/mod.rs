//! Stored objects in the API. The file of each object implements [`ApiObject`] and lists its routes. Handlers, events and the requests of
//! the client are shared.

mod handlers;
pub(crate) mod namespaces;
pub(crate) mod node_pools;
mod object;
mod quotas;

pub use object::ApiObject;
pub(crate) use object::{Kind, ObjectEvent};

/// All types of objects.
pub(crate) static KINDS: &[Kind] = &[
    Kind::of::<pannier_wire::types::namespace::Namespace>(namespaces::ROUTES),
    Kind::of::<pannier_wire::types::node::NodePool>(node_pools::ROUTES),
    Kind::of::<pannier_wire::types::quota::QuotaSpec>(quotas::ROUTES),
];
