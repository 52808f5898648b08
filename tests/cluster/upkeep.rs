//! Tests the operation of servers: checking their health, removing them, transferring leadership, and saving and restoring the state.

use std::collections::BTreeSet;
use std::fs;

use pannier_kit::cluster::Cluster;
use serde_json::{Value, json};

#[test]
fn a_dead_server_leaves_by_itself_and_a_wiped_one_comes_back_as_another() {
    let Some(mut cluster) = Cluster::of_servers("dead", &["s1", "s2", "s3"]) else { return };
    let config = cluster.cli("s1", &["operator", "autopilot", "get-config"]);
    assert!(config.contains("CleanupDeadServers      = true"), "{config}");
    cluster.cli("s1", &["operator", "autopilot", "set-config", "-dead-server-threshold", "5s", "-last-contact-threshold", "3s"]);
    let changed: Value = serde_json::from_str(&cluster.cli("s2", &["operator", "autopilot", "get-config", "-json"])).expect("JSON");
    assert_eq!((&changed["DeadServerThreshold"], &changed["CleanupDeadServers"]), (&json!("5s"), &json!(true)));

    // Every server reports the health of all servers.
    for server in ["s1", "s2", "s3"] {
        cluster.wait("all servers to be well", |cluster| {
            let (status, health) = cluster.agent(server).try_get("/v1/operator/autopilot/health").unwrap_or_default();
            status == 200 && health["Healthy"] == json!(true) && health["FailureTolerance"] == json!(1)
        });
    }
    let leader = cluster.leader();
    let victim = cluster.other_servers(&leader)[0].clone();
    let old = raft_id(&cluster, &victim);
    cluster.kill(&victim);
    cluster.wait("the failure to be seen", |cluster| {
        let (status, health) = cluster.agent(&leader).try_get("/v1/operator/autopilot/health").unwrap_or_default();
        status == 429 && health["FailureTolerance"] == json!(0)
    });
    // By default, three voters stay three.
    cluster.cli(&leader, &["operator", "autopilot", "set-config", "-min-quorum", "2"]);
    cluster.wait("the dead server to be out", |cluster| !raft_ids(cluster).contains(&old));

    // With its old data, the server rejoins under its id, since its log and its certificate are still valid.
    cluster.start(&victim);
    cluster.wait_voters(3);
    assert_eq!(raft_id(&cluster, &victim), old);

    // Without its log, the server must not keep its id: it has lost entries that it had acknowledged.
    cluster.kill(&victim);
    pannier_files::removal::remove_tree(cluster.agent(&victim).data_dir().join("server/raft")).expect("the log is removed");
    pannier_files::removal::remove_tree(cluster.agent(&victim).data_dir().join("server/snapshots")).expect("the snapshots are removed");
    let token = cluster.join_token("server", &[]);
    let refused = cluster.refused_again(&victim, &token);
    assert!(refused.contains("comes back as a new one"), "{refused}");
    // With an empty data directory, it joins as a new server.
    pannier_files::removal::remove_tree(cluster.agent(&victim).data_dir()).expect("all of it is removed");
    cluster.rejoin_at(&leader, &victim, &token);
    cluster.wait("the new server to vote and the old one to be out", |cluster| {
        let ids = raft_ids(cluster);
        ids.len() == 3 && !ids.contains(&old)
    });
    cluster.wait_voters(3);
    cluster.wait("all servers to have the same state", |cluster| cluster.servers_agree());
}

#[test]
fn leadership_moves_when_asked_to_and_peers_leave_when_told_to() {
    let Some(mut cluster) = Cluster::of_servers("move", &["s1", "s2", "s3"]) else { return };
    let leader = cluster.leader();
    let others = cluster.other_servers(&leader);
    cluster.transfer_leadership(&others[0], &others[1]);
    assert_eq!(cluster.agent(&others[0]).register("after", 0).0, 200);
    // Any agent can return the log of any other, from its start on.
    for (name, called) in [(&others[0], others[0].clone()), (&others[1], "leader".to_owned())] {
        let line = cluster.first_line(&leader, &["monitor", "-server-id", &called]);
        assert!(line.contains("starting") && line.contains(cluster.agent(name).data_dir().to_str().expect("UTF-8")), "{line}");
    }

    let removed = raft_id(&cluster, &others[0]);
    cluster.cli(&leader, &["operator", "raft", "remove-peer", "-peer-id", &removed]);
    // The server's certificate is still valid, so the server announces itself and is added again.
    cluster.wait_voters(3);
    cluster.cli(&leader, &["server", "force-leave", &others[0]]);
    cluster.wait("the server to be out", |cluster| raft_ids_at(cluster, &leader).len() == 2);
    // This removal is permanent: further announcements are rejected.
    cluster.configure("log_level = \"DEBUG\"\n");
    cluster.kill(&others[0]);
    cluster.start(&others[0]);
    cluster.wait("it to be refused", |cluster| {
        let log = cluster.agent(&others[0]).log();
        log.lines().any(|line| line.contains("could not announce this server") && line.contains("revoked"))
    });
    // The removed server notices this, and explains how to continue.
    cluster.wait("it to notice", |cluster| cluster.agent(&others[0]).log().contains("was removed from the cluster"));
    let refused = cluster.cli_refused(&others[0], &["node", "status"]);
    assert!(refused.contains("this server was removed from the cluster"), "{refused}");
    cluster.kill(&others[0]);

    let members = |cluster: &Cluster| cluster.cli(&leader, &["server", "members"]);
    assert!(!members(&cluster).contains(&format!("{}.", others[0])), "{}", members(&cluster));
    assert_eq!(cluster.agent(&leader).register("two-are-left", 0).0, 200);
    assert_eq!(raft_ids_at(&cluster, &leader).len(), 2);
    let listed = cluster.cli(&leader, &["operator", "raft", "list-peers"]);
    assert!(listed.contains("leader") && listed.lines().count() == 3, "{listed}");

    let status = cluster.cli(&leader, &["status"]);
    assert!(status.contains("the cluster has only 2 servers"), "{status}");

    // Without a majority, the remaining server names the missing one.
    cluster.kill(&others[1]);
    assert!(members(&cluster).lines().any(|line| line.starts_with(&others[1]) && line.contains("failed")), "{}", members(&cluster));
    let refused = cluster.cli_refused(&leader, &["node", "status"]);
    assert!(refused.contains(&format!("1 of 2 servers do not answer ({}.global", others[1])), "{refused}");
    let status = cluster.agent(&leader).within(pannier_kit::program()).arg("status").output().expect("the CLI runs");
    assert!(!status.status.success() && String::from_utf8_lossy(&status.stdout).contains("two-are-left"), "{status:?}");
}

#[test]
fn a_saved_state_is_restored_into_a_fresh_cluster() {
    let kept = tempfile::tempdir().expect("a directory");
    let archive = kept.path().join("state.snap");
    let archive = archive.to_str().expect("UTF-8");
    let lost_node = {
        let Some(mut cluster) = Cluster::of_servers("save", &["s1", "s2", "s3", "c1"]) else { return };
        cluster.join_clients(&["c1"]);
        cluster.run_job("web", 2);
        cluster.wait("the job to run", |cluster| cluster.running("web").len() == 2);
        for number in 0..120 {
            assert_eq!(cluster.agent("s2").register(&format!("old-{number}"), 0).0, 200);
        }
        // A follower can save the state, too.
        let follower = cluster.other_servers(&cluster.leader())[0].clone();
        let said = cluster.cli(&follower, &["operator", "snapshot", "save", archive]);
        assert!(said.contains("verified"), "{said}");
        cluster.get("/v1/nodes")[0]["ID"].as_str().expect("the node").to_owned()
    };
    let mut cluster = Cluster::of_servers("restore", &["s1", "s2", "s3", "c1"]).expect("it was possible before");
    cluster.join_clients(&["c1"]);
    cluster.run_job("young", 1);
    cluster.wait("the job to run", |cluster| cluster.running("young").len() == 1);
    let inspected = cluster.cli("s1", &["operator", "snapshot", "inspect", archive]);
    assert!(inspected.lines().any(|line| line.split_whitespace().eq(["Jobs", "121"])), "{inspected}");

    let damaged = kept.path().join("damaged.snap");
    let mut bytes = fs::read(archive).expect("the archive");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    fs::write(&damaged, &bytes).expect("a copy");
    let damaged = damaged.to_str().expect("UTF-8");
    for verb in ["inspect", "restore"] {
        let refused = cluster.cli_refused("s1", &["operator", "snapshot", verb, damaged]);
        assert!(refused.contains("cannot be used"), "{refused}");
    }
    // The agent also verifies the archive itself.
    let body = format!("@{damaged}");
    let header = cluster.token_header();
    let response =
        cluster.curl("s2", &["-s", "-H", &header, "-X", "PUT", "--data-binary", &body, "http://127.0.0.1:4646/v1/operator/snapshot"]);
    assert!(response.contains("failed to restore the snapshot"), "{response}");
    assert_eq!(cluster.running("young").len(), 1, "a damaged archive changes nothing");

    let follower = cluster.other_servers(&cluster.leader())[0].clone();
    cluster.cli(&follower, &["operator", "snapshot", "restore", archive]);
    cluster.wait("the old jobs to be there", |cluster| {
        let jobs = cluster.get("/v1/jobs");
        let names: BTreeSet<&str> = jobs.as_array().into_iter().flatten().filter_map(|job| job["ID"].as_str()).collect();
        names.len() == 121 && names.contains("old-119") && !names.contains("young")
    });
    // The node stops allocations that the restored state does not contain. The node of the old cluster is lost: once the operator says so,
    // its allocations move to this node.
    cluster.cli("s1", &["node", "purge", &lost_node]);
    cluster.wait("the old job to run on the new node", |cluster| {
        cluster.running("web").len() == 2 && cluster.agent("c1").task_pids().len() == 2
    });
    assert_eq!(cluster.agent("s1").register("and-on", 0).0, 200);
    cluster.wait("all servers to have the same state", |cluster| cluster.servers_agree());
    // The restored state survives a restart of all servers.
    for server in ["s1", "s2", "s3"] {
        cluster.kill(server);
    }
    for server in ["s1", "s2", "s3"] {
        cluster.start(server);
    }
    cluster.verify(&["and-on".to_owned(), "old-0".to_owned()], &[("web", 2)]);
}

/// Follows the section "All servers are lost" in the manual's page on backups. The commands and their order are the same, with the paths,
/// addresses and tokens of this test.
#[test]
fn the_manual_recovers_a_cluster_that_lost_its_servers() {
    let Some(mut cluster) = Cluster::of_servers("lost", &["s1", "s2", "s3", "c1"]) else { return };
    cluster.join_clients(&["c1"]);
    cluster.add("s9");
    cluster.run_job("web", 2);
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 2);
    cluster.cli("s1", &["var", "put", "shop/db", "password=open"]);
    let tasks = cluster.agent("c1").task_pids();
    cluster.kill("s2");
    cluster.kill("s3");

    let page = include_str!("../../src/manual/backup.md");
    let section = page.split("## ").find(|section| section.starts_with("All servers are lost")).expect("the section");
    let kept = tempfile::tempdir().expect("a directory");
    let backup = kept.path().join("backup.snap").display().to_string();
    cluster.cli("s1", &["operator", "snapshot", "save", "-stale", &backup]);
    fs::copy(cluster.agent("s1").data_dir().join("server/tls/seal.key"), kept.path().join("seal.key")).expect("the key's copy");
    cluster.kill("s1");

    let data_dir = cluster.agent("s9").data_dir().display().to_string();
    let mut token = String::new();
    let blocks = section.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap_or_default());
    let lines = blocks.flat_map(str::lines).map(|line| line.split('#').next().unwrap_or_default().trim());
    for line in lines {
        let line = line.replace("seal.key", &format!("{}/seal.key -data-dir {data_dir}", kept.path().display()));
        let line = line.replace("backup.snap", &backup).replace("TOKEN", &token);
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            // This cluster has no bucket and no volumes. The tests of backups follow these steps.
            ["pannier", "operator", "recover", "-password-file", ..]
            | ["pannier", "volume", ..]
            | ["pannier", "node", "purge", "worker-1"] => {}
            ["pannier", "install", "-join", _, "-token", token, ..] => {
                let address = cluster.agent("s9").ip.clone();
                cluster.kill("c1");
                cluster.launch("c1", &["-join", &address, "-token", token]);
            }
            ["pannier", "install", arguments @ ..] => {
                cluster.launch("s9", arguments);
                cluster.wait("the new server to lead", |cluster| {
                    cluster.agent("s9").try_get("/v1/status/leader").is_some_and(|(status, _)| status == 200)
                });
            }
            ["pannier", "token", arguments @ ..] => {
                token = cluster.cli("s9", &[&["token"], arguments].concat()).trim().to_owned();
            }
            ["pannier", arguments @ ..] => drop(cluster.cli("s9", arguments)),
            other => assert!(other.is_empty(), "{line}"),
        }
    }
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 2);
    assert_eq!(cluster.agent("c1").task_pids(), tasks, "the tasks outlive it all");
    assert!(cluster.cli("s9", &["var", "get", "shop/db"]).contains("open"));
}

fn raft_ids(cluster: &Cluster) -> BTreeSet<String> {
    ids(&cluster.get("/v1/operator/raft/configuration"))
}

fn raft_ids_at(cluster: &Cluster, server: &str) -> BTreeSet<String> {
    ids(&cluster.agent(server).try_get("/v1/operator/raft/configuration").map(|(_, value)| value).unwrap_or_default())
}

fn raft_id(cluster: &Cluster, server: &str) -> String {
    let configuration = cluster.get("/v1/operator/raft/configuration");
    let address = format!("{}:4647", cluster.agent(server).ip);
    let servers = configuration["Servers"].as_array().expect("a list");
    let found = servers.iter().find(|row| row["Address"] == address.as_str()).expect("a member");
    found["ID"].as_str().expect("an id").to_owned()
}

fn ids(configuration: &Value) -> BTreeSet<String> {
    configuration["Servers"].as_array().into_iter().flatten().filter_map(|server| server["ID"].as_str().map(str::to_owned)).collect()
}
