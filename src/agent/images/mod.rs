//! Holds container images, and exchanges them with registries and other machines.

pub mod bundle;
pub(crate) mod image_namespaces;
pub(crate) mod image_peers;
pub(crate) mod layer_port;
pub(crate) mod neighbour;
pub(crate) mod node_images;
pub(crate) mod registry_logins;
mod responses;
pub(crate) mod revert_images;
pub(crate) mod server_images;
