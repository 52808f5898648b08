//! Sets up the networks, ports and service addresses of the node and its allocations.

pub(crate) mod alloc_network;
pub(crate) mod cluster_network;
pub(crate) mod cni_args;
pub(crate) mod connect;
pub(crate) mod network_aliases;
pub(crate) mod network_fields;
pub(crate) mod port_mappings;
pub(crate) mod protected_ports;
pub(crate) mod public_only;
pub(crate) mod reachability;
pub(crate) mod routed_ports;
pub(crate) mod services;
pub(crate) mod shared_networks;
