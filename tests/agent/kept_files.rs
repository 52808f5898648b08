//! The node keeps the files that are not its own to remove, and starts no task in a bare mount point.

use std::fs;
use std::path::PathBuf;

use nix::mount::{MsFlags, mount, umount};
use pannier_kit::TestAgent;
use pannier_kit::containers::can_run;

fn start(client: &str) -> TestAgent {
    let raw_exec = "plugin \"raw_exec\" {\n config {\n enabled = true\n}\n}";
    TestAgent::start_persistent(&format!(
        "server {{\n enabled = true\n bootstrap_expect = 1\n}}\nclient {{\n enabled = true\n{client}\n}}\n{raw_exec}"
    ))
}

fn job(group: &str, seconds: u32) -> String {
    let task = format!("task \"t\" {{\n driver = \"raw_exec\"\n config {{\n command = \"/bin/sleep\"\n args = [\"{seconds}\"]\n}}\n}}");
    format!("job \"app\" {{\n group \"g\" {{\n update {{ max_parallel = 0 }}\n{group}\n{task}\n}}\n}}")
}

/// The shared data directory of a running allocation that has none of the `earlier` ones.
fn data(agent: &TestAgent, earlier: &[&PathBuf]) -> PathBuf {
    let find = || {
        let rows = agent.get("/v1/job/app/allocations");
        let running = rows.as_array()?.iter().filter(|row| row["ClientStatus"] == "running").filter_map(|row| row["ID"].as_str());
        running.map(|id| agent.data_dir().join(format!("alloc/{id}/alloc/data"))).find(|path| !earlier.contains(&path))
    };
    agent.wait("a new allocation", || find().is_some());
    find().expect("it still runs")
}

#[test]
fn collection_leaves_a_mounted_share_alone() {
    let Some(agent) = can_run(&[]).then(|| start("")) else { return };
    let share = agent.dir.path().join("share");
    fs::create_dir(&share).unwrap();
    fs::write(share.join("photo"), "").unwrap();
    agent.run_job(&job("", 1000));
    let place = data(&agent, &[]);
    mount(Some(&share), &place, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();

    agent.cli_ok(&["job", "stop", "-purge", "app"]);
    agent
        .wait("the collection", || agent.cli(&["system", "gc"]).status.success() && agent.log().contains("cannot remove the allocation's"));
    umount(&place).unwrap();
    assert!(share.join("photo").exists());
    assert!(!place.with_file_name("logs").exists() && agent.log().contains("data is mounted"));
}

#[test]
fn a_sticky_disk_outlasts_the_restore_of_a_state_without_its_allocation() {
    let mut agent = start("");
    let sticky = "ephemeral_disk { sticky = true }";
    let snapshot = |verb, name| agent.cli_ok(&["operator", "snapshot", verb, agent.dir.path().join(name).to_str().unwrap()]);
    snapshot("save", "empty");
    agent.run_job(&job(sticky, 1000));
    let first = data(&agent, &[]);
    snapshot("save", "old");
    agent.run_job(&job(sticky, 2000));
    let second = data(&agent, &[&first]);
    fs::write(second.join("file"), "").unwrap();

    snapshot("restore", "old");
    let third = data(&agent, &[&first, &second]);
    assert!(third.join("file").exists());
    agent.cli_ok(&["job", "stop", "app"]);
    agent.wait_count("app", "running", 0);
    snapshot("restore", "old");
    let fourth = data(&agent, &[&first, &third]);
    assert!(fourth.join("file").exists());
    let plan = agent.cli_ok(&["operator", "snapshot", "restore", "-dry-run", "-json", agent.dir.path().join("empty").to_str().unwrap()]);
    assert!(plan.contains("[0]"), "{plan}");
    snapshot("restore", "empty");
    agent.wait("the condition", || agent.cli_ok(&["status"]).contains("has sticky disks"));
    agent.run_job(&job(sticky, 1000));
    assert!(data(&agent, &[&fourth]).join("file").exists());

    agent.kill_agent();
    agent.launch();
    agent.wait("the removal of what the successor has left", || !fourth.with_file_name("logs").exists());
    assert!(!agent.data_dir().join("alloc/unclaimed").exists());
}

#[test]
fn files_outlast_the_loss_of_the_journal() {
    let mut agent = start("");
    agent.run_job(&job("", 1000));
    let file = data(&agent, &[]).join("file");
    fs::write(&file, "only copy").unwrap();
    let before = agent.main_pids();
    agent.kill_agent();
    fs::rename(agent.data_dir().join("client/journal"), agent.data_dir().join("old-journal")).unwrap();
    agent.launch();
    agent.wait("the restart", || agent.main_pids().iter().any(|pid| !before.contains(pid)));
    assert!(file.exists());

    let directory = agent.data_dir().join("alloc/00000000-0000-0000-0000-000000000001");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("file"), "only copy").unwrap();
    agent.kill_agent();
    agent.launch();
    agent.wait("the condition", || agent.cli_ok(&["status"]).contains("alloc/unclaimed"));
}

#[test]
fn a_task_waits_for_the_disk_of_a_configured_host_volume() {
    let Some(disk) = can_run(&[]).then(|| tempfile::tempdir().unwrap()) else { return };
    let attach = || mount(Some("none"), disk.path(), Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    attach();
    let agent = start(&format!("host_volume \"photos\" {{ path = {:?} }}", disk.path()));
    let volume = "volume \"v\" {\n type = \"host\"\n source = \"photos\"\n}";
    agent.run_job(&job(volume, 1000));
    let first = data(&agent, &[]);

    umount(disk.path()).unwrap();
    agent.run_job(&job(volume, 2000));
    agent.wait("the reason", || agent.get("/v1/job/app/allocations").to_string().contains("is not mounted"));
    attach();
    data(&agent, &[&first]);
    umount(disk.path()).unwrap();
}
