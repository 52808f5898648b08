//! Serves the HTTP API, and connects it to the server and the node in this process.

pub(crate) mod cluster_handle;
pub(crate) mod driver_check;
pub(crate) mod http;
pub(crate) mod local_access;
pub(crate) mod local_agent;
pub(crate) mod no_server;
pub(crate) mod node_checks;
mod node_errors;
pub(crate) mod node_exec;
pub(crate) mod node_handle;
pub(crate) mod node_logs;
pub(crate) mod server_handle;
pub(crate) mod sockets;
mod volume_import;
