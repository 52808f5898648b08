//! Encrypted tunnels between nodes: one WireGuard interface, with a peer for each other node.
//!
//! ```text
//!  Overlay --configure--> controller (a thread) --> device: the kernel's WireGuard, or the process in `userspace`
//!          <--report-----   |                         | UDP to the peer, or to a loopback port
//!                           `-> tunnel, peer          v
//!                               path, mtu, ping     relay --TLS--> a server --TLS--> the peer's relay
//! ```
//!
//! The device works without the agent, so traffic on direct paths continues while the agent restarts. `path` and `mtu` are the decisions.
//!
//! The node's firewall must accept the UDP port (also on loopback), and ICMP echo from [`INTERFACE`] to the node's own address.

mod controller;
mod device;
mod handle;
mod keys;
mod mtu;
mod network;
mod path;
mod peer;
mod ping;
mod relay;
mod sys;
#[cfg(test)]
mod tests;
mod tunnel;
mod underlay;
pub mod userspace;

pub use handle::{Overlay, remove};

/// The name of the tunnel's interface.
pub const INTERFACE: &str = "pannier-wg";
