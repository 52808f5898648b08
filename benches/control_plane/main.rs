//! Measures the control plane under load, with real servers on loopback and simulated nodes with real connections. Prints one
//! JSON line per result to standard output, and the progress with the remaining time to standard error.
//!
//! ```text
//! scripts/bench control-plane [CASE...] [--allocations N] [--nodes N] [--servers N] [--rounds N] [--seconds N] [--tunnels]
//!   replay     jobs of 1,000 instances each: the time from the first submission until every instance is acknowledged as running, and the
//!              memory before the replay, per node and per allocation; then the time from a SIGKILL until the restarted server responds
//!   failover   the time from a SIGKILL of the leader of three servers until the next accepted write, for --rounds rounds
//!   idle       bytes written and CPU time of three idle servers with ten nodes
//!   node-death the time from the silence of a node until all its allocations are acknowledged as running on other nodes, with the
//!              shortest heartbeat settings (a ttl and grace of 1 s)
//!   outage     three servers run mixed jobs, and every tenth node goes silent at once: the time until the first and the last lost
//!              allocation runs again, and the start times of small jobs before and meanwhile. The heartbeat ttl is a second for
//!              every 50 nodes and at least 2 s. A node is down after one to two ttls and a grace of 3 s
//!   --tunnels  each node also opens the tunnel for requests of its server
//! ```

#![allow(clippy::panic, reason = "this is how a measurement that cannot be made ends")]

mod failover;
mod idle;
mod mixed_jobs;
mod node_death;
mod outage;
mod output;
mod replay;

use std::path::Path;
use std::sync::atomic::Ordering;

use pannier_kit::fleet::nodes::{Extras, Fleet, Tunnels};
use pannier_kit::fleet::servers::Server;

use output::progress;

/// The number of jobs that are submitted in parallel.
const SUBMITTING: usize = 8;

struct Options {
    cases: Vec<String>,
    allocations: u64,
    nodes: usize,
    servers: usize,
    rounds: usize,
    seconds: u64,
    tunnels: Tunnels,
}

fn main() {
    let options = options();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    for case in &options.cases {
        let root = tempfile::Builder::new().prefix("pannier-bench-").tempdir().expect("a directory");
        match case.as_str() {
            "replay" => runtime.block_on(replay::run(&options, root.path())),
            "failover" => runtime.block_on(failover::run(&options, root.path())),
            "idle" => runtime.block_on(idle::run(&options, root.path())),
            "node-death" => runtime.block_on(node_death::run(&options, root.path())),
            "outage" => runtime.block_on(outage::run(&options, root.path())),
            other => panic!("no case {other:?}: expected replay, failover, idle, node-death or outage"),
        }
    }
}

fn options() -> Options {
    let mut options =
        Options { cases: Vec::new(), allocations: 100_000, nodes: 500, servers: 1, rounds: 30, seconds: 60, tunnels: Tunnels::None };
    // `cargo bench` adds the argument `--bench`.
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    while let Some(argument) = arguments.next() {
        let mut number =
            || arguments.next().and_then(|text| text.parse::<u64>().ok()).unwrap_or_else(|| panic!("{argument} needs a number"));
        match argument.as_str() {
            "--allocations" => options.allocations = number(),
            "--nodes" => options.nodes = number() as usize,
            "--servers" => options.servers = number() as usize,
            "--rounds" => options.rounds = number() as usize,
            "--seconds" => options.seconds = number(),
            "--tunnels" => options.tunnels = Tunnels::Open,
            case => options.cases.push(case.to_owned()),
        }
    }
    if options.cases.is_empty() {
        options.cases = ["replay", "failover", "idle"].map(str::to_owned).to_vec();
    }
    options
}

/// Starts simulated nodes, and waits until all are registered.
async fn fleet(servers: &[Server], nodes: usize, tunnels: Tunnels, root: &Path) -> Fleet {
    fleet_with(Extras::default(), servers, nodes, tunnels, root).await
}

async fn fleet_with(extras: Extras, servers: &[Server], nodes: usize, tunnels: Tunnels, root: &Path) -> Fleet {
    let token = servers[0].join_token("client", 2 * nodes);
    let addresses = servers.iter().map(|server| server.rpc.clone()).collect();
    let fleet = Fleet::start_with(extras, nodes, tunnels, addresses, &token, &root.join("key")).await;
    progress("nodes registered", nodes as u64, || fleet.registered.load(Ordering::Relaxed)).await;
    fleet
}
