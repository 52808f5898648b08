//! Servers and data disks are lost.

use std::fs;

use pannier_kit::cluster::Cluster;

use crate::network;

fn recover<'a>(data_dir: &'a std::path::Path, more: &[&'a str]) -> Vec<&'a str> {
    [&["operator", "recover", "-data-dir", data_dir.to_str().expect("UTF-8")], more].concat()
}

#[test]
fn a_surviving_server_goes_on_although_the_node_has_seen_a_newer_state() {
    let Some(mut cluster) = Cluster::of_servers("survivor", &["s1", "s2", "s3", "c1"]) else { return };
    cluster.join_clients(&["c1"]);
    cluster.run_job("web", 2);
    cluster.cli("s1", &["var", "put", "shop/db", "password=open"]);
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 2 && cluster.servers_agree());
    let (tasks, data_dir) = (cluster.agent("c1").task_pids(), cluster.agent("s3").data_dir());
    assert!(cluster.cli_refused("s3", &recover(&data_dir, &[])).contains("has a leader"));
    cluster.kill("s3");
    assert!(cluster.cli_refused("s3", &recover(&data_dir, &[])).contains("has a majority"));
    (0..30).for_each(|number| cluster.run_job(&format!("lost-{number}"), 0));
    cluster.run_job("lost", 1);
    cluster.wait("the later job to run", |cluster| cluster.running("lost").len() == 1);
    cluster.kill("s1");
    cluster.kill("s2");

    assert!(cluster.cli("s3", &recover(&data_dir, &[])).contains("The server s2 was removed"));
    cluster.start("s3");
    cluster.wait("the node to follow", |cluster| cluster.agent("c1").task_pids() == tasks);
    assert!(cluster.cli("s3", &["var", "get", "shop/db"]).contains("open"));
    let removed = cluster.agent("s2").data_dir();
    assert!(cluster.cli_refused("s2", &recover(&removed, &[])).contains("goes on at s3"));
    fs::rename(removed.join("server"), removed.join("old")).unwrap();
    cluster.rejoin_at("s3", "s2", &cluster.join_token("server", &[]));
    cluster.wait_voters(2);
    cluster.run_job("next", 1);
    cluster.wait("a new job to run", |cluster| cluster.running("next").len() == 1);
}

#[test]
fn a_surviving_server_makes_no_volume_while_a_node_is_absent() {
    let Some(mut cluster) = Cluster::new("absent", &["s1", "c1", "c2"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    cluster.kill("s1");
    cluster.kill("c2");
    let data_dir = cluster.agent("s1").data_dir();
    cluster.cli("s1", &recover(&data_dir, &[]));
    cluster.start("s1");
    cluster.wait_voters(1);
    cluster.kill("s1");
    cluster.start("s1");
    let (file, on_c1) = (data_dir.join("job.hcl"), "constraint {\n attribute = \"${node.unique.name}\"\n value = \"c1\"\n}\ngroup");
    fs::write(&file, pannier_kit::ledger::STORE.replace("group", on_c1)).unwrap();
    cluster.wait_voters(1);
    cluster.cli("s1", &["job", "run", "-detach", file.to_str().unwrap()]);
    let volumes = |cluster: &Cluster| cluster.agent("s1").try_get("/v1/volumes").unwrap_or_default().1;
    cluster.wait("the reason", |cluster| volumes(cluster).to_string().contains("c2 may have its data"));
    cluster.start("c2");
    cluster.wait("the volume", |cluster| volumes(cluster)[0]["State"] == "ready");
}

#[test]
fn instances_reach_each_other_at_each_step_of_a_recovery_from_a_backup() {
    let Some(mut cluster) = network::is_possible().then(|| Cluster::new("recover", &["s1", "s2", "c1", "c2"])).flatten() else { return };
    cluster.bootstrap("s1");
    cluster.configure("ingress {\n enabled = true\n}");
    cluster.join_clients(&["c1"]);
    network::enable(&mut cluster);
    cluster.join_clients(&["c2"]);
    network::run(&mut cluster, "site", "c2", &network::service("site", 8080, network::ROUTED), network::SITE);
    cluster.cli("s1", &["var", "put", "shop/db", "password=open"]);
    network::wait_for_site(&mut cluster);
    let blocks = |cluster: &Cluster| ["c1", "c2"].map(|node| network::status_of(cluster, node)["Blocks"][0].as_str().unwrap().to_owned());
    let before = (blocks(&cluster), cluster.agent("c2").task_pids());
    let kept = tempfile::tempdir().unwrap();
    let (target, password) = (kept.path().to_str().unwrap(), kept.path().join("password"));
    // PowerShell writes UTF-16.
    fs::write(&password, b"\xff\xfep\0w\0\r\0\n\0").unwrap();
    let source = ["-password-file", password.to_str().unwrap(), target];
    cluster.cli("s1", &[&["operator", "backup", "enable"], &source[..]].concat());
    cluster.cli("s1", &["operator", "backup", "run"]);
    fs::write(&password, "pw").unwrap();
    cluster.kill("s1");

    // The new server also runs a node, which asks for a block before the others return.
    cluster.cli("s2", &recover(&cluster.agent("s2").data_dir(), &source));
    cluster.launch("s2", &["-client"]);
    cluster.wait("the new node", |cluster| cluster.node_status("s2") == "ready");
    let awaited = |cluster: &Cluster| cluster.cli("s2", &["status"]).matches("suspect: it has not joined since the recovery").count();
    assert_eq!(awaited(&cluster), 2);
    let early = kept.path().join("early.snap");
    cluster.cli("s2", &["operator", "snapshot", "save", early.to_str().unwrap()]);
    for node in ["c2", "c1"] {
        cluster.kill(node);
        cluster.rejoin_at("s2", node, &cluster.join_token("client", &[]));
        cluster
            .wait("the new table", |cluster| network::status_of(cluster, node)["Peers"].as_array().is_some_and(|peers| peers.len() == 2));
        network::wait_for_site(&mut cluster);
    }
    assert_eq!((blocks(&cluster), cluster.agent("c2").task_pids()), before);
    let have_joined = |cluster: &Cluster| !cluster.cli("s2", &["status"]).contains("since the recovery");
    cluster.wait("the nodes to register", |cluster| have_joined(cluster));
    cluster.cli("s2", &["operator", "snapshot", "restore", "-yes", early.to_str().unwrap()]);
    cluster.wait("the nodes to register again", |cluster| have_joined(cluster));
    // The check applies commands to a copy of the state, whose indexes are now ahead of the log.
    let (status, check) = cluster.agent("s2").try_get(&format!("/v1/node/{}/maintenance", cluster.node_id("c2"))).unwrap();
    assert_eq!(status, 200, "{check}");
    cluster.run_job("later", 0);
    cluster.kill("s2");
    assert!(cluster.cli_refused("s2", &recover(&cluster.agent("s2").data_dir(), &source)).contains("add -yes"));
    cluster.launch("s2", &[]);
    cluster.get("/v1/job/later");
    assert!(cluster.cli("s2", &["var", "get", "shop/db"]).contains("open"));
}

#[test]
fn a_node_becomes_the_server_only_when_its_own_is_gone_and_stays_one_with_its_old_flags() {
    let Some(mut cluster) = Cluster::new("promoted", &["s1", "c1"]) else { return };
    cluster.bootstrap("s1");
    cluster.rejoin_at("s1", "c1", &cluster.join_token("client", &[]));
    cluster.run_job("web", 1);
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 1);
    let (kept, tasks) = (tempfile::tempdir().unwrap(), cluster.agent("c1").task_pids());
    let [state, key] = ["state", "key"].map(|name| kept.path().join(name).to_str().unwrap().to_owned());
    cluster.cli("s1", &["operator", "snapshot", "save", &state]);
    fs::copy(cluster.agent("s1").data_dir().join("server/tls/seal.key"), &key).unwrap();
    let (data_dir, token) = (cluster.agent("c1").data_dir(), cluster.join_token("client", &[]));
    let command = recover(&data_dir, &["-seal-key", &key, &state]);
    cluster.kill("c1");
    assert!(cluster.cli_refused("c1", &command).contains("still runs"));
    cluster.kill("s1");
    cluster.cli("c1", &command);
    for _ in ["the first start", "a restart"] {
        cluster.launch("c1", &["-join", "127.0.0.1:1", "-token", &token]);
        cluster.wait("the job", |cluster| cluster.agent("c1").try_get("/v1/job/web").is_some_and(|(status, _)| status == 200));
        assert_eq!(cluster.agent("c1").task_pids(), tasks);
        cluster.kill("c1");
    }
}

#[test]
fn an_installed_agent_does_not_start_without_its_data_disk() {
    let Some(mut cluster) = Cluster::new("data-disk", &["s1"]) else { return };
    let (data_dir, [config, disk]) = (cluster.agent("s1").data_dir(), ["etc", "disk"].map(|name| cluster.agent("s1").dir().join(name)));
    fs::create_dir(&config).unwrap();
    fs::write(config.join("install.json"), r#"{"server": {"enabled": true}}"#).unwrap();
    let (arguments, record) = (["-config", config.to_str().unwrap()], config.join("data-dir-id"));
    for _ in ["the first start", "a restart"] {
        cluster.launch("s1", &arguments);
        cluster.wait("the agent", |cluster| cluster.get("/v1/jobs").is_array() && record.exists());
        cluster.kill("s1");
    }
    fs::rename(&data_dir, disk).unwrap();
    let log = cluster.refused_with("s1", &arguments);
    assert!(log.contains("mount its disk") && log.contains(record.to_str().unwrap()) && !data_dir.exists(), "{log}");
    fs::remove_file(&record).unwrap();
    cluster.launch("s1", &arguments);
    cluster.wait("a new cluster", |_| record.exists());
}

#[test]
fn a_node_keeps_its_site_through_a_recovery_and_a_restore() {
    let Some(mut cluster) = Cluster::new("site-back", &["s1", "s2", "c1"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let node = cluster.node_id("c1");
    cluster.cli("s1", &["node", "site", "-set", "north", &node]);
    let kept = tempfile::tempdir().unwrap();
    let [state, key] = ["state", "key"].map(|name| kept.path().join(name).to_str().unwrap().to_owned());
    cluster.cli("s1", &["operator", "snapshot", "save", &state]);
    fs::copy(cluster.agent("s1").data_dir().join("server/tls/seal.key"), &key).unwrap();
    cluster.kill("s1");
    cluster.kill("c1");

    cluster.cli("s2", &recover(&cluster.agent("s2").data_dir(), &["-seal-key", &key, &state]));
    cluster.launch("s2", &["-client"]);
    cluster.wait("the new node", |cluster| cluster.node_status("s2") == "ready");
    cluster.rejoin_at("s2", "c1", &cluster.join_token("client", &[]));
    cluster.wait("the node to register", |cluster| !cluster.cli("s2", &["status"]).contains("since the recovery"));
    assert_eq!(cluster.get(&format!("/v1/node/{node}/site"))["Site"], "north");

    cluster.cli("s2", &["node", "site", "-set", "south", &node]);
    cluster.cli("s2", &["operator", "snapshot", "restore", "-yes", &state]);
    assert_eq!(cluster.get(&format!("/v1/node/{node}/site"))["Site"], "south");
    assert_eq!(cluster.get(&format!("/v1/node/{node}"))["Meta"]["site"], "south");
}

#[test]
fn nodes_return_to_a_recovered_server_as_the_backup_knows_them() {
    let Some(mut cluster) = Cluster::new("returning", &["s1", "c1", "c2", "c3"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    let [expired, revoked] = ["c1", "c2"].map(|name| cluster.node_id(name));
    cluster.kill("c2");
    cluster.cli("s1", &["server", "force-leave", &revoked]);
    let kept = tempfile::tempdir().unwrap();
    let password = kept.path().join("password");
    fs::write(&password, "battery-staple").unwrap();
    let source = ["-password-file", password.to_str().unwrap(), kept.path().to_str().unwrap()];
    cluster.cli("s1", &[&["operator", "backup", "enable"], &source[..]].concat());
    cluster.cli("s1", &["operator", "backup", "run"]);
    cluster.join_clients(&["c3"]);
    let late = cluster.node_id("c3");
    let data_dir = cluster.agent("s1").data_dir();
    let lose_server = |cluster: &mut Cluster, flags: &[&str]| {
        cluster.kill("s1");
        pannier_files::removal::remove_tree(&data_dir).unwrap();
        let said = cluster.cli("s1", &recover(&data_dir, &[flags, &source[..]].concat()));
        cluster.start("s1");
        said
    };
    let expire = |cluster: &mut Cluster, name: &str, node: &str| {
        cluster.kill(name);
        crate::trust::expire(&cluster.agent(name).data_dir().join("client/tls"), node.parse().unwrap());
    };
    let has_returned = |cluster: &Cluster, node: &str| {
        let nodes = cluster.get("/v1/nodes");
        nodes.as_array().unwrap().iter().any(|row| row["ID"] == node && row["Status"] == "ready" && row["Awaited"] != true)
    };

    expire(&mut cluster, "c1", &expired);
    assert!(lose_server(&mut cluster, &[]).contains("return by themselves"));
    cluster.start("c1");
    cluster.wait("both nodes", |cluster| has_returned(cluster, &expired) && has_returned(cluster, &late));
    assert!(cluster.refused_with("c2", &["-client"]).contains("revoked"));
    cluster.cli("s1", &["node", "purge", &revoked]);

    // The nodes have seen the indexes of the first recovery.
    (0..20).for_each(|number| cluster.run_job(&format!("lost-{number}"), 0));
    cluster.run_job("lost", 1);
    cluster.wait("a job of the first recovery", |cluster| cluster.running("lost").len() == 1);
    lose_server(&mut cluster, &[]);
    cluster.wait("both nodes again", |cluster| has_returned(cluster, &expired) && has_returned(cluster, &late));
    cluster.cli("s1", &["node", "purge", &revoked]);
    cluster.run_job("web", 2);
    cluster.wait("a job of the second recovery", |cluster| cluster.running("web").len() == 2);

    let authority = || fs::read(data_dir.join("server/tls/ca.pem")).unwrap();
    let kept_authority = authority();
    assert!(lose_server(&mut cluster, &["-new-authority"]).contains("token join create"));
    cluster.wait("the advice", |cluster| cluster.get("/v1/alerts").to_string().contains("Join it with a new token"));
    assert_ne!(authority(), kept_authority);
    cluster.cli("s1", &["operator", "resume"]);
    cluster.cli_refused("s1", &["operator", "backup", "run"]);
}

#[test]
fn a_recovery_after_a_theft_does_not_derive_its_authority_from_the_old_secret() {
    let Some(mut cluster) = Cluster::new("theft", &["s1"]) else { return };
    cluster.configure("server { encrypt = \"AAAAAAAAAAAAAAAAAAAAAA==\" }\n");
    cluster.bootstrap("s1");
    let kept = tempfile::tempdir().unwrap();
    let [state, key] = ["state", "key"].map(|name| kept.path().join(name).to_str().unwrap().to_owned());
    let data_dir = cluster.agent("s1").data_dir();
    cluster.cli("s1", &["operator", "snapshot", "save", &state]);
    fs::copy(data_dir.join("server/tls/seal.key"), &key).unwrap();
    let stolen = fs::read(data_dir.join("server/tls/ca.pem")).unwrap();
    cluster.kill("s1");
    cluster.cli("s1", &recover(&data_dir, &["-yes", "-new-authority", "-seal-key", &key, &state]));
    cluster.start("s1");
    cluster.get("/v1/status/leader");
    assert_ne!(fs::read(data_dir.join("server/tls/ca.pem")).unwrap(), stolen);
}

#[test]
fn a_node_remembers_the_address_at_which_it_has_reached_its_server() {
    let Some(mut cluster) = Cluster::new("reached", &["s1", "c1"]) else { return };
    cluster.launch("s1", &["-server", "-bootstrap", "-advertise", "10.77.0.250"]);
    cluster.get("/v1/status/leader");
    cluster.join_clients(&["c1"]);
    let file = cluster.agent("c1").data_dir().join("client/servers");
    cluster.wait("the list of servers", |_| fs::read_to_string(&file).is_ok_and(|servers| servers.starts_with("10.77.0.250")));
    assert!(fs::read_to_string(&file).unwrap().contains(&format!("{}:4647", cluster.agent("s1").ip)));
}

#[test]
fn a_volume_of_a_node_that_a_recovery_awaits_can_be_given_up() {
    let Some(mut cluster) = Cluster::new("given-up", &["s1", "c1"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let kept = tempfile::tempdir().unwrap();
    let [job, state, key] = ["job.hcl", "state", "key"].map(|name| kept.path().join(name).to_str().unwrap().to_owned());
    fs::write(&job, pannier_kit::ledger::STORE).unwrap();
    cluster.cli("s1", &["job", "run", "-detach", &job]);
    let runs = |cluster: &Cluster| cluster.get("/v1/allocations")[0]["ClientStatus"] == "running";
    cluster.wait("the job", |cluster| runs(cluster));
    let node = cluster.node_id("c1");
    let data_dir = cluster.agent("s1").data_dir();
    cluster.cli("s1", &["operator", "snapshot", "save", &state]);
    fs::copy(data_dir.join("server/tls/seal.key"), &key).unwrap();
    cluster.kill("s1");
    cluster.cut_power("c1");
    cluster.cli("s1", &recover(&data_dir, &["-yes", "-seal-key", &key, &state]));
    cluster.start("s1");

    let volume = cluster.get("/v1/volumes")[0]["ID"].as_str().unwrap().to_owned();
    assert!(cluster.cli_refused("s1", &["volume", "delete", "-yes", &volume]).contains("use -force"));
    assert!(cluster.cli_refused("s1", &["node", "purge", &node]).contains("delete them first"));
    cluster.cli("s1", &["volume", "status", "-node", &node[..8]]);
    cluster.cli("s1", &["volume", "delete", "-yes", "-force", "-purge", &volume]);
    cluster.cli("s1", &["node", "purge", &node]);
}
