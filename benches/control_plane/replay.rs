//! Many equal jobs at once, and the restart of the server that has them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use pannier_kit::fleet::jobs::job;
use pannier_kit::fleet::servers::{Server, cluster, cpu_seconds};
use serde_json::{Value, json};

use crate::output::{progress, report};
use crate::{Options, SUBMITTING, fleet};

/// Instances per job, as in the C1M challenge.
const PER_JOB: u64 = 1_000;

pub async fn run(options: &Options, root: &Path) {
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
    let anonymous = servers[0].anonymous();
    // The log keeps its entries in memory for up to 2 s, and the server returns free pages 2 s after that.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let settled = servers[0].anonymous();
    report(json!({
        "bench": "control-plane", "case": "replay", "servers": options.servers, "nodes": options.nodes, "allocations": options.allocations,
        "seconds": seconds, "submitted_after": submitted, "reports": fleet.reports.load(Ordering::Relaxed), "allocations_per_second": options.allocations as f64 / seconds,
        "server_cpu_seconds": cpu[1..], "nodes_cpu_seconds": cpu[0], "server_rss_without_nodes_kb": resident_without_nodes,
        "server_rss_before_replay_kb": resident_before, "bytes_per_node": per_node, "server_rss_kb": resident, "bytes_per_allocation": per_allocation,
        "server_anonymous_kb": anonymous, "server_anonymous_settled_kb": settled,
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

/// CPU seconds of the simulated nodes (this process), then of each server.
fn cpu_of_each(servers: &[Server]) -> Vec<f64> {
    [cpu_seconds(std::process::id())].into_iter().chain(servers.iter().map(Server::cpu_seconds)).collect()
}
