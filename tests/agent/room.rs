//! Tests the owner of a small disk: what gives way, what is refused, and what users see of it.

use std::fs;
use std::path::PathBuf;

use pannier_kit::TestAgent;
use pannier_kit::containers::{Registry, can_run, serve};
use pannier_kit::disk::SmallDisk;
use pannier_kit::scripts::{Script, first_output};
use serde_json::{Value, json};

use crate::shortages::{SMALL, agent_with, start};

const SERVICE: Script<'_> = Script { kind: "service", group: "update { min_healthy_time = \"100ms\" }", ..SMALL };

/// Its floor is 25.6 MiB.
fn agent_on_small_disk() -> (TestAgent, SmallDisk) {
    let agent = agent_with("disk_total_mb = 4096");
    let disk = SmallDisk::of_mib(&agent.data_dir(), 512);
    (start(agent), disk)
}

/// Zeros compress well, so only the unpacking shows how much room the image needs.
fn push_zeros(agent: &TestAgent, registry: &Registry, version: usize, mib: usize) -> String {
    let file = agent.dir.path().join("zeros");
    fs::write(&file, vec![0; (mib << 20) + version]).unwrap();
    registry.push_with_copies(&format!("till:{version}"), &json!({}), &[(file, "/zeros".into())])
}

fn node_status(agent: &TestAgent) -> String {
    agent.cli_ok(&["node", "status", "-self"])
}

fn mib_of(agent: &TestAgent, kind: &str) -> u64 {
    let disks = agent.get("/v1/client/disks");
    let content = disks[0]["Contents"].as_array().unwrap().iter().find(|content| content["Kind"] == kind);
    content.map_or(0, |content| content["Bytes"].as_u64().unwrap() >> 20)
}

fn disk_condition(agent: &TestAgent) -> Option<Value> {
    let conditions = agent.get("/v1/alerts");
    conditions.as_array().unwrap().iter().find(|condition| condition["Kind"] == "disk-filling" && condition["Minor"] != true).cloned()
}

fn directory_of(agent: &TestAgent, job: &str) -> PathBuf {
    agent.data_dir().join("alloc").join(agent.allocations(job)[0]["ID"].as_str().unwrap())
}

#[test]
fn unused_images_make_room_for_the_next_one_and_an_image_that_cannot_fit_is_refused() {
    if !can_run(&["busybox", "docker-registry", "skopeo"]) {
        return;
    }
    let registry = Registry::start();
    let agent = agent_with("disk_total_mb = 4096");
    let _disk = SmallDisk::at(agent.data_dir());
    let agent = start(agent);
    let run_with_image = |version: usize, mib: usize| {
        let image = push_zeros(&agent, &registry, version, mib);
        let id = format!("v{version}");
        agent.run_job(&SMALL.job(&id, "true").replace("example/shell:1", &image));
        agent.wait("the end of the job", || agent.count(&id, "complete") + agent.count(&id, "failed") == 1);
        agent.allocations(&id)[0].to_string()
    };
    for version in 1..=6 {
        let allocation = run_with_image(version, 24);
        assert_eq!(agent.count(&format!("v{version}"), "complete"), 1, "{allocation}");
    }
    let refused = run_with_image(7, 200);
    assert!(refused.contains("has no space for 20"), "{refused}");
    assert!(directory_of(&agent, "v1").exists(), "a hopeless write costs no allocation");
    assert_eq!(SMALL.output(&agent, "imported", "echo up"), "up\n", "an image that exists nowhere else stays");
}

#[test]
fn a_refused_update_says_what_fills_the_disk_and_goes_on_when_there_is_room() {
    if !can_run(&["busybox", "docker-registry", "skopeo"]) {
        return;
    }
    let registry = Registry::start();
    let (agent, disk) = agent_on_small_disk();
    agent.run_job(&SERVICE.job("till", "echo old; exec sleep 999"));
    first_output(&agent, "till");
    let filler = disk.leave_mib(100);

    let image = push_zeros(&agent, &registry, 2, 90);
    agent.run_job(&SERVICE.job("till", "echo new; exec sleep 999").replace("example/shell:1", &image));
    // The filler is in the data directory.
    let names_cause = |text: &str| text.contains("has no space for 9") && text.contains("of agent files");
    agent.wait("the condition", || disk_condition(&agent).is_some_and(|condition| names_cause(&condition.to_string())));
    assert_eq!(disk_condition(&agent).unwrap()["Jobs"][0]["ID"], "till");
    for shown in [agent.cli_ok(&["status"]), agent.cli_ok(&["job", "status", "till"]), node_status(&agent)] {
        assert!(names_cause(&shown), "{shown}");
    }
    assert!(!agent.cli_ok(&["status"]).contains(" is ready: "), "the condition stands for the node");
    assert_eq!(first_output(&agent, "till").1, "old\n");

    fs::remove_file(filler).unwrap();
    agent.wait("the new version", || first_output(&agent, "till").1 == "new\n");
    agent.wait("the end of the condition", || disk_condition(&agent).is_none());
    agent.wait("the new image in the node's report", || mib_of(&agent, "needed images") >= 90);
    assert!(node_status(&agent).contains("needed images"));
}

#[test]
fn ended_allocations_make_room_before_results_and_keep_theirs() {
    if !can_run(&["busybox"]) {
        return;
    }
    let (agent, disk) = agent_on_small_disk();
    let script = "busybox dd if=/dev/zero of=/local/scratch bs=1M count=60; echo kept >/alloc/data/answer; echo done";
    // The files of a tmpfs count as memory of their writer.
    let writer = Script { task: "resources {\n cpu = 20\n memory = 128\n }", ..SMALL };
    assert_eq!(writer.output(&agent, "sum", script), "done\n");
    let allocation = agent.allocations("sum")[0]["ID"].as_str().unwrap().to_owned();
    agent.wait("the ended allocation in the node's report", || mib_of(&agent, "ended allocations") >= 60);
    agent.run_job(&SERVICE.job("till", "echo up; exec sleep 999"));
    first_output(&agent, "till");

    disk.leave_mib(10);
    agent.wait("the removal", || !directory_of(&agent, "sum").exists());
    assert_eq!(agent.cli_ok(&["alloc", "fs", &allocation, "alloc/data/answer"]), "kept\n");
    assert!(directory_of(&agent, "till").exists());
}

/// Runs jobs that each leave a result of 20 MiB. Returns their allocations.
fn leave_results(agent: &TestAgent, count: usize) -> Vec<String> {
    let writer = Script { task: "resources {\n cpu = 20\n memory = 128\n }", ..SMALL };
    let run = |number: usize| {
        let job = format!("sum-{number}");
        writer.output(agent, &job, "busybox dd if=/dev/urandom of=/alloc/data/answer bs=1M count=20");
        agent.allocations(&job)[0]["ID"].as_str().unwrap().to_owned()
    };
    (0..count).map(run).collect()
}

fn has_result(agent: &TestAgent, allocation: &str) -> bool {
    agent.cli(&["alloc", "fs", "-stat", allocation, "alloc/data/answer"]).status.success()
}

#[test]
fn a_small_shortage_costs_few_results_where_deleted_files_are_freed_later() {
    if !can_run(&["busybox", "mkfs.btrfs"]) {
        return;
    }
    let agent = agent_with("disk_total_mb = 4096");
    let disk = SmallDisk::btrfs(&agent.data_dir(), &agent.dir.path().join("disk.img"));
    let agent = start(agent);
    let results = leave_results(&agent, 4);

    // The floor is 51 MiB.
    disk.leave_mib(45);
    agent.wait("the oldest result to go", || !has_result(&agent, &results[0]));
    agent.wait("the floor", || !pannier_files::room::is_low(&agent.data_dir()));
    assert!(has_result(&agent, &results[2]) && has_result(&agent, &results[3]));
}

#[test]
fn results_stay_if_their_room_would_not_restore_the_floor() {
    if !can_run(&["busybox"]) {
        return;
    }
    let (agent, disk) = agent_on_small_disk();
    let results = leave_results(&agent, 1);
    disk.leave_mib(2);
    agent.wait("the condition", || disk_condition(&agent).is_some_and(|condition| condition.to_string().contains("of results")));
    assert!(has_result(&agent, &results[0]));
}

#[test]
fn an_upload_that_cannot_fit_costs_no_results() {
    if !can_run(&["busybox", "curl"]) {
        return;
    }
    let (agent, disk) = agent_on_small_disk();
    let results = leave_results(&agent, 1);
    disk.leave_mib(32);
    let input = agent.dir.path().join("input");
    fs::write(&input, vec![1; 40 << 20]).unwrap();
    let refused = agent.cli(&["batch", "run", "-image", "example/shell:1", "-input", input.to_str().unwrap(), "--", "true", ":::", "a"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("has no space for 40.0 MiB"), "{refused:?}");
    // Without a length, only the end of the disk shows that it does not fit.
    let address = format!("{}/v1/inputs", agent.address());
    let chunked = ["--silent", "--show-error", "--noproxy", "*", "--header", "Transfer-Encoding: chunked", "--upload-file"];
    let refused = std::process::Command::new("curl").args(chunked).arg(&input).arg(address).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stdout).contains("has no space for"), "{refused:?}");
    assert!(has_result(&agent, &results[0]));
}

#[test]
fn an_import_that_cannot_fit_is_undone_above_the_floor_and_costs_no_results() {
    if !can_run(&["busybox"]) {
        return;
    }
    let (agent, disk) = agent_on_small_disk();
    let results = leave_results(&agent, 1);
    let source = agent.dir.path().join("source");
    fs::create_dir(&source).unwrap();
    let import = |mib: usize| {
        fs::write(source.join("table"), vec![1; mib << 20]).unwrap();
        agent.cli(&["volume", "import", "-replace", "data", source.to_str().unwrap()])
    };
    assert!(import(1).status.success());

    // It would fit without the floor.
    disk.leave_mib(50);
    let refused = import(40);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("the import was undone, because the disk at"), "{refused:?}");
    assert!(!pannier_files::room::is_low(&agent.data_dir()));
    assert!(has_result(&agent, &results[0]));
    let exported = agent.dir.path().join("exported");
    agent.cli_ok(&["volume", "export", "data", exported.to_str().unwrap()]);
    assert_eq!(fs::read_dir(&exported).unwrap().count(), 1);
    assert_eq!(exported.join("table").metadata().unwrap().len(), 1 << 20);
}

#[test]
fn the_image_of_a_revert_stays_after_the_new_version_has_crashed() {
    if !can_run(&["busybox", "docker-registry", "skopeo"]) {
        return;
    }
    let registry = Registry::start();
    let (agent, disk) = agent_on_small_disk();
    let release = |version: usize, script: &str| {
        agent.run_job(&SERVICE.job("till", script).replace("example/shell:1", &push_zeros(&agent, &registry, version, 1)));
    };
    for version in [1, 2] {
        release(version, "exec sleep 999");
        agent.wait("a stable version", || agent.get("/v1/job/till")["Stable"] == true);
    }
    release(3, "exit 1");
    agent.wait_count("till", "failed", 1);

    // The owner deletes whatever it may for the next image.
    disk.leave_mib(60);
    let hopeless = SMALL.job("large", "true").replace("example/shell:1", &push_zeros(&agent, &registry, 4, 60));
    agent.run_job(&hopeless);
    agent.wait_count("large", "failed", 1);
    let images = agent.cli_ok(&["image", "list"]);
    assert!(images.contains("till:2") && !images.contains("till:1"), "{images}");
}

#[test]
fn the_files_of_a_stopped_container_are_not_deleted_for_room() {
    if !can_run(&["busybox"]) {
        return;
    }
    let (agent, disk) = agent_on_small_disk();
    let keeps_files = Script { config: "network_mode = \"host\"\n keep_rootfs = true", ..SERVICE };
    agent.run_job(&keeps_files.job("database", "echo rows >/table; echo up; exec sleep 999"));
    first_output(&agent, "database");
    agent.cli_ok(&["job", "stop", "database"]);
    agent.wait_count("database", "complete", 1);
    assert_eq!(SMALL.output(&agent, "later", "echo done"), "done\n");

    disk.leave_mib(10);
    agent.wait("the removal of the newer allocation", || !directory_of(&agent, "later").exists());
    assert!(directory_of(&agent, "database").with_extension("roots").join("t/table").exists());
}

#[test]
fn an_artifact_that_cannot_be_unpacked_leaves_the_floor_to_the_tasks() {
    if !can_run(&["busybox", "gzip"]) {
        return;
    }
    let (agent, disk) = agent_on_small_disk();
    let zeros = agent.dir.path().join("zeros");
    fs::write(&zeros, vec![0; 90 << 20]).unwrap();
    pannier_kit::must(std::process::Command::new("gzip").arg(&zeros));
    let address = serve(fs::read(zeros.with_extension("gz")).unwrap());
    let task = format!("{}\n artifact {{ source = \"http://{address}/zeros.gz\" }}", SMALL.task);
    let with_artifact = Script { task: &task, ..SMALL };

    let filler = disk.leave_mib(100);
    let events = with_artifact.run(&agent, "refused", "true").unwrap_err();
    assert!(events.contains("has no space for 90"), "{events}");
    fs::remove_file(filler).unwrap();
    assert_eq!(with_artifact.output(&agent, "placed", "ls /local"), "zeros\n");
}

#[test]
fn the_inputs_of_succeeded_runs_make_room_and_those_of_failed_ones_stay() {
    if !can_run(&["busybox"]) {
        return;
    }
    let (agent, disk) = agent_on_small_disk();
    // Two inputs fit beside the floor, with their copies on the node.
    disk.leave_mib(120);
    let run_with_input = |number: u8, command: &str| {
        let input = agent.dir.path().join("input");
        fs::write(&input, vec![number; 20 << 20]).unwrap();
        agent.cli(&[
            "batch",
            "run",
            "-image",
            "example/shell:1",
            "-input",
            input.to_str().unwrap(),
            "--",
            "/bin/sh",
            "-c",
            command,
            ":::",
            "a",
        ])
    };
    assert!(!run_with_input(0, "exit 1").status.success());
    let files =
        || -> Vec<PathBuf> { fs::read_dir(agent.data_dir().join("server/files")).unwrap().map(|entry| entry.unwrap().path()).collect() };
    let of_failed_run = files().into_iter().find(|file| file.metadata().is_ok_and(|found| found.len() == 20 << 20)).unwrap();
    for number in 1..=6 {
        let output = run_with_input(number, "exit 0");
        assert!(output.status.success(), "run {number}: {output:?}");
    }
    assert!(of_failed_run.exists());
}

#[test]
fn a_node_that_starts_on_a_full_disk_offers_its_whole_size() {
    if !can_run(&["busybox"]) {
        return;
    }
    let agent = agent_with("");
    let disk = SmallDisk::of_mib(&agent.data_dir(), 512);
    disk.leave_mib(120);
    let agent = start(agent);
    // The default `ephemeral_disk` has 300 MiB.
    assert_eq!(SMALL.output(&agent, "placed", "echo up"), "up\n");
}

#[test]
fn a_node_without_inodes_reports_its_disk_as_nearly_full() {
    if !can_run(&["busybox"]) {
        return;
    }
    let mut agent = agent_with("");
    let _disk = SmallDisk::with_inodes(&agent.data_dir(), 2000);
    agent.launch();
    let is_reported = || {
        let nodes = agent.get("/v1/nodes");
        nodes[0]["ID"].as_str().is_some_and(|id| agent.get(&format!("/v1/node/{id}")).to_string().contains(" is nearly full"))
    };
    assert!(!is_reported());
    let files: Vec<_> = (0..2000).map(|number| agent.data_dir().join(format!("file-{number}"))).collect();
    let created = files.iter().take_while(|file| fs::write(file, "").is_ok()).count();
    // The agent keeps a few inodes for its own files.
    files[created - 20..created].iter().for_each(|file| fs::remove_file(file).unwrap());
    agent.wait("the report", is_reported);
}
