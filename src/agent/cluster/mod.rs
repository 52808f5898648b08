//! Connects several agents to one cluster.
//!
//! | module | purpose |
//! |---|---|
//! | `trust` | stores this machine's keys and certificates |
//! | `membership` | checks join tokens, admits members and issues their certificates |
//! | `bootstrap` | forms a cluster from servers with the same configuration |
//! | `rotation` | replaces the certificate authority in steps |
//! | `service` | handles requests that arrive over mTLS |
//! | `attach` | keeps a node's tunnel open, and renews a member's certificate |

pub mod addresses;
mod attach;
pub mod bootstrap;
pub mod join;
pub mod membership;
pub mod messages;
pub mod own_address;
pub mod rotation;
pub mod service;
pub mod start;
pub mod trust;
