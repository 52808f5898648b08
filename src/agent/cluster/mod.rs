//! What makes several agents one cluster.
//!
//! ```text
//!  trust     the files of this machine's identity        membership  join tokens, certificates, who is let in
//!  service   answers what comes over mTLS                 gateway     any agent takes any API request and passes it to where it belongs
//!  tunnels   servers: the way back to each node          attach      nodes: keep that way open, keep the certificate fresh
//!  sessions  commands inside of tasks, whose messages go both ways at once
//!  bootstrap servers that become a cluster by their configuration
//!  edge      the HTTP API beyond loopback: TLS and a token   rotation    a new certificate authority, step by step
//!  local_api       the HTTP API for root and the tasks of this machine, over Unix sockets
//!  program_upload  sends a new version of this program to an agent
//!  web_access      who may see the web interface: sessions of browsers
//! ```

pub mod addresses;
mod attach;
pub mod bootstrap;
pub mod edge;
pub mod forward;
pub mod gateway;
pub mod join;
pub mod local_api;
pub mod membership;
pub mod messages;
pub mod own_address;
mod program_upload;
pub mod rotation;
pub mod service;
mod sessions;
pub mod start;
pub mod trust;
pub mod tunnels;
pub mod web_access;
