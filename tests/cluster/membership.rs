//! Tests the main path of a cluster: joining, the rights of members, failover of the leader, and lost nodes.

use std::time::{Duration, Instant};

use pannier_kit::cluster::{Cluster, RESPONSE_LIMIT, can_filter};
use serde_json::json;

/// Longer than the time that a node has for its next heartbeat after `shorten_heartbeats`: a ttl of up to 4 s and 2 s of grace.
const HEARTBEAT_DEADLINE: Duration = Duration::from_secs(8);

/// A cluster is formed with join tokens and runs a job on both clients. Then its leader is killed under load. All acknowledged writes must
/// exist afterwards, and all jobs must run.
#[test]
fn a_cluster_survives_the_death_of_its_leader_under_load() {
    let Some(mut cluster) = three_servers_and_two_clients("death") else { return };

    // The job runs on both clients, one of which is behind NAT. Any server can return its logs.
    if can_filter() {
        cluster.only_dials_out("c1");
    }
    cluster.run_job("web", 4);
    cluster.wait("the job to run on both nodes", |cluster| {
        let running = cluster.running("web");
        running.len() == 4 && running.iter().map(|row| row["NodeID"].to_string()).collect::<std::collections::BTreeSet<_>>().len() == 2
    });
    for row in cluster.running("web") {
        let path = format!("/v1/client/fs/logs/{}?task=t&type=stdout&plain=true", row["ID"].as_str().expect("an id"));
        // Servers require a token when the request reaches them through a node. Requests about the node itself need none.
        let url = format!("http://127.0.0.1:4646{path}");
        let header = cluster.token_header();
        let files = format!("http://127.0.0.1:4646/v1/client/fs/ls/{}?path=/", row["ID"].as_str().expect("an id"));
        for agent in ["s1", "s2", "s3", "c1", "c2"] {
            cluster.wait(&format!("the log by way of {agent}"), |cluster| {
                cluster.curl(agent, &["-s", "-H", &header, &url]).contains("hello from web")
            });
            assert!(cluster.curl(agent, &["-s", "-H", &header, &files]).contains("\"alloc\""), "files by way of {agent}");
            // Followed logs arrive while they are being written.
            cluster.wait(&format!("a stream by way of {agent}"), |cluster| {
                let stream = cluster.curl(agent, &["-s", "-N", "-m", "2", "-H", &header, &format!("{url}&follow=true")]);
                stream.contains("hello from web")
            });
            let id = row["ID"].as_str().expect("an id");
            let token = header.split_once(": ").map_or("", |(_, token)| token);
            let said = cluster.cli(agent, &["alloc", "exec", "-token", token, id, "sh", "-c", "echo in $NOMAD_TASK_NAME"]);
            assert_eq!(said.trim(), "in t", "a command by way of {agent}");
        }
    }

    // Writes to a follower while the leader is killed. Every acknowledged write must exist afterwards.
    let leader = cluster.leader();
    let asked = cluster.other_servers(&leader)[0].clone();
    let mut acknowledged = Vec::new();
    for number in 0..40 {
        if number == 10 {
            cluster.kill(&leader);
        }
        let name = format!("load-{number}");
        let (status, text) = cluster.agent(&asked).register(&name, 0);
        match status {
            200 => acknowledged.push(name),
            // There is no leader. The response comes within the promised time, and clients may retry.
            503 => assert!(text.contains("No cluster leader"), "{text}"),
            other => panic!("{name}: {other} {text}"),
        }
    }
    assert!(acknowledged.len() >= 30, "only {} of 40 writes went through", acknowledged.len());
    cluster.wait("every acknowledged write to be there", |cluster| {
        let jobs = cluster.get("/v1/jobs?prefix=load-");
        let there: Vec<&str> = jobs.as_array().into_iter().flatten().filter_map(|job| job["ID"].as_str()).collect();
        acknowledged.iter().all(|name| there.contains(&name.as_str()))
    });

    // The cluster still schedules jobs, and the killed server returns with its data.
    cluster.run_job("web", 6);
    cluster.wait("the job to grow", |cluster| cluster.running("web").len() == 6);
    cluster.start(&leader);
    cluster.wait("all servers to have the same state", |cluster| cluster.servers_agree());
    let indexes: std::collections::BTreeSet<String> = cluster.running("web").iter().map(|row| row["Name"].to_string()).collect();
    assert_eq!(indexes.len(), 6, "no index runs twice");

    // A disconnected node keeps its tasks, and can reconnect.
    let before = cluster.agent("c1").task_pids();
    assert!(!before.is_empty());
    let id = cluster.node_id("c1");
    let row = cluster.running("web").into_iter().find(|row| row["NodeID"] == id.as_str()).expect("one on c1");
    cluster.cut_off("c1");
    let url = format!("http://127.0.0.1:4646/v1/client/fs/logs/{}?task=t&type=stdout&plain=true", row["ID"].as_str().expect("an id"));
    assert!(cluster.curl("c1", &["-s", &url]).contains("hello from web"), "a node answers for itself");
    cluster.wait("the silence to be noticed", |cluster| cluster.node_status("c1") != "ready");
    assert_eq!(cluster.agent("c1").task_pids(), before, "a node cut off keeps its tasks");
    cluster.heal("c1");
    cluster.wait("the node to be back", |cluster| cluster.node_status("c1") == "ready");
    cluster.wait("six to run again, each once", |cluster| {
        let running = cluster.running("web");
        let names: std::collections::BTreeSet<String> = running.iter().map(|row| row["Name"].to_string()).collect();
        running.len() == 6 && names.len() == 6
    });
}

/// An allocation's data moves with it to another node.
#[test]
fn data_goes_along_to_another_node() {
    let Some(mut cluster) = Cluster::new("data", &["s1", "c1", "c2"]) else { return };
    cluster.bootstrap("s1");
    cluster.configure("client { enforce_ephemeral_disk = true }");
    cluster.join_clients(&["c1", "c2"]);
    let path = cluster.agent("s1").data_dir().with_file_name("keeper.nomad.hcl");
    let jobspec = r#"
job "keeper" {
  group "g" {
    ephemeral_disk {
      sticky  = true
      migrate = true
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $NOMAD_ALLOC_ID | tee -a ../alloc/data/ids local/ids; umask 077; echo x > local/own; exec sleep 100000"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;
    std::fs::write(&path, jobspec).expect("the jobspec is written");
    cluster.cli("s1", &["job", "run", "-detach", path.to_str().expect("UTF-8")]);
    cluster.wait("the job to run", |cluster| cluster.running("keeper").len() == 1);
    let before = cluster.running("keeper")[0].clone();
    let files = |cluster: &Cluster, alloc: &str| {
        let file = |path: &str| cluster.curl("s1", &["-s", &format!("http://127.0.0.1:4646/v1/client/fs/cat/{alloc}?path={path}")]);
        (file("alloc/data/ids"), file("t/local/ids"))
    };
    let old = before["ID"].as_str().expect("an id").to_owned();
    cluster.wait("its first line", |cluster| files(cluster, &old).1.contains(&old));
    cluster.cli("s1", &["node", "drain", "-enable", "-detach", before["NodeName"].as_str().expect("a name")]);
    cluster.wait("another node to take over", |cluster| cluster.running("keeper").iter().any(|row| row["NodeID"] != before["NodeID"]));
    let after = cluster.running("keeper").into_iter().find(|row| row["NodeID"] != before["NodeID"]).expect("the successor");
    let new = after["ID"].as_str().expect("an id").to_owned();
    let both = format!("{old}\n{new}\n");
    cluster.wait("the data of both", |cluster| files(cluster, &new) == (both.clone(), both.clone()));
}

/// Tests which tokens and certificates give access, and to what.
#[test]
fn only_members_get_in_and_each_gets_only_its_own() {
    let Some(mut cluster) = Cluster::new("doors", &["s1", "c1"]) else { return };
    cluster.bootstrap("s1");
    let expired = cluster.join_token("client", &["-ttl", "1s"]);
    let token = cluster.join_token("client", &[]);
    cluster.join("c1", &token);
    cluster.wait("the node to be ready", |cluster| cluster.node_status("c1") == "ready");

    // Used-up, expired, revoked and invalid tokens are rejected.
    let refused = |cluster: &mut Cluster, token: &str| cluster.refused_join("c2", token);
    assert!(refused(&mut cluster, &token).contains("used up"));
    let expiry: i64 = expired.split('.').nth(2).and_then(|text| text.parse().ok()).expect("an expiry");
    cluster.wait("the token to expire", |_| pannier::util::clock::Timestamp::now().seconds() > expiry);
    assert!(refused(&mut cluster, &expired).contains("expired"));
    let revoked = cluster.join_token("client", &[]);
    let id = revoked.split('.').nth(3).expect("an id").to_owned();
    cluster.cli("s1", &["token", "join", "revoke", &id]);
    assert!(refused(&mut cluster, &revoked).contains("not known"));
    assert!(refused(&mut cluster, "pannier-join.client.1.2.3.4").contains("not a join token"));
    let server_token = cluster.join_token("server", &[]);
    // The token names another certificate authority. The TLS connection fails, so the agent retries until the operator stops it.
    let (rest, fingerprint) = server_token.rsplit_once('.').expect("a fingerprint");
    let flipped: String = fingerprint.chars().map(|digit| if digit == '0' { '1' } else { '0' }).collect();
    assert!(cluster.unjoined("c2", &format!("{rest}.{flipped}")).contains("cannot join yet"));

    // Beyond loopback, the API requires HTTPS and a token.
    let plain = cluster.curl("c1", &["-s", &format!("http://{}:4646/v1/jobs", cluster.agent("s1").ip)]);
    assert!(plain.contains("HTTPS"), "{plain}");
    let jobs = format!("https://{}:4646/v1/jobs", cluster.agent("s1").ip);
    let authority = cluster.agent("s1").data_dir().join("server/tls/ca.pem");
    let authority = authority.to_str().expect("UTF-8");
    assert!(cluster.curl("c1", &["-s", "--cacert", authority, &jobs]).contains("Permission denied"));
    let header = cluster.token_header();
    assert_eq!(cluster.curl("c1", &["-s", "--cacert", authority, "-H", &header, &jobs]).trim(), "[]");

    // A node's certificate is only valid for the node's own requests, not for consensus or other nodes' allocations.
    let tls = cluster.agent("c1").data_dir().join("client/tls");
    let path = |name: &str| tls.join(name).to_str().expect("UTF-8").to_owned();
    let message = cluster.agent("c1").data_dir().join("message");
    let rpc_with = |cluster: &Cluster, target: &str, protocol: &str, body: Option<&[u8]>| {
        let resolve = format!("server.pannier.internal:4647:{}", cluster.agent("s1").ip);
        let url = format!("https://server.pannier.internal:4647{target}");
        let protocol = format!("{}: {protocol}", pannier::rpc::PROTOCOL_HEADER);
        std::fs::write(&message, body.unwrap_or_default()).expect("written");
        let data = format!("@{}", message.display());
        let (authority, certificate, key) = (path("ca.pem"), path("node.pem"), path("node.key"));
        let mut arguments = vec![
            "-s",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code}",
            "--http2-prior-knowledge",
            "--resolve",
            &resolve,
            "--cacert",
            &authority,
            "--cert",
            &certificate,
            "--key",
            &key,
            "-H",
            &protocol,
            "-X",
            "POST",
            &url,
        ];
        // Only sends a body if there is one: when a server rejects a request before it reads the body, curl may report a connection error.
        if body.is_some() {
            arguments.extend(["--data-binary", &data]);
        }
        cluster.curl("c1", &arguments)
    };
    let rpc = |cluster: &Cluster, target: &str| rpc_with(cluster, target, pannier::rpc::PROTOCOL, None);
    assert_eq!(rpc(&cluster, "/v1/raft/vote"), "403");
    assert_eq!(rpc(&cluster, "/v1/cluster/announce"), "403");
    assert_eq!(rpc(&cluster, "/http/v1/jobs"), "403", "a node's users need the token too");
    assert_eq!(rpc(&cluster, "/v1/node/heartbeat"), "400", "this is its own, but no heartbeat");

    assert_eq!(rpc_with(&cluster, "/v1/cluster/servers", "0", None), "400", "another version of the protocol");

    // Where a task runs, its actions need no token, like the other commands for what runs there.
    let action = json!({"Name": "greet", "Command": "/bin/echo", "Args": ["hello"]});
    let task = json!({"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["1000"]}, "Actions": [action]});
    let job = json!({"Job": {"ID": "polite", "TaskGroups": [{"Name": "g", "Tasks": [task]}]}});
    assert_eq!(cluster.agent("s1").request("PUT", "/v1/jobs", Some(&job)).0, 200);
    cluster.wait("the task to run", |cluster| cluster.running("polite").len() == 1);
    assert_eq!(cluster.cli("c1", &["job", "action", "-job", "polite", "greet"]).trim(), "hello");
    assert!(cluster.cli("c1", &["server", "members"]).contains("s1.global"));

    // curl names no format level, so it counts as an outdated node, which gets assignments only while it has an allocation.
    let own = cluster.node_id("c1").parse().expect("an id");
    for (node, expected) in [(pannier::model::NodeId(7), "403"), (own, "200")] {
        let asked = pannier::codec::encode(&pannier::rpc::Message((node, 0u64))).expect("encoded");
        let response = rpc_with(&cluster, "/v1/node/assignments", pannier::rpc::PROTOCOL, Some(&asked));
        assert_eq!(response, expected, "a node reads what concerns it, and nothing else");
    }

    // Removes the node permanently.
    let node = cluster.node_id("c1");
    cluster.cli("s1", &["server", "force-leave", &node]);
    cluster.wait("the node to be given up", |cluster| cluster.node_status("c1") != "ready");
    assert_eq!(rpc(&cluster, "/v1/node/heartbeat"), "403");
}

/// A leader without followers rejects writes, a suspended leader loses nothing, and even the death of all three servers loses nothing.
#[test]
fn what_the_network_and_the_machines_do_costs_nothing_that_was_acknowledged() {
    let Some(mut cluster) = Cluster::of_servers("cut", &["s1", "s2", "s3"]) else { return };
    let leader = cluster.leader();
    cluster.cut_off(&leader);
    // The old leader may still believe that it leads, but must not acknowledge any write.
    let asked_at = Instant::now();
    let (status, text) = cluster.agent(&leader).register("by-nobody", 0);
    assert_eq!(status, 503, "{text}");
    assert!(asked_at.elapsed() < RESPONSE_LIMIT, "{:?}", asked_at.elapsed());
    let others = cluster.other_servers(&leader);
    cluster.wait("the others to go on", |cluster| cluster.agent(&others[0]).register("by-the-others", 0).0 == 200);
    cluster.heal(&leader);
    cluster.wait("all servers to have the same state", |cluster| cluster.servers_agree());

    let held_up = cluster.leader();
    let others = cluster.other_servers(&held_up);
    cluster.signal(&held_up, "STOP");
    let asked_at = Instant::now();
    let (status, _) = cluster.agent(&others[0]).register("while-held-up", 0);
    assert!(status == 200 || status == 503, "{status}");
    assert!(asked_at.elapsed() < RESPONSE_LIMIT, "{:?}", asked_at.elapsed());
    cluster.wait("the others to go on", |cluster| cluster.agent(&others[0]).register("while-held-up", 0).0 == 200);
    cluster.signal(&held_up, "CONT");
    cluster.wait("all servers to have the same state", |cluster| cluster.servers_agree());

    for server in ["s1", "s2", "s3"] {
        cluster.kill(server);
    }
    for server in ["s1", "s2", "s3"] {
        cluster.start(server);
    }
    cluster.wait("all servers to have the same state", |cluster| cluster.servers_agree());
    let jobs = cluster.get("/v1/jobs").to_string();
    assert!(jobs.contains("by-the-others") && jobs.contains("while-held-up"), "{jobs}");
}

/// Without a majority, the servers refuse heartbeats. No node is down because of that.
#[test]
fn nodes_are_not_down_because_most_servers_were() {
    let Some(mut cluster) = Cluster::new("most", &["s1", "s2", "s3", "c1"]) else { return };
    cluster.shorten_heartbeats();
    cluster.form();
    cluster.join_clients(&["c1"]);
    let leader = cluster.leader();
    let others = cluster.other_servers(&leader);
    others.iter().for_each(|name| cluster.kill(name));
    let lost_at = Instant::now();
    cluster.wait("the time for the next heartbeat to be over", |_| lost_at.elapsed() > HEARTBEAT_DEADLINE);
    others.iter().for_each(|name| cluster.start(name));
    cluster.wait("the node to get more time", |cluster| {
        cluster.agent(&leader).log().contains("nodes get more time to report") || cluster.leader() != leader
    });
    let node = cluster.get(&format!("/v1/node/{}", cluster.node_id("c1")));
    assert!(node["Status"] == "ready" && !node["Events"].to_string().contains("heartbeat missed"), "{node:#}");
}

fn three_servers_and_two_clients(name: &str) -> Option<Cluster> {
    let mut cluster = Cluster::of_servers(name, &["s1", "s2", "s3", "c1", "c2"])?;
    cluster.join_clients(&["c1", "c2"]);
    Some(cluster)
}

#[test]
fn a_name_means_its_node_although_another_id_begins_with_it() {
    let Some(mut cluster) = Cluster::new("hex", &["s1", "first"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["first"]);
    let id = cluster.node_id("first");
    let name = &id[..2];
    cluster.add(name);
    cluster.join_clients(&[name]);
    for (argument, expected) in [(name, cluster.node_id(name)), (&id[..7], id.clone())] {
        let status = cluster.cli("s1", &["node", "status", "-json", argument]);
        assert!(status.contains(&expected), "{argument}: {status}");
    }
}
