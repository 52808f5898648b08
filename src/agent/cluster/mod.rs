//! Connects several agents to one cluster.
//!
//! | module | purpose |
//! |---|---|
//! | `trust` | stores this machine's keys and certificates |
//! | `membership` | checks join tokens, admits members and issues their certificates |
//! | `bootstrap` | forms a cluster from servers with the same configuration |
//! | `clone_check` | stops a clone of a member |
//! | `new_identity` | makes this machine a new member |
//! | `recovery` | continues a cluster whose servers were lost |
//! | `revocation` | ends the work of a revoked node |
//! | `rotation` | replaces the certificate authority in steps |
//! | `service` | handles requests that arrive over mTLS |
//! | `own_node_link` | connects a server's own node to another server while that is needed |
//! | `moved_server` | tells nodes and other servers the new address of a server |
//! | `attach` | keeps a node's tunnel open, and renews a member's certificate |

pub mod addresses;
mod attach;
pub mod bootstrap;
pub mod clone_check;
pub mod handover;
pub mod join;
pub mod known_servers;
pub mod membership;
pub mod messages;
mod moved_server;
pub mod new_identity;
pub mod own_address;
mod own_node_link;
pub mod recovery;
pub mod revocation;
pub mod rotation;
pub mod service;
pub mod start;
pub mod trust;
