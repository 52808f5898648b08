//! WireGuard in a process of its own, for kernels that lack it. The process outlives the agent, and has no privileges.
//!
//! `gotatun` does handshakes, ciphers, timers and replay protection. The loop around it is our own, because most of the cost is in the
//! calls of the kernel: the tun device passes TCP in packets of up to 64 kB, and the UDP socket takes as much at once.
//!
//! | module | what |
//! |---|---|
//! | `process` | the agent's handle: starts, adopts and asks the process |
//! | `event_loop` | the process and its loop |
//! | `handover` | replaces the process without losing packets |
//! | `engine` | peers, and the encryption of single packets, without I/O |
//! | `offload`, `checksum` | splits and joins TCP packets |
//! | `udp` | many datagrams in one call |

pub(crate) mod checksum;
mod engine;
mod event_loop;
mod handover;
mod offload;
mod process;
mod udp;

use std::time::Duration;

use pannier_helper::Helper;

pub use engine::{Engine, Output};
pub use event_loop::{TUNNEL_MODE, tunnel_main};
pub use offload::{Joiner, split};
pub(crate) use process::Process;

/// The control socket, in the working directory of the process. A request is a line with a change of the device in JSON, and the reply a
/// line with its state.
const SOCKET: &str = "control.sock";

/// The variable that tells the process its UDP port.
pub(crate) const PORT_VARIABLE: &str = "PANNIER_TUNNEL_PORT";

/// With this variable, the process takes the place of the one that runs.
pub(crate) const REPLACE_VARIABLE: &str = "PANNIER_TUNNEL_REPLACES";

/// A process that does not reply in this time is killed. It normally takes microseconds.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const TUNNEL: Helper = Helper { mode: TUNNEL_MODE, name: c"pannier-tunnel", user: 65_528 };
