//! pannier, a single-binary cluster scheduler.
//!
//! Every node runs the same binary. A few of them, the servers, replicate the cluster state with Raft. A loop on the leader compares what
//! jobs ask for with what runs, and turns the difference into plans. Each node starts and stops tasks to match its part of the state.
//!
//! # How a job is run
//!
//! ```text
//!  jobspec (HCL / JSON)                                                  task
//!       |                                                                 ^
//!    jobspec: text -> model::Job                          runtime: driver, shim, cgroup
//!       |                                                                 ^
//!    api: POST /v1/jobs                                      node: allocation runner
//!       |                                                                 ^  | status
//!    raft: propose(Command::RegisterJob), durable                         |  v
//!       |                                                      rpc: one link per node
//!    state: apply -> new State + Changes                                  ^
//!       |                                                                 |
//!    Changes -> server: scheduler loop -> Plan -> raft -> state -> Changes
//!                       (scheduler: reconcile, place)
//! ```
//!
//! Data flows in one direction. Only [`state`]'s `apply` writes the state, only the scheduler loop decides placements, and only the node's
//! runner starts tasks.
//!
//! # Where to start reading
//!
//! - [`model`]: jobs, nodes and allocations as plain data. [`state::command`]: all changes to them.
//! - [`scheduler`]: how a placement is chosen, without any I/O. [`server`]: the loop around it.
//! - [`node`] and [`runtime`]: how an allocation becomes processes that outlive the agent.
//! - [`raft`], [`rpc`], [`tls`], [`auth`]: consensus, transport and authentication between the members of a cluster.
//! - [`agent`]: how all of it is put together in one process.
//!
//! `tests/layering.rs` checks the order of the layers. This crate exports their crates for the program, tests and benchmarks.
//! It is no library for others: programs use the HTTP API.

pub use pannier_agent as agent;
pub use pannier_api as api;
pub use pannier_artifacts as artifacts;
pub use pannier_auth as auth;
pub use pannier_cli as cli;
pub use pannier_codec as codec;
pub use pannier_config as config;
pub use pannier_consul as consul;
pub use pannier_dns as dns;
pub use pannier_images as images;
pub use pannier_ingress as ingress;
pub use pannier_isolation as isolation;
pub use pannier_jobspec as jobspec;
pub use pannier_model as model;
pub use pannier_network as network;
pub use pannier_node as node;
pub use pannier_overlay as overlay;
pub use pannier_raft as raft;
pub use pannier_rpc as rpc;
pub use pannier_runtime as runtime;
pub use pannier_scheduler as scheduler;
pub use pannier_server as server;
pub use pannier_state as state;
pub use pannier_tls as tls;
pub use pannier_util as util;
pub use pannier_web as web;

#[cfg(not(test))]
pub mod allocator;
