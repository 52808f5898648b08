//! What tests and benchmarks run pannier in. Everything that it creates is removed afterwards, even if a test fails.
//!
//! - [`TestAgent`] is one agent on loopback.
//! - A [`lab::Lab`] has [`machine::Machine`]s with their own network, processes, boot id and disk. A [`cluster::Cluster`] runs an agent on
//!   each of them.
//! - A [`client::Client`] sends requests during a fault, and records their results.
//! - [`wait`] waits for conditions.
//! - [`acme`], [`containers`], [`git`], [`hub`], [`oidc_provider`] and [`webhook`] start outside services.

#![allow(clippy::panic, reason = "this is how a test fails")]

pub mod acme;
mod agent;
pub mod api_host;
pub mod browser;
pub mod builders;
mod cgroups;
pub mod client;
pub mod cluster;
pub mod containers;
pub mod crash;
pub mod disk;
pub mod firewalls;
#[cfg(feature = "product")]
pub mod fleet;
pub mod footprint;
pub mod git;
pub mod guide;
pub mod hosts;
pub mod http;
pub mod hub;
pub mod lab;
pub mod ledger;
pub mod leftovers;
pub mod machine;
pub mod namespace;
pub mod oidc_provider;
pub mod patroni;
pub mod preload;
mod process;
mod program;
pub mod scripts;
pub mod sector_guest;
pub mod servers;
pub mod site;
pub mod sleepers;
pub mod table;
pub mod uptime;
pub mod wait;
pub mod webhook;

pub use agent::TestAgent;
pub use http::{free_port, request_by_socket};
pub use process::{find_program, is_alive, is_root, must, shell, signal};
pub use program::{program, program_for};
pub use wait::comes_true;

/// The seed and the number of steps of a random test. `scripts/soak-recovery` sets others.
pub fn seed_and_steps() -> (u64, usize) {
    let setting = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    (setting("PANNIER_SEED", 1), setting("PANNIER_STEPS", 10) as usize)
}
