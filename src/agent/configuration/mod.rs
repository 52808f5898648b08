//! Defines, reads and reloads the agent's configuration.

pub(crate) mod config;
pub(crate) mod config_address;
pub(crate) mod config_audit;
pub(crate) mod config_client;
pub(crate) mod config_file;
pub(crate) mod config_ingress;
mod config_scheduler;
pub(crate) mod config_server;
mod ingress_ports;
#[cfg(test)]
mod manual_tests;
pub(crate) mod nomad_keys;
pub(crate) mod optional_port;
pub(crate) mod reload;
pub(crate) mod role_config;
pub(crate) mod roles;
pub(crate) mod unobeyed;
