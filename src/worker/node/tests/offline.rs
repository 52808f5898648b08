//! Starts without the servers, and the file of the offline cache.

use std::fs;
use std::path::PathBuf;

use super::variables::{reader, rendered, subject, variable};
use super::*;
use crate::task_runner::event;
use pannier_rpc::node_data::Data;

fn cache_file(machine: &Machine) -> PathBuf {
    machine.dir.path().join("client/offline-cache")
}

/// A running task that may start offline, and has read the value `kept`.
async fn start_reader(machine: &Machine, node: &NodeHandle) -> Assignment {
    let web = reader(|job| job.groups[0].disconnect.lost_after = Some(Duration::from_secs(3600)));
    machine.servers.data.send_modify(|data| drop(data.insert(subject(), (1, variable("kept")))));
    machine.servers.assign(std::slice::from_ref(&web));
    machine.reported(&web, AllocClientStatus::Running).await;
    fs::remove_file(node.alloc_dir(web.allocation.id).unwrap().join("task/local/x")).unwrap();
    web
}

pub(super) fn lose_power_and_link(machine: &Machine) {
    machine.reboot();
    machine.servers.reachable.send_replace(false);
}

pub(super) async fn until(condition: impl Fn() -> bool) {
    let holds = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, holds).await.expect("the condition holds");
}

pub(super) async fn wait_event(node: &NodeHandle, assignment: &Assignment, text: &str) {
    until(|| node.task_states(assignment.allocation.id).unwrap()["task"].events.iter().any(|event| event.message.contains(text))).await;
}

#[tokio::test]
async fn task_starts_from_the_cache_after_a_power_cut_or_a_shutdown_and_nothing_is_written_again() {
    for is_orderly in [false, true] {
        let machine = Machine::new();
        let node = machine.boot().await;
        let web = start_reader(&machine, &node).await;
        let written = fs::read(cache_file(&machine)).expect("the data is on disk before the task starts");
        assert!(machine.dir.path().join("client/last-contact").exists(), "the contact is recorded before the task starts");
        if is_orderly {
            node.halt().await;
        } else {
            node.crash().await;
        }
        lose_power_and_link(&machine);

        let node = machine.boot().await;
        wait_event(&node, &web, "the node restarted").await;
        until(|| machine.runtime.find("task").is_some()).await;
        assert_eq!(rendered(&node, &web), "kept");
        node.shutdown(false).await;
        machine.servers.reachable.send_replace(true);
        let node = machine.boot().await;
        node.registered().await;
        node.shutdown(false).await;
        // Each write has a new nonce.
        assert_eq!(fs::read(cache_file(&machine)).unwrap(), written);
    }
}

#[tokio::test]
async fn damaged_cache_is_replaced_and_the_task_waits_for_the_servers() {
    for file in ["offline-cache", "offline-cache.key"] {
        let machine = Machine::new();
        let node = machine.boot().await;
        let web = start_reader(&machine, &node).await;
        node.crash().await;
        lose_power_and_link(&machine);
        fs::write(machine.dir.path().join("client").join(file), "damaged").unwrap();

        let node = machine.boot().await;
        wait_event(&node, &web, "Missing:").await;
        until(|| !cache_file(&machine).exists()).await;
        machine.servers.reachable.send_replace(true);
        machine.runtime.running("task").await;
        assert!(cache_file(&machine).exists());
        node.shutdown(false).await;
    }
}

#[tokio::test]
async fn denied_value_is_not_used_after_a_reboot() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let web = start_reader(&machine, &node).await;
    let written = fs::read(cache_file(&machine)).unwrap();
    machine.servers.data.send_modify(|data| drop(data.insert(subject(), (2, Data::Refused("denied".into())))));
    until(|| fs::read(cache_file(&machine)).unwrap() != written).await;
    node.crash().await;
    lose_power_and_link(&machine);
    let node = machine.boot().await;
    wait_event(&node, &web, "Missing:").await;
    node.shutdown(false).await;
}

#[tokio::test]
async fn cache_with_a_key_file_opens_only_with_that_key() {
    let machine = Machine::new();
    let key_file = machine.dir.path().join("key");
    let boot = || {
        let mut config = NodeConfig::new(machine.dir.path().to_owned());
        config.offline_cache.key_file = Some(key_file.clone());
        Node::start(config, machine.servers.clone(), machine.runtime.clone(), Arc::default())
    };
    fs::write(&key_file, [7; 32]).unwrap();
    let node = boot().await.unwrap();
    let web = start_reader(&machine, &node).await;
    node.crash().await;
    assert!(!machine.dir.path().join("client/offline-cache.key").exists());
    lose_power_and_link(&machine);

    fs::remove_file(&key_file).unwrap();
    let node = boot().await.unwrap();
    wait_event(&node, &web, "Missing:").await;
    node.shutdown(false).await;
    fs::write(&key_file, [7; 32]).unwrap();
    let node = boot().await.unwrap();
    until(|| machine.runtime.find("task").is_some()).await;
    assert_eq!(rendered(&node, &web), "kept");
    node.shutdown(false).await;
}

#[tokio::test]
async fn service_that_the_shutdown_of_an_earlier_boot_ended_uses_no_restart_attempt() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let mut job = testing::service_job("web");
    job.groups[0].restart.attempts = 0;
    let web = testing::assignment_of(job);
    machine.servers.assign(std::slice::from_ref(&web));
    machine.reported(&web, AllocClientStatus::Running).await;
    node.shutdown(false).await;
    machine.runtime.running("task").await.exit(0);
    let run_dir = machine.runtime.run_dirs().remove(0);
    let state = serde_json::json!({"protocol": 1, "boot_id": "earlier", "shim_pid": 1, "pid": 2, "start_time": 3, "started_at": 4});
    fs::create_dir_all(&run_dir).unwrap();
    fs::write(run_dir.join(pannier_runtime::shim::record::STATE_FILE), state.to_string()).unwrap();

    machine.servers.reachable.send_replace(false);
    let node = machine.boot().await;
    wait_event(&node, &web, "Waiting for the servers").await;
    assert!(event::is_lost(&node.task_states(web.allocation.id).unwrap()["task"]));
    machine.servers.reachable.send_replace(true);
    until(|| machine.runtime.find("task").is_some()).await;
    node.shutdown(false).await;
}

#[tokio::test]
async fn restart_delay_continues_after_an_offline_agent_restart() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let mut job = testing::service_job("web");
    job.groups[0].restart.delay = Duration::from_secs(2);
    let web = testing::assignment_of(job);
    machine.servers.assign(std::slice::from_ref(&web));
    machine.runtime.running("task").await.exit(1);
    wait_event(&node, &web, "Task restarting").await;
    node.shutdown(false).await;
    machine.servers.reachable.send_replace(false);
    let node = machine.boot().await;
    until(|| machine.runtime.launched().len() == 2).await;
    node.shutdown(false).await;
}
