//! Queries about machines and sites.

pub mod image_holders;
mod maintenance;
mod node_view;
pub(crate) mod sites;
