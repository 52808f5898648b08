//! Connects several agents to one cluster.
//!
//! | module | purpose |
//! |---|---|
//! | `trust` | stores this machine's keys and certificates |
//! | `membership` | checks join tokens, admits members and issues their certificates |
//! | `bootstrap` | forms a cluster from servers with the same configuration |
//! | `rotation` | replaces the certificate authority in steps |
//! | `service` | handles requests that arrive over mTLS |
//! | `tunnels` | on servers: holds the tunnel to each connected node |
//! | `attach` | keeps a node's tunnel open, and renews a member's certificate |
//! | `gateway` | forwards any API request to the agent that can answer it |
//! | `sessions` | forwards commands inside tasks, which stream in both directions |
//! | `program_upload` | forwards a new version of this program to an agent |
//! | `edge` | serves the HTTP API over TCP; other machines need TLS and a token |
//! | `local_api` | serves the HTTP API to root and to local tasks over Unix sockets |
//! | `web_access` | controls access to the web interface, with browser sessions |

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
