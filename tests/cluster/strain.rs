//! Tests clusters under unusual conditions: five servers, a slow disk, clocks that jump, and slow connections.

use pannier_kit::cluster::{Cluster, Load, can_delay};

const HOUR: i64 = 3600;

#[test]
fn five_servers_go_on_without_two_of_them() {
    let servers = ["s1", "s2", "s3", "s4", "s5"];
    let Some(mut cluster) = Cluster::of_servers("five", &[&servers[..], &["c1", "c2", "c3"]].concat()) else { return };
    cluster.join_clients(&["c1", "c2", "c3"]);
    cluster.run_job("web", 6);
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 6);
    let mut acknowledged = Vec::new();
    for round in 0..2 {
        let leader = cluster.leader();
        let followers = cluster.other_servers(&leader);
        let load = Load::start(&format!("five-{round}"), cluster.remotes(&followers[1..]));
        cluster.kill(&leader);
        cluster.signal(&followers[0], "STOP");
        let name = format!("without-two-{round}");
        cluster.wait("the others to go on", |cluster| cluster.agent(&followers[1]).register(&name, 0).0 == 200);
        cluster.signal(&followers[0], "CONT");
        cluster.start(&leader);
        acknowledged.push(name);
        acknowledged.extend(load.stop());
        cluster.verify(&acknowledged, &[("web", 6)]);
    }
}

/// Heartbeats continue while the leader cannot write, so only the leader itself can notice the problem.
#[test]
fn a_leader_whose_disk_is_slow_makes_way_and_says_why() {
    let Some(mut cluster) = Cluster::new("slow", &["s1", "s2", "s3"]) else { return };
    // A leader keeps its role until the nodes have had their time to find it.
    cluster.shorten_heartbeats();
    cluster.preload();
    cluster.form();
    let leader = cluster.leader();
    let others = cluster.other_servers(&leader);
    let load = Load::start("slow", cluster.remotes(&others));
    cluster.delay_syncs(&leader, 3_000);
    cluster.wait("another one to lead", |cluster| cluster.leader() != leader);
    let log = cluster.agent(&leader).log();
    assert!(log.contains("the disk is slow") && log.contains("another server is asked to lead"), "{log}");
    cluster.delay_syncs(&leader, 0);
    cluster.verify(&load.stop(), &[]);
}

#[test]
fn clocks_that_jump_lose_and_double_nothing() {
    let Some(mut cluster) = Cluster::new("clocks", &["s1", "s2", "s3", "c1", "c2"]) else { return };
    cluster.preload();
    cluster.form();
    cluster.join_clients(&["c1", "c2"]);
    cluster.run_job("web", 4);
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 4);
    let tasks = |cluster: &Cluster| ["c1", "c2"].map(|name| cluster.agent(name).task_pids());
    let before = tasks(&cluster);
    let certificate = |cluster: &Cluster| std::fs::read(cluster.agent("c1").data_dir().join("client/tls/node.pem")).expect("a certificate");
    let first_certificate = certificate(&cluster);
    let load = Load::start("clocks", cluster.remotes(&["s1", "s2", "s3"].map(str::to_owned)));
    let leader = cluster.leader();
    let others = cluster.other_servers(&leader);
    let mut acknowledged = Vec::new();
    // Changes the clock of the leader, then that of a follower that becomes leader, then that of a node.
    for (step, (name, offset)) in [(&leader, HOUR), (&others[0], -2 * HOUR), (&"c1".to_owned(), 24 * HOUR)].into_iter().enumerate() {
        cluster.set_clock(name, offset);
        if *name == others[0] {
            cluster.transfer_leadership(&leader, name);
        }
        let job = format!("jump-{step}");
        cluster.wait("a write", |cluster| cluster.agent(&leader).register(&job, 1).0 == 200);
        cluster.wait("its task to run", |cluster| cluster.running(&job).len() == 1);
        acknowledged.push(job);
    }
    acknowledged.extend(load.stop());
    cluster.verify(&acknowledged, &[("web", 4), ("jump-0", 1), ("jump-1", 1), ("jump-2", 1)]);
    // The node's clock is a day ahead, so the node renews its certificate, without a restart.
    cluster.wait("a new certificate", |cluster| certificate(cluster) != first_certificate);
    for (before, after) in before.iter().zip(tasks(&cluster)) {
        assert!(before.iter().all(|pid| after.contains(pid)), "what ran runs on");
    }
}

#[test]
fn servers_far_apart_are_slower_and_nothing_else() {
    let Some(mut cluster) = Cluster::of_servers("far", &["s1", "s2", "s3", "c1"]) else { return };
    if !can_delay() {
        return;
    }
    cluster.join_clients(&["c1"]);
    for (name, milliseconds) in [("s1", 20), ("s2", 40), ("c1", 80)] {
        cluster.delay(name, milliseconds, 10);
    }
    let leader = cluster.leader();
    let others = cluster.other_servers(&leader);
    let load = Load::start("far", cluster.remotes(&others));
    cluster.run_job("web", 3);
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 3);
    assert_eq!(cluster.leader(), leader, "a delay is no reason for another leader");
    cluster.kill(&leader);
    cluster.wait("the others to go on", |cluster| cluster.agent(&others[0]).register("without", 0).0 == 200);
    cluster.start(&leader);
    let mut acknowledged = load.stop();
    acknowledged.push("without".to_owned());
    cluster.verify(&acknowledged, &[("web", 3)]);
}
