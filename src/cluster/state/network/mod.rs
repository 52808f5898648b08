//! How instances are reached: services, the routes of the ingress, and the cluster network.

mod cluster_network;
pub(crate) mod ingress;
pub(crate) mod ingress_delivery;
pub(crate) mod ingress_protection;
pub(crate) mod services;
