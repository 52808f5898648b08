//! No restored state, clean-up or missing disk loses or hides the data of a volume.

use std::fs;
use std::path::{Path, PathBuf};

use pannier_kit::cluster::can_filter;
use pannier_kit::comes_true;
use pannier_kit::ledger::{Ledger, STORE, run_seed};
use serde_json::{Value, json};

fn running(test: &str) -> Option<Ledger> {
    let ledger = Ledger::start(test, false)?;
    snapshot(&ledger, "save", "empty");
    ledger.submit();
    ledger.wait_for_writes();
    Some(ledger)
}

fn snapshot(ledger: &Ledger, verb: &str, name: &str) -> String {
    ledger.must(&["operator", "snapshot", verb, &ledger.file(name)])
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn restore_backup(ledger: &Ledger, node: &str) {
    ledger.allow_older_data();
    ledger.must(&["volume", "restore", "-yes", "-node", node, "rows"]);
    ledger.wait_for_writes();
}

fn delete(ledger: &Ledger) {
    ledger.must(&["job", "stop", "-wait", "store"]);
    ledger.must(&["volume", "delete", "-yes", "rows"]);
}

/// `scripts/soak-recovery` runs other seeds.
#[test]
fn no_sequence_of_acts_and_faults_loses_or_hides_a_write() {
    let (seed, steps) = pannier_kit::seed_and_steps();
    if can_filter() {
        run_seed(seed, steps);
    }
}

#[test]
fn an_older_state_starts_no_task_on_an_outdated_copy_even_while_the_newer_one_is_away() {
    let Some(mut ledger) = running("outdated") else { return };
    let ([_, second], outdated) = (ledger.nodes(), text(&ledger.volume()["HostPath"]));
    ledger.must(&["volume", "backup", "rows"]);
    snapshot(&ledger, "save", "old");
    restore_backup(&ledger, second);
    ledger.cluster.cut_power(second);

    snapshot(&ledger, "restore", "old");
    ledger.wait_for_problem(&format!("the newest data is on {second}"));
    let older = ledger.list("/v1/volumes/copies").into_iter().find(|copy| copy["Path"] == outdated).unwrap();
    assert!(ledger.attempt(&["volume", "adopt", &text(&older["ID"])]).unwrap_err().contains("has newer data"));
    ledger.cluster.start(second);
    let statistics = format!("/v1/client/stats?node_id={}", ledger.cluster.node_id(second));
    ledger.cluster.wait("the node", |cluster| cluster.get(&statistics).is_object() && cluster.node_status(second) == "ready");
    let is_live = |row: &Value| row["ClientStatus"] == "pending" || row["ClientStatus"] == "running";
    assert!(comes_true(|| !ledger.list("/v1/allocations").iter().any(is_live)));
    ledger.must(&["volume", "adopt", "rows"]);
    ledger.wait_for_writes();

    let left = &ledger.volume()["OtherCopies"][0];
    assert_eq!((&left["Path"], &left["State"]), (&json!(outdated), &json!("unused")));
    ledger.must(&["volume", "discard", "-yes", &text(&left["ID"])]);
    assert!(comes_true(|| !Path::new(&outdated).exists()));
    ledger.check();
}

#[test]
fn a_state_without_the_volume_makes_no_empty_one() {
    let Some(ledger) = running("unknown") else { return };
    let id = ledger.volume()["ID"].clone();
    let plan = ledger.must(&["operator", "snapshot", "restore", "-dry-run", "-json", &ledger.file("empty")]);
    let plan: Value = serde_json::from_str(&plan).unwrap();
    assert_eq!((&plan["StoppedJobs"], &plan["VolumesToAdopt"]), (&json!(["store"]), &json!(["rows"])));
    assert_eq!(ledger.volume()["ID"], id);

    assert!(snapshot(&ledger, "restore", "empty").contains("These jobs stop:\n  store\n"));
    fs::write(ledger.file("volume.hcl"), "name = \"rows\"").unwrap();
    assert!(ledger.attempt(&["volume", "create", &ledger.file("volume.hcl")]).unwrap_err().contains("pannier volume adopt"));
    ledger.submit();
    assert!(comes_true(|| ledger.volume()["State"] == "unavailable"));
    ledger.wait_for_problem("Volume rows is missing from the cluster's state");
    ledger.must(&["volume", "adopt", "rows"]);
    ledger.wait_for_writes();
    assert_eq!(ledger.list("/v1/volumes").iter().map(|volume| &volume["ID"]).collect::<Vec<_>>(), [&id]);
}

#[test]
fn a_volume_that_was_used_after_its_deletion_is_not_purged() {
    let Some(ledger) = running("revived") else { return };
    delete(&ledger);
    snapshot(&ledger, "save", "deleted");
    ledger.must(&["volume", "recover", "rows"]);
    ledger.submit();
    ledger.wait_for_writes();

    snapshot(&ledger, "restore", "deleted");
    assert!(ledger.attempt(&["volume", "delete", "-yes", "-purge", "rows"]).unwrap_err().contains("was used afterwards"));
    ledger.wait_for_problem("pannier volume adopt");
    ledger.must(&["volume", "adopt", "rows"]);
    ledger.submit();
    ledger.wait_for_writes();
}

#[test]
fn an_adoption_undoes_a_restore_and_a_purge_spares_a_registered_copy() {
    let Some(ledger) = running("undo") else { return };
    let ([node, _], first) = (ledger.nodes(), PathBuf::from(text(&ledger.volume()["HostPath"])));
    ledger.must(&["volume", "backup", "rows"]);
    fs::write(first.join("later"), "").unwrap();
    restore_backup(&ledger, node);
    let (second, retired) = (text(&ledger.volume()["HostPath"]), text(&ledger.volume()["OtherCopies"][0]["ID"]));
    assert!(ledger.attempt(&["volume", "adopt", &retired]).unwrap_err().contains("pannier job stop store"));
    ledger.must(&["job", "stop", "store"]);
    ledger.allow_older_data();
    ledger.must(&["volume", "adopt", &retired]);
    ledger.submit();
    ledger.wait_for_writes();
    assert!(Path::new(&text(&ledger.volume()["HostPath"])).join("later").exists());

    fs::write(ledger.file("volume.hcl"), format!("name = \"saved\"\nnode_id = {node:?}\nhost_path = {second:?}")).unwrap();
    ledger.must(&["volume", "register", &ledger.file("volume.hcl")]);
    delete(&ledger);
    ledger.must(&["volume", "delete", "-yes", "-purge", "rows"]);
    assert!(comes_true(|| ledger.list("/v1/volumes?deleted=true").is_empty()));
    assert!(!first.exists() && Path::new(&second).join("rows").exists());
}

#[test]
fn a_node_without_its_disk_makes_no_volume_and_uses_no_old_copy_below_the_mount_point() {
    let Some(mut ledger) = running("no-disk") else { return };
    let [node, _] = ledger.nodes();
    let (directory, old) = (ledger.volumes_dir(node), ledger.file("old"));
    ledger.cluster.agent(node).shell(&format!("cp -a {directory:?} {old}"));
    ledger.cluster.reboot(node);
    ledger.wait_for_writes();

    ledger.boot_without_disk(node);
    fs::write(ledger.file("volume.hcl"), format!("name = \"new\"\nnode_id = {node:?}")).unwrap();
    let is_refused = || ledger.attempt(&["volume", "create", &ledger.file("volume.hcl")]).unwrap_err().contains("is not mounted");
    assert!(comes_true(is_refused));
    assert_eq!(ledger.cluster.agent(node).shell(&format!("ls {directory:?}; cp -a {old}/. {directory:?}")), "");
    assert!(is_refused() && ledger.attempt(&["volume", "backup", "rows"]).is_err());
    ledger.wait_for_problem("Volume rows is unavailable");
    ledger.cluster.agent(node).shell(&format!("umount {directory:?}"));
    ledger.wait_for_writes();
}

#[test]
fn a_directory_that_was_replaced_under_a_task_is_reported_and_not_saved() {
    let Some(ledger) = running("relocated") else { return };
    let [node, _] = ledger.nodes();
    let shell = |script: &str| ledger.cluster.agent(node).shell(&format!("cd {:?} && {script}", ledger.volumes_dir(node)));
    shell("cp -a _mkdir new && mv _mkdir old && mv new _mkdir");
    assert!(comes_true(|| ledger.must(&["status"]).contains("was replaced while a task used it")));
    assert!(ledger.attempt(&["volume", "backup", "rows"]).is_err());
    shell("mv _mkdir new && mv old _mkdir");
    ledger.wait_for_writes();
}

#[test]
fn a_copy_that_was_made_while_the_job_ran_is_not_used() {
    let Some(ledger) = running("early-copy") else { return };
    let [node, _] = ledger.nodes();
    let shell = |script: &str| ledger.cluster.agent(node).shell(&format!("cd {:?} && {script}", ledger.volumes_dir(node)));
    shell("cp -a _mkdir early");
    ledger.wait_for_writes();
    ledger.must(&["job", "stop", "store"]);
    assert!(comes_true(|| shell("cat _mkdir/starts") != shell("cat early/starts")));
    shell("mv _mkdir right && mv early _mkdir");
    ledger.submit();
    assert!(comes_true(|| ledger.must(&["status"]).contains("is an outdated copy")));
    shell("mv _mkdir early && mv right _mkdir");
    ledger.wait_for_writes();
}

#[test]
fn an_earlier_copy_of_the_data_directory_is_used_only_after_an_adoption() {
    let Some(mut ledger) = running("rolled-back") else { return };
    let [node, _] = ledger.nodes();
    let (data_dir, files) = (ledger.cluster.agent(node).data_dir(), ledger.file(""));
    let boot_after = |ledger: &mut Ledger, script: &str| {
        let machine = ledger.cluster.machine(node);
        machine.shut_down();
        machine.power_on();
        machine.shell(&format!("cd {files} && D={data_dir:?} && {script}"));
        ledger.cluster.start(node);
    };
    let is_held = |ledger: &Ledger| ledger.must(&["status"]).contains("is outdated") && ledger.cluster.running("store").is_empty();
    boot_after(&mut ledger, "cp -a $D first && cp -a $D second");
    ledger.wait_for_writes();
    boot_after(&mut ledger, "mount --bind first $D");
    assert!(comes_true(|| is_held(&ledger)));
    boot_after(&mut ledger, "true");
    ledger.wait_for_writes();

    boot_after(&mut ledger, "mount --bind second $D");
    assert!(comes_true(|| is_held(&ledger)));
    ledger.must(&["volume", "adopt", &text(&ledger.list("/v1/volumes/copies")[0]["ID"])]);
    assert!(comes_true(|| ledger.cluster.running("store").len() == 1));
}

#[test]
fn the_volumes_of_stopped_jobs_can_be_copied_to_another_disk_before_a_backup() {
    let Some(mut ledger) = running("new-disk") else { return };
    let [node, _] = ledger.nodes();
    let directory = ledger.volumes_dir(node);
    let shell = |ledger: &Ledger, script: &str| ledger.cluster.agent(node).shell(&format!("cd {directory:?} && {script}"));
    let before = shell(&ledger, "cat _mkdir/starts");
    ledger.must(&["job", "stop", "store"]);
    assert!(comes_true(|| shell(&ledger, "cat _mkdir/starts") != before));
    shell(&ledger, "cp -a _mkdir new");
    ledger.must(&["volume", "backup", "rows"]);
    assert!(comes_true(|| shell(&ledger, "cat _mkdir/records/* | cksum") != shell(&ledger, "cat new/records/* | cksum")));
    shell(&ledger, "mv _mkdir old && mv new _mkdir");
    ledger.cluster.reboot(node);
    ledger.submit();
    ledger.wait_for_writes();
}

#[test]
fn the_open_files_of_a_directory_that_was_moved_under_a_task_are_saved() {
    save_open_files("moved", false);
}

#[test]
fn the_open_files_of_a_directory_that_was_moved_under_a_task_are_saved_in_a_reboot() {
    save_open_files("moved-reboot", true);
}

#[test]
fn a_directory_that_was_moved_under_a_task_without_its_agent_is_refused() {
    let Some(mut ledger) = running("moved-unseen") else { return };
    let [node, _] = ledger.nodes();
    ledger.cluster.kill(node);
    ledger
        .cluster
        .agent(node)
        .shell(&format!("cd {:?} && cp -a _mkdir new && mv _mkdir old && mv new _mkdir && sync -f .", ledger.volumes_dir(node)));
    ledger.cluster.cut_power(node);
    ledger.cluster.start(node);
    assert!(comes_true(|| ledger.must(&["status"]).contains("was replaced while a task used it")));
}

fn save_open_files(test: &str, reboots: bool) {
    let Some(mut ledger) = Ledger::start(test, false) else { return };
    let writer = r#"["sh", "-c", "exec 3>>/data/count; for i in $(seq 3000); do echo $i >&3; echo $i; sleep 0.1; done"]"#;
    fs::write(ledger.file("job.hcl"), STORE.replace(r#"["httpd", "-f", "-p", "8080", "-h", "/local"]"#, writer)).expect("a file");
    ledger.must(&["job", "run", &ledger.file("job.hcl")]);
    let ([node, _], first) = (ledger.nodes(), text(&ledger.cluster.running("store")[0]["ID"]));
    let shell = |ledger: &Ledger, script: &str| ledger.cluster.agent(node).shell(&format!("cd {:?} && {script}", ledger.volumes_dir(node)));
    shell(&ledger, "cp -a _mkdir new && rm -r _mkdir && mv new _mkdir");
    if reboots {
        ledger.cluster.reboot(node);
    }
    assert!(comes_true(|| ledger.must(&["status"]).contains("its open files were saved")));

    let status = ledger.must(&["status"]);
    shell(&ledger, status.split('`').find(|part| part.starts_with("cp -r")).expect("it exists"));
    assert!(shell(&ledger, "cat _mkdir/*/0/count").starts_with(&ledger.must(&["alloc", "logs", &first])));
    shell(&ledger, &format!("rm {}", status.split(' ').find(|word| word.ends_with(".outdated")).expect("it exists")));
    assert!(comes_true(|| ledger.cluster.running("store").iter().any(|row| row["TaskStates"]["t"]["State"] == "running")));
}
