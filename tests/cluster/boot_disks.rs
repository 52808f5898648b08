//! A guest of one sector counts its starts on its boot disk.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use pannier_kit::cluster::Cluster;
use pannier_kit::containers::can_run;
use pannier_kit::wait::comes_true_within;
use pannier_kit::{program, sector_guest};
use serde_json::{Value, json};

const STANDBY_TIMEOUT: Duration = Duration::from_secs(180);

/// `block` names a block of the volume, which gets `settings`.
fn job(image: &Path, block: &str, settings: Value) -> Value {
    let config = json!({"image_path": image, "boot_disk": "/data/root.qcow2", "accelerator": "tcg", "graceful_shutdown": false});
    let task = json!({
        "Name": "t", "Driver": "qemu", "Config": config, "Resources": {"CPU": 100, "MemoryMB": 64},
        "VolumeMounts": [{"Volume": "v", "Destination": "/data"}],
    });
    let mut volume = json!({"Type": "host", "Source": "system", "Create": true});
    volume[block] = settings;
    let group = json!({"Name": "g", "Tasks": [task], "Volumes": {"v": volume}});
    json!({"Job": {"ID": "vm", "Datacenters": ["*"], "TaskGroups": [group]}})
}

/// Waits until the last start of the guest on `node` has this number, and returns its allocation.
fn wait_for_start(cluster: &mut Cluster, node: &str, number: u32) -> String {
    let line = format!("start {number} of vm");
    let id = |row: &Value| row["ID"].as_str().expect("an id").to_owned();
    cluster.wait(&line, |cluster| {
        cluster.running("vm").iter().filter(|row| row["NodeName"] == node).any(|row| {
            let output = cluster.agent("s1").within(program()).args(["alloc", "logs", &id(row)]).output().expect("the command runs");
            let logs = String::from_utf8_lossy(&output.stdout);
            logs.lines().rfind(|printed| printed.contains(" of vm")).is_some_and(|printed| printed.contains(&line))
        })
    });
    id(&cluster.running("vm")[0])
}

/// The record with the guest's identity.
fn record(cluster: &Cluster) -> String {
    let volume = cluster.get("/v1/volume/host/system");
    let node = volume["NodeName"].as_str().expect("a name");
    let dir = volume["HostPath"].as_str().expect("a path");
    cluster.agent(node).shell(&format!("cat {dir}/root.qcow2.guest"))
}

#[test]
fn a_guest_outlives_a_reboot_a_move_and_a_restore() {
    if !cfg!(target_arch = "x86_64") || !can_run(&["qemu-system-x86_64"]) {
        return;
    }
    let Some(mut cluster) = Cluster::new("boot-disks", &["s1", "c1", "c2"]) else { return };
    let target = tempfile::tempdir().unwrap();
    let image = cluster.agent("c1").dir().join("guest.raw");
    fs::write(&image, sector_guest::image("vm")).unwrap();
    let plugin = format!("plugin \"qemu\" {{\n config {{\n image_paths = [{image:?}]\n}}\n}}\n");
    cluster.configure(&format!("{plugin}server {{ heartbeat_grace = \"120s\" }}\nclient {{ backup_dirs = [{:?}] }}\n", target.path()));
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    cluster.cli("s1", &["var", "put", "backup", "password=correct-horse"]);
    let backup = json!({"Target": target.path(), "Cron": "30 2 29 2 *"});
    let (status, text) = cluster.agent("s1").request("PUT", "/v1/jobs", Some(&job(&image, "Backup", backup)));
    assert_eq!(status, 200, "{text}");
    wait_for_start(&mut cluster, "c1", 1);
    let first = record(&cluster);
    fs::remove_file(&image).unwrap();

    cluster.reboot("c1");
    wait_for_start(&mut cluster, "c1", 2);

    cluster.join_clients(&["c2"]);
    cluster.cli("s1", &["volume", "move", "system", "c2"]);
    let allocation = wait_for_start(&mut cluster, "c2", 3);

    cluster.cli("s1", &["volume", "backup", "system"]);
    for number in [4, 5] {
        cluster.cli("s1", &["alloc", "restart", &allocation]);
        wait_for_start(&mut cluster, "c2", number);
    }
    cluster.cli("s1", &["volume", "restore", "-yes", "system"]);
    wait_for_start(&mut cluster, "c2", 4);
    assert_eq!(record(&cluster), first);
}

#[test]
fn a_guest_boots_from_its_standby_after_a_power_cut() {
    if !cfg!(target_arch = "x86_64") || !can_run(&["qemu-system-x86_64"]) {
        return;
    }
    if let Err(problem) = pannier_node::check_btrfs() {
        pannier::util::skipped::skipped(format!("standby copies: this machine cannot have them, because {problem}"));
        return;
    }
    let Some(mut cluster) = Cluster::new("vm-standby", &["s1", "c1", "c2"]) else { return };
    let image = cluster.agent("c1").dir().join("guest.raw");
    fs::write(&image, sector_guest::image("vm")).unwrap();
    cluster.configure(&format!("plugin \"qemu\" {{\n config {{\n image_paths = [{image:?}]\n}}\n}}\n"));
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    let mut request = job(&image, "Standby", json!({"Interval": 2_000_000_000}));
    request["Job"]["Affinities"] = json!([{"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": "c1", "Weight": 100}]);
    let (status, text) = cluster.agent("s1").request("PUT", "/v1/jobs", Some(&request));
    assert_eq!(status, 200, "{text}");
    wait_for_start(&mut cluster, "c1", 1);
    let written_at = Instant::now();
    let first = record(&cluster);
    fs::remove_file(&image).unwrap();

    let volume = |cluster: &Cluster| cluster.get("/v1/volume/host/system");
    let is_copied = comes_true_within(STANDBY_TIMEOUT, || {
        let elapsed = written_at.elapsed().as_secs_f64();
        let copy = volume(&cluster)["Standby"]["Copies"][0].clone();
        copy["Readiness"] == "ready" && copy["AgeSeconds"].as_f64().is_some_and(|age| age + 1.0 < elapsed)
    });
    assert!(is_copied, "{}", volume(&cluster));

    cluster.cut_power("c1");
    let has_failed_over = comes_true_within(STANDBY_TIMEOUT, || volume(&cluster)["NodeName"] == "c2");
    assert!(has_failed_over, "{}", volume(&cluster));
    wait_for_start(&mut cluster, "c2", 2);
    assert_eq!(record(&cluster), first);
}
