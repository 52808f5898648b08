//! Measures the control plane under load, with real servers on loopback and simulated nodes with real connections. Prints one
//! JSON line per result to standard output, and the progress with the remaining time to standard error.
//!
//! ```text
//! scripts/bench-control-plane [CASE...] [--allocations N] [--nodes N] [--servers N] [--rounds N] [--seconds N] [--tunnels]
//!   replay     jobs of 1,000 instances each: the time from the first submission until every instance is acknowledged as running, and the
//!              memory before the replay, per node and per allocation; then the time from a SIGKILL until the restarted server responds
//!   failover   the time from a SIGKILL of the leader of three servers until the next accepted write, for --rounds rounds
//!   idle       bytes written and CPU time of three idle servers with ten nodes
//!   node-death the time from the silence of a node until all its allocations are acknowledged as running on other nodes, with the
//!              shortest heartbeat settings (a ttl and grace of 1 s)
//!   --tunnels  each node also opens the tunnel for requests of its server
//! ```

#![allow(clippy::panic, reason = "this is how a measurement that cannot be made ends")]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use pannier::util::progress::bar;
use pannier_kit::fleet::jobs::{job, job_of};
use pannier_kit::fleet::nodes::{Fleet, Tunnels};
use pannier_kit::fleet::servers::{Server, cluster, cpu_seconds};
use serde_json::{Value, json};

/// Instances per job, as in the C1M challenge.
const PER_JOB: u64 = 1_000;

const IDLE_NODES: usize = 10;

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
            "replay" => runtime.block_on(replay(&options, root.path())),
            "failover" => runtime.block_on(failover(&options, root.path())),
            "idle" => runtime.block_on(idle(&options, root.path())),
            "node-death" => runtime.block_on(node_death(&options, root.path())),
            other => panic!("no case {other:?}: expected replay, failover, idle or node-death"),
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

async fn replay(options: &Options, root: &Path) {
    let mut servers = cluster(root, options.servers, &[]).await;
    let resident_without_nodes = servers[0].resident();
    let fleet = fleet(&servers, options.nodes, options.tunnels, root).await;
    let resident_before = servers[0].resident();
    let per_node = (resident_before.saturating_sub(resident_without_nodes) * 1024) as f64 / options.nodes as f64;
    let cpu_before = cpu_of_each(&servers);
    let jobs = options.allocations.div_ceil(PER_JOB);
    let started = Instant::now();
    let client = servers[0].client.clone();
    let allocations = options.allocations;
    let submitted_jobs = Arc::new(AtomicU64::new(0));
    let count_submitted = Arc::clone(&submitted_jobs);
    let submitting = pannier::util::task::OwnedTask::spawn(async move {
        let submit = |number: u64| {
            let count = PER_JOB.min(allocations - number * PER_JOB);
            let request = pannier::api::client::ApiRequest::raw(hyper::Method::PUT, "/v1/jobs").json(&job(&format!("c1m-{number}"), count));
            let (client, count_submitted) = (&client, &count_submitted);
            async move {
                client.fetch::<Value>(request.expect("JSON")).await.expect("the job is registered");
                count_submitted.fetch_add(1, Ordering::Relaxed);
            }
        };
        futures_util::stream::iter(0..jobs).for_each_concurrent(SUBMITTING, submit).await;
        started.elapsed()
    });
    progress("allocations running", options.allocations, || {
        // A rejected job will never run.
        let refused = submitting.is_finished() && submitted_jobs.load(Ordering::Relaxed) < jobs;
        assert!(!refused, "a job could not be registered");
        fleet.running.load(Ordering::Relaxed)
    })
    .await;
    let seconds = started.elapsed().as_secs_f64();
    let submitted = submitting.await.expect("all jobs are submitted").as_secs_f64();
    let cpu: Vec<f64> = cpu_of_each(&servers).iter().zip(cpu_before).map(|(after, before)| after - before).collect();
    // Waits until the server has freed the memory of the last batches.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let resident = servers[0].resident();
    let per_allocation = (resident.saturating_sub(resident_before) * 1024) as f64 / options.allocations as f64;
    report(json!({
        "bench": "control-plane", "case": "replay", "servers": options.servers, "nodes": options.nodes, "allocations": options.allocations,
        "seconds": seconds, "submitted_after": submitted, "reports": fleet.reports.load(Ordering::Relaxed), "allocations_per_second": options.allocations as f64 / seconds,
        "server_cpu_seconds": cpu[1..], "nodes_cpu_seconds": cpu[0], "server_rss_without_nodes_kb": resident_without_nodes,
        "server_rss_before_replay_kb": resident_before, "bytes_per_node": per_node, "server_rss_kb": resident, "bytes_per_allocation": per_allocation,
    }));
    if options.servers == 1 {
        drop(fleet);
        let server = &mut servers[0];
        server.kill();
        let started = Instant::now();
        server.start(&[]);
        server.wait_for("the server to serve", "/v1/jobs?per_page=1", Value::is_array).await;
        report(json!({
            "bench": "control-plane", "case": "restart", "allocations": options.allocations, "seconds": started.elapsed().as_secs_f64(),
            "server_rss_kb": server.resident(),
        }));
    }
}

/// Starts simulated nodes, and waits until all are registered.
async fn fleet(servers: &[Server], nodes: usize, tunnels: Tunnels, root: &Path) -> Fleet {
    let token = servers[0].join_token("client", 2 * nodes);
    let addresses = servers.iter().map(|server| server.rpc.clone()).collect();
    let fleet = Fleet::start(nodes, tunnels, addresses, &token, &root.join("key")).await;
    progress("nodes registered", nodes as u64, || fleet.registered.load(Ordering::Relaxed)).await;
    fleet
}

/// CPU seconds of the simulated nodes (this process), then of each server.
fn cpu_of_each(servers: &[Server]) -> Vec<f64> {
    [cpu_seconds(std::process::id())].into_iter().chain(servers.iter().map(Server::cpu_seconds)).collect()
}

async fn failover(options: &Options, root: &Path) {
    let mut servers = cluster(root, 3, &[]).await;
    let mut milliseconds: Vec<f64> = Vec::new();
    let begun = Instant::now();
    for round in 0..options.rounds {
        let leader = leader(&servers).await;
        let asked = (0..servers.len()).find(|number| *number != leader).expect("another one");
        servers[leader].kill();
        let started = Instant::now();
        while !servers[asked].write(&job(&format!("round-{round}"), 0)).await {}
        milliseconds.push(started.elapsed().as_secs_f64() * 1000.0);
        servers[leader].start(&[]);
        let caught_up = |value: &Value| value["Healthy"] == true;
        servers[leader].wait_for("all servers to be well", "/v1/operator/autopilot/health", caught_up).await;
        show("leaders killed", round as u64 + 1, options.rounds as u64, begun);
    }
    eprintln!();
    milliseconds.sort_by(f64::total_cmp);
    let at = |share: f64| milliseconds[((milliseconds.len() as f64 * share).ceil() as usize).clamp(1, milliseconds.len()) - 1];
    report(json!({
        "bench": "control-plane", "case": "failover", "rounds": options.rounds, "p50_ms": at(0.5), "p99_ms": at(0.99), "max_ms": at(1.0),
    }));
}

async fn leader(servers: &[Server]) -> usize {
    loop {
        for server in servers.iter().filter(|server| server.is_running()) {
            let address = server.get("/v1/status/leader").await;
            if let Some(found) = servers.iter().position(|server| address == Some(json!(server.rpc))) {
                return found;
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn node_death(options: &Options, root: &Path) {
    let config = root.join("heartbeats.hcl");
    std::fs::write(&config, "server {\n  min_heartbeat_ttl = \"1s\"\n  heartbeat_grace = \"1s\"\n}\n").expect("a file");
    let servers = cluster(root, options.servers, &["-config", &config.to_string_lossy()]).await;
    let nodes = options.nodes.min(50);
    let fleet = fleet(&servers, nodes, options.tunnels, root).await;
    let count = nodes as u64 * 20;
    // No node can run more than 30 of them, so a third of the nodes may die.
    let large = job_of("death", count, 40_000 / 30);
    assert!(servers[0].write(&large).await, "the job is registered");
    progress("allocations running", count, || fleet.running.load(Ordering::Relaxed)).await;
    let (mut seconds, mut all_lost): (Vec<f64>, u64) = (Vec::new(), 0);
    let mut alive: Vec<_> = fleet.nodes.iter().collect();
    for _ in 0..options.rounds.min(10).min(nodes / 3) {
        // The scheduler fills some nodes and leaves others nearly empty. The fullest one dies.
        let mut fullest = (0, 0);
        for (position, (node, _)) in alive.iter().enumerate() {
            let rows = servers[0].get(&format!("/v1/node/{node}/allocations")).await.unwrap_or_default();
            fullest = fullest.max((rows.as_array().map_or(0, Vec::len) as u64, position));
        }
        let (lost, position) = fullest;
        let (_, death) = alive.swap_remove(position);
        let before = fleet.running.load(Ordering::Relaxed);
        death.abort();
        let started = Instant::now();
        progress("replaced", lost, || fleet.running.load(Ordering::Relaxed) - before).await;
        seconds.push(started.elapsed().as_secs_f64());
        all_lost += lost;
    }
    seconds.sort_by(f64::total_cmp);
    report(json!({
        "bench": "control-plane", "case": "node-death", "lost": all_lost, "servers": options.servers, "nodes": nodes, "allocations": count,
        "rounds": seconds.len(), "p50_seconds": seconds[seconds.len() / 2], "max_seconds": seconds[seconds.len() - 1],
    }));
}

async fn idle(options: &Options, root: &Path) {
    let servers = cluster(root, 3, &[]).await;
    let fleet = fleet(&servers, IDLE_NODES, options.tunnels, root).await;
    let window = Duration::from_secs(options.seconds);
    // Waits for background work after the cluster was formed.
    tokio::time::sleep(Duration::from_secs(10)).await;
    let before: Vec<(u64, f64)> = servers.iter().map(|server| (server.bytes_written(), server.cpu_seconds())).collect();
    let begun = Instant::now();
    progress("seconds without work", options.seconds, || begun.elapsed().as_secs()).await;
    for (server, (written, cpu)) in servers.iter().zip(before) {
        report(json!({
            "bench": "control-plane", "case": "idle", "nodes": fleet.nodes.len(), "seconds": options.seconds,
            "bytes_written_per_second": (server.bytes_written() - written) as f64 / window.as_secs_f64(),
            "cpu_percent": (server.cpu_seconds() - cpu) * 100.0 / window.as_secs_f64(), "rss_kb": server.resident(),
        }));
    }
}

fn show(what: &str, count: u64, all: u64, started: Instant) {
    let elapsed = started.elapsed().as_secs_f64();
    let left = if count == 0 { f64::INFINITY } else { elapsed * (all.saturating_sub(count)) as f64 / count as f64 };
    eprint!("\r{} {what}: {count} of {all}, {elapsed:.0} s, {left:.0} s left   ", bar(count, all));
}

/// Shows the progress until `done` returns `all`.
async fn progress(what: &str, all: u64, done: impl Fn() -> u64) {
    let started = Instant::now();
    let mut shown = Instant::now();
    loop {
        let count = done();
        if shown.elapsed() > Duration::from_secs(1) || count >= all {
            show(what, count, all, started);
            shown = Instant::now();
        }
        if count >= all {
            eprintln!();
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn report(line: Value) {
    println!("{line}");
}
