//! A copy of a member's disk boots on another machine.

use std::fs;

use pannier_kit::cluster::Cluster;

const REFUSAL: &str = "this machine is a clone";

const JOB: &str = r#"
job "each" {
  type = "system"
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "uname -n >>STARTS; exec sleep 600"]
      }
    }
  }
}
"#;

/// Runs a job that starts without the servers. Each start adds a line to the returned file, which all machines share.
fn run_system_job(cluster: &mut Cluster, nodes: usize) -> tempfile::NamedTempFile {
    let starts = tempfile::NamedTempFile::new().expect("a file");
    let file = cluster.agent("s1").dir().join("job.hcl");
    fs::write(&file, JOB.replace("STARTS", starts.path().to_str().expect("UTF-8"))).expect("a file");
    cluster.cli("s1", &["job", "run", "-detach", file.to_str().expect("UTF-8")]);
    cluster.wait("the job", |cluster| {
        cluster.running("each").len() == nodes && fs::read_to_string(&starts).expect("a file").lines().count() == nodes
    });
    starts
}

/// Adds the machine `copy`, which sees its data at the original's path. Returns that path.
fn copy_disk(cluster: &mut Cluster, original: &str) -> String {
    cluster.add("copy");
    let [from, to] = [original, "copy"].map(|name| cluster.agent(name).data_dir().display().to_string());
    cluster.signal(original, "STOP");
    cluster
        .agent("copy")
        .shell(&format!("mkdir {to} && tar -C {from} --exclude ./reserve -c . | tar -C {to} -x && mount --bind {to} {from}"));
    cluster.signal(original, "CONT");
    // The machines of a lab share one tree of cgroups. The copy would remove those of the original as leftovers of an earlier boot.
    let [old, new] = [original, "copy"].map(|name| &cluster.agent(name).cgroup);
    cluster.agent("copy").shell(&format!("find {to} -name plan.json -exec sed -i s/{old}/{new}/g {{}} +"));
    from
}

fn reset_identity(cluster: &Cluster, arguments: &[&str]) {
    cluster.cli(
        "copy",
        &[&["node", "reset-identity", "-data-dir", cluster.agent("copy").data_dir().to_str().expect("UTF-8")], arguments].concat(),
    );
}

fn has_alert(cluster: &Cluster) -> bool {
    cluster.cli("s1", &["alert", "list"]).contains("exists twice")
}

#[test]
fn the_clone_of_a_node_starts_nothing_until_it_has_a_new_identity() {
    let Some(mut cluster) = Cluster::new("clone-node", &["s1", "c1"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let specification = cluster.agent("s1").dir().join("volume.hcl");
    fs::write(&specification, "type = \"host\"\nname = \"db\"\nplugin_id = \"mkdir\"\n").unwrap();
    cluster.cli("s1", &["volume", "create", specification.to_str().unwrap()]);
    let volume = format!("/v1/volume/host/{}", cluster.get("/v1/volumes?type=host")[0]["ID"].as_str().unwrap());
    let row = format!("{}/row", cluster.get(&volume)["HostPath"].as_str().unwrap());
    fs::write(&row, "kept").unwrap();
    let starts = run_system_job(&mut cluster, 1);
    let tasks = cluster.agent("c1").task_pids();

    let path = copy_disk(&mut cluster, "c1");
    assert!(cluster.refused_with("copy", &["-data-dir", &path]).contains(REFUSAL));
    assert!(has_alert(&cluster));
    cluster.cut_off("copy");
    cluster.refused_with("copy", &["-data-dir", &path]);
    cluster.heal("copy");
    assert_eq!(fs::read_to_string(&starts).unwrap(), "c1\n");

    let token = cluster.join_token("client", &[]);
    assert!(cluster.cli_refused("c1", &["node", "reset-identity", "-data-dir", &path, "-token", &token]).contains("an agent runs"));
    reset_identity(&cluster, &["-token", &token]);
    cluster.launch("copy", &["-data-dir", &path]);
    cluster.wait("the new node", |cluster| cluster.running("each").len() == 2 && !has_alert(cluster));
    cluster.wait("its copy to be listed", |cluster| cluster.cli("s1", &["volume", "status", "db"]).contains(&cluster.node_id("copy")[..8]));
    assert_eq!(cluster.agent("copy").shell(&format!("cat {row}")), "kept");
    assert_eq!(cluster.get(&volume)["NodeID"], cluster.node_id("c1"));
    assert_eq!(cluster.agent("c1").task_pids(), tasks);
}

#[test]
fn a_clone_that_reaches_the_servers_late_stops_and_can_replace_the_original() {
    let Some(mut cluster) = Cluster::new("clone-late", &["s1", "c1"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let _starts = run_system_job(&mut cluster, 1);
    let before = cluster.running("each")[0]["TaskStates"].clone();
    let path = copy_disk(&mut cluster, "c1");
    cluster.cut_off("copy");
    cluster.launch("copy", &["-data-dir", &path]);
    cluster.wait("the start without servers", |cluster| !cluster.agent("copy").task_pids().is_empty());
    cluster.heal("copy");
    assert!(cluster.ended("copy").contains(REFUSAL));
    assert!(cluster.agent("copy").task_pids().is_empty());
    assert_eq!(cluster.running("each")[0]["TaskStates"], before);

    // The original is only cut off. When it is back, it is the second one.
    cluster.cut_off("c1");
    reset_identity(&cluster, &["-keep"]);
    cluster.launch("copy", &["-data-dir", &path]);
    cluster.wait("the copy to be the node", |cluster| cluster.get("/v1/nodes")[0]["Name"] == "copy");
    cluster.heal("c1");
    assert!(cluster.ended("c1").contains(REFUSAL));
    assert!(cluster.agent("c1").task_pids().is_empty());
}

#[test]
fn a_clone_does_not_pass_for_a_reboot_because_its_original_has_stalled() {
    let Some(mut cluster) = Cluster::new("clone-stall", &["s1", "c1"]) else { return };
    // A suspect node has been silent for longer than this ttl, and is far from being down.
    cluster.configure("server {\n min_heartbeat_ttl = \"2s\"\n heartbeat_grace = \"5m\"\n}");
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let path = copy_disk(&mut cluster, "c1");
    let node = |cluster: &Cluster| cluster.get("/v1/nodes")[0].clone();

    cluster.signal("c1", "STOP");
    cluster.wait("the silence to be noticed", |cluster| node(cluster)["Suspect"] == true);
    cluster.launch("copy", &["-data-dir", &path]);
    cluster.wait("the claim of the copy", |cluster| {
        assert_eq!(node(cluster)["Name"], "c1");
        cluster.agent("s1").log().contains("another boot claims a node")
    });
    cluster.signal("c1", "CONT");
    assert!(cluster.ended("copy").contains(REFUSAL));
    assert_eq!(node(&cluster)["Name"], "c1");
}

#[test]
fn the_clone_of_a_server_leaves_the_group_alone_and_can_join_it() {
    let Some(mut cluster) = Cluster::new("clone-server", &["s1", "s2"]) else { return };
    cluster.configure("server {\n enabled = true\n}\nclient {\n enabled = true\n}");
    cluster.form();
    let starts = run_system_job(&mut cluster, 2);
    let path = copy_disk(&mut cluster, "s2");
    cluster.wait("a quorum again", |cluster| cluster.agent("s2").register("probe", 0).0 == 200);
    assert!(cluster.refused_with("copy", &["-data-dir", &path]).contains(REFUSAL));
    assert!(has_alert(&cluster));
    assert_eq!(fs::read_to_string(&starts).unwrap().lines().count(), 2);

    let data_dir = cluster.agent("copy").data_dir();
    assert!(
        cluster.cli_refused("copy", &["node", "reset-identity", "-keep", "-data-dir", data_dir.to_str().unwrap()]).contains("old copy")
    );

    // The same disk, as if its first boot had no network.
    fs::remove_file(data_dir.join("client/refused-clone")).unwrap();
    cluster.cut_off("copy");
    cluster.launch("copy", &["-data-dir", &path]);
    cluster.wait("the start without servers", |cluster| cluster.agent("copy").log().contains("listening for other agents"));
    cluster.heal("copy");
    cluster.ended("copy");
    assert!(!cluster.get("/v1/operator/raft/configuration").to_string().contains(&cluster.agent("copy").ip));

    reset_identity(&cluster, &["-token", &cluster.join_token("server", &[])]);
    cluster.launch("copy", &["-data-dir", &path]);
    cluster.wait_voters(3);
    cluster.wait("three nodes", |cluster| cluster.running("each").len() == 3);
}
