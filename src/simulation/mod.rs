//! Simulates whole clusters in one thread: real servers (consensus, state, all of the leader's loops) on simulated machines, disks,
//! networks and clocks, with nodes and users that send requests. One seed determines everything, so every failure can be repeated.
//!
//! ```text
//!  cluster    one cluster from its start to its end               fault_injector  crashes, cut connections, slow disks, wrong clocks
//!  machine    a server with its runtime and its disk              invariants      what must hold after every step, and at the end
//!  fleet      nodes that speak as real ones do                    users           users, and the responses that they got
//!  network    messages with latency and loss                      os              replaces the kernel's random numbers and clocks
//! ```
//!
//! Not simulated are HTTP/2 and TLS (a message is carried as a whole, [`pannier_rpc::Wire`]), RocksDB ([`pannier_raft::Disk`] replaces it;
//! snapshots are real files that take no time to write), the HTTP API and the nodes' runners.
//!
//! Each simulation has a process of its own, because tokio draws random numbers from a counter for the whole process. To repeat a
//! simulation with its log: `scripts/simulate --seed N`.

mod cluster;
mod fault_injector;
mod fleet;
mod invariants;
mod machine;
mod moves;
mod network;
mod os;
mod rng;
mod steps;
mod tests;
mod trace;
mod users;
mod volumes;
