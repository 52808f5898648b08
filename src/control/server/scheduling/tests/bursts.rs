//! Tests that large entries wait only while large jobs keep arriving.

use std::time::Duration;

use super::super::burst::INTERVAL;
use super::*;

const START: Timestamp = Timestamp(1_000_000_000_000);

/// A cluster in which a job of 600 instances needs an entry of its own.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(600);
    (1..=10).for_each(|id| cluster.node(node(id, "")));
    cluster
}

/// Commits everything that is proposed at this time.
fn settle_at(cluster: &mut Cluster, now: Timestamp) {
    loop {
        cluster.seed += 1;
        let step = cluster.pipeline.step(&cluster.state, cluster.seed << 64, now);
        cluster.log.extend(step.proposals);
        if !cluster.commit() {
            return;
        }
    }
}

#[test]
fn one_large_job_never_waits() {
    let mut cluster = cluster();
    let large = cluster.register(job("large", 1_800, 1));
    settle_at(&mut cluster, START);
    assert_eq!(cluster.running(&large), 1_800);
}

#[test]
fn large_entries_are_spaced_while_large_jobs_arrive() {
    let mut cluster = cluster();
    let placed = |cluster: &Cluster| cluster.state.allocations().count();
    let mut submit = |id: &str, count: u32, now: Timestamp| {
        cluster.register(job(id, count, 1));
        settle_at(&mut cluster, now);
        (placed(&cluster), cluster.pipeline.next_wait(&cluster.state))
    };
    assert_eq!(submit("a", 600, START), (600, None));
    assert_eq!(submit("b", 600, START), (600, Some(START + INTERVAL)));
    assert_eq!(submit("small", 3, START).0, 603, "a small job does not wait");
    assert_eq!(submit("c", 600, START + INTERVAL / 2).0, 603);
    assert_eq!(submit("d", 600, START + INTERVAL).0, 1_203, "one entry in each interval");
    assert_eq!(cluster.running(&JobKey::new("default", "b")), 600, "the job that has waited longest goes first");
    settle_at(&mut cluster, START + INTERVAL * 2);
    assert_eq!(placed(&cluster), 2_403, "the burst is over");
}

#[test]
fn the_pause_begins_when_a_slow_entry_is_applied() {
    let mut cluster = cluster();
    for id in ["a", "b"] {
        cluster.register(job(id, 600, 1));
    }
    let step = cluster.pipeline.step(&cluster.state, 1, START);
    cluster.log.extend(step.proposals);
    let applied = START + INTERVAL * 5;
    settle_at(&mut cluster, applied);
    assert_eq!((cluster.state.allocations().count(), cluster.pipeline.next_wait(&cluster.state)), (600, Some(applied + INTERVAL)));
}

#[test]
fn a_clock_that_is_set_back_ends_the_wait() {
    let mut cluster = cluster();
    for id in ["a", "b"] {
        cluster.register(job(id, 600, 1));
    }
    settle_at(&mut cluster, START);
    assert_eq!(cluster.state.allocations().count(), 600);
    settle_at(&mut cluster, START - Duration::from_secs(60));
    assert_eq!(cluster.state.allocations().count(), 1_200);
}
