//! Directories of allocations that the journal lacks.

use std::fs;
use std::path::PathBuf;

use super::garbage::{batch_job, removed, result_names, until};
use super::*;
use pannier_files::removal::{Protection, remove_tree};
use pannier_model::AllocationUpdate;
use pannier_model::node::UNCLAIMED_FILES;

/// Starts an allocation, and writes a file for it.
async fn start(machine: &Machine, node: &NodeHandle, assignment: &Assignment) -> PathBuf {
    machine.servers.assign(std::slice::from_ref(assignment));
    machine.reported(assignment, AllocClientStatus::Running).await;
    let file = node.alloc_dir(assignment.allocation.id).unwrap().join("alloc/data/rows");
    fs::write(&file, "only copy").unwrap();
    file
}

async fn lose_journal(machine: &Machine, node: NodeHandle) {
    node.shutdown(false).await;
    machine.reboot();
    remove_tree(machine.dir.path().join("client/journal")).unwrap();
    machine.servers.updates.send_modify(std::collections::BTreeMap::clear);
}

/// The servers' row after a report.
fn after(assignment: &Assignment, update: &AllocationUpdate) -> Assignment {
    let mut assignment = assignment.clone();
    let row = Arc::make_mut(&mut assignment.allocation);
    row.client_status = update.client_status;
    row.task_states = update.task_states.clone();
    assignment
}

#[tokio::test]
async fn a_running_allocation_starts_again_with_its_files() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let web = testing::assignment("web");
    let file = start(&machine, &node, &web).await;
    let row = after(&web, &machine.reported(&web, AllocClientStatus::Running).await);
    lose_journal(&machine, node).await;

    machine.servers.assign(&[row]);
    let node = machine.boot().await;
    until(|| machine.runtime.find("task").is_some()).await;
    assert!(file.exists());
    node.shutdown(true).await;
}

#[tokio::test]
async fn an_ended_run_keeps_its_end_and_its_result_and_is_collected_as_usual() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let run = testing::assignment_of(batch_job("run"));
    let file = start(&machine, &node, &run).await;
    machine.runtime.running("task").await.exit(0);
    let end = machine.reported(&run, AllocClientStatus::Complete).await;
    lose_journal(&machine, node).await;

    machine.servers.assign(&[after(&run, &end)]);
    let node = machine.boot().await;
    assert_eq!(machine.reported(&run, AllocClientStatus::Complete).await.task_states, end.task_states);
    node.shutdown(false).await;

    // The new journal has it.
    machine.servers.assign(&[]);
    let node = machine.boot().await;
    removed(&node, &run).await;
    assert!(!file.exists());
    assert_eq!(result_names(&node, &run).await.unwrap(), ["rows"]);
    assert_eq!(machine.runtime.launched().len(), 1);
    node.shutdown(false).await;
}

#[tokio::test]
async fn files_that_nobody_knows_are_reported_and_return_with_their_allocation() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let web = testing::assignment("web");
    let file = start(&machine, &node, &web).await;
    let empty = machine.dir.path().join("alloc").join(pannier_model::AllocId(1).to_string());
    fs::create_dir_all(empty.join("alloc/logs")).unwrap();
    lose_journal(&machine, node).await;

    machine.servers.assign(&[]);
    let node = machine.boot().await;
    until(|| node.node().attributes.contains_key(UNCLAIMED_FILES)).await;
    let place = PathBuf::from(&*node.node().attributes[UNCLAIMED_FILES]);
    assert!(place.join(web.allocation.id.to_string()).join("alloc/data/rows").exists());
    assert!(!empty.exists());
    assert_eq!(fs::read_dir(place).unwrap().count(), 1);
    node.shutdown(false).await;

    let node = machine.boot().await;
    machine.servers.assign(std::slice::from_ref(&web));
    machine.reported(&web, AllocClientStatus::Running).await;
    assert!(file.exists());
    until(|| !node.node().attributes.contains_key(UNCLAIMED_FILES)).await;
    node.shutdown(true).await;
}

#[tokio::test]
async fn the_next_agent_finishes_a_removal() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let web = testing::assignment("web");
    let file = start(&machine, &node, &web).await;
    let obstacle = Protection::new([file.canonicalize().unwrap()]);
    machine.servers.assign(&[]);
    removed(&node, &web).await;
    assert!(file.exists());
    node.shutdown(false).await;

    drop(obstacle);
    let node = machine.boot().await;
    removed(&node, &web).await;
    assert_eq!(fs::read_dir(machine.dir.path().join("alloc")).unwrap().count(), 0);
    node.shutdown(false).await;
}
