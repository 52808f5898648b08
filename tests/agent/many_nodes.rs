//! Limits the heap memory that a server needs for each connected node and each allocation. The nodes are those of the benchmark.

use std::sync::atomic::Ordering;

use pannier_kit::comes_true;
use pannier_kit::fleet::nodes::{Fleet, Tunnels};
use pannier_kit::fleet::{jobs, servers};
use tokio::runtime::Runtime;

/// 32 kB of these are fixed buffers of HTTP/2 and TLS. Only the pages of them that were written to are resident.
const MAX_BYTES_PER_NODE: u64 = 70_000;
const MAX_BYTES_PER_ALLOCATION: u64 = 1_400;

const NODES: u64 = 200;
const ALLOCATIONS: u64 = 10_000;

#[test]
fn a_server_needs_little_memory_for_each_node_and_allocation() {
    let (runtime, root) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let server = runtime.block_on(servers::cluster(root.path(), 1, &[])).remove(0);
    let token = server.join_token("client", 1_000);
    let heap = || {
        let metrics = runtime.block_on(server.get("/v1/metrics")).unwrap();
        let gauge = metrics["Gauges"].as_array().unwrap().iter().find(|gauge| gauge["Name"] == "nomad.runtime.alloc_bytes");
        gauge.unwrap()["Value"].as_f64().unwrap() as u64
    };
    let assert_growth = |before: u64, count: u64, limit: u64, what: &str| {
        let each = || heap().saturating_sub(before) / count;
        // The server may not have freed its last requests yet.
        assert!(comes_true(|| each() <= limit), "the server needs {} bytes for each {what}; the limit is {limit}", each());
    };
    let connect = |count: u64| {
        let key = root.path().join("key");
        let fleet = runtime.block_on(Fleet::start(count as usize, Tunnels::Open, vec![server.rpc.clone()], &token, &key));
        assert!(comes_true(|| fleet.registered.load(Ordering::Relaxed) == count), "the nodes do not register");
        fleet
    };

    // The first nodes and the first job also fill the caches of the server and of its allocator.
    let first = connect(20);
    let before = heap();
    let fleets = [first, connect(NODES)];
    assert_growth(before, NODES, MAX_BYTES_PER_NODE, "node");

    let run = |id: &str, all: u64| {
        assert!(runtime.block_on(server.write(&jobs::job(id, ALLOCATIONS))));
        let running = || fleets.iter().map(|fleet| fleet.running.load(Ordering::Relaxed)).sum::<u64>();
        assert!(comes_true(|| running() == all), "{} of {all} allocations run", running());
    };
    run("first", ALLOCATIONS);
    let before = heap();
    run("second", 2 * ALLOCATIONS);
    assert_growth(before, ALLOCATIONS, MAX_BYTES_PER_ALLOCATION, "allocation");
}
