//! Batch work of several namespaces is served by dominant share.

use super::quotas::in_namespace;
use super::*;

/// A full node with 8,192 MiB and 4,000 MHz: `script` has filled it with eight runs, and more of its runs wait.
fn filled_by_a_script(waiting: usize, limits: Limits) -> Cluster {
    let mut cluster = Cluster::new(10_000);
    cluster.pipeline = PlanPipeline::new(&cluster.state, limits);
    cluster.node(node(1, ""));
    ["script", "team"].into_iter().for_each(|name| cluster.set_namespace(name, false));
    submit(&mut cluster, "script", 8 + waiting, &job("run", 1, 1_024));
    cluster
}

fn submit(cluster: &mut Cluster, namespace: &str, runs: usize, run: &Job) {
    for number in 0..runs {
        cluster.register(in_namespace(namespace, Job { key: JobKey::new("", format!("run-{number:05}")), ..run.clone() }));
    }
    cluster.settle();
}

fn running_in(cluster: &Cluster, namespace: &str) -> Vec<JobKey> {
    let rows = cluster.state.allocations().filter(|row| row.occupies() && *row.job.key.namespace == *namespace);
    rows.map(|row| row.job.key.clone()).collect()
}

/// Ends runs of the script at the same time. Returns how many runs each namespace has afterwards.
fn finish(cluster: &mut Cluster, runs: usize) -> [usize; 2] {
    running_in(cluster, "script").iter().take(runs).for_each(|key| cluster.finish_one(key));
    cluster.settle();
    ["script", "team"].map(|name| running_in(cluster, name).len())
}

#[test]
fn free_capacity_goes_to_the_namespace_with_the_smallest_share() {
    // Also if only a few of the waiting evaluations are decided at a time.
    for node_visits in [500_000, 4] {
        let mut cluster = filled_by_a_script(100, Limits { node_visits, ..Limits::default() });
        submit(&mut cluster, "team", 20, &job("run", 1, 1_024));
        let shares: Vec<_> = (0..6).map(|_| finish(&mut cluster, 1)).collect();
        assert_eq!(shares, [[7, 1], [6, 2], [5, 3], [4, 4], [4, 4], [4, 4]], "{node_visits}");
    }
}

#[test]
fn the_dominant_resource_counts() {
    let mut cluster = filled_by_a_script(100, Limits::default());
    // A quarter of the processor, and an eighth of the memory.
    let mut run = job("run", 1, 1_024);
    run.groups[0].tasks[0].resources.cpu = MegaHertz(1_000);
    submit(&mut cluster, "team", 20, &run);
    assert_eq!(finish(&mut cluster, 8), [5, 3]);
}

#[test]
fn priority_goes_before_shares() {
    let mut cluster = filled_by_a_script(10, Limits::default());
    submit(&mut cluster, "team", 2, &Job { priority: 49, ..job("run", 1, 1_024) });
    assert_eq!(finish(&mut cluster, 4), [8, 0]);
}

#[test]
fn a_long_queue_is_not_decided_before_another_namespace_gets_its_turn() {
    let mut cluster = filled_by_a_script(2_000, Limits::default());
    submit(&mut cluster, "team", 1, &job("run", 1, 1_024));
    let decided = cluster.decided;
    assert_eq!(finish(&mut cluster, 1), [7, 1]);
    assert!(cluster.decided - decided <= 128, "{} were decided", cluster.decided - decided);
}
