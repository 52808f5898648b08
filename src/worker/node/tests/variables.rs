//! Tasks that read variables get current data, whatever the node has kept from earlier allocations.

use std::collections::BTreeMap;

use super::*;
use pannier_rpc::node_data::{Data, Subject, VariableEntry};
use pannier_util::clock::Timestamp;

pub fn variable(value: &str) -> Data {
    Data::Variables(vec![VariableEntry {
        namespace: "default".into(),
        path: "nomad/jobs/web".into(),
        create_index: 1,
        modify_index: 1,
        create_time: Timestamp(1),
        modify_time: Timestamp(1),
        items: BTreeMap::from([("v".to_owned(), value.to_owned())]),
    }])
}

pub fn subject() -> Subject {
    Subject::Variable { namespace: "default".into(), path: "nomad/jobs/web".into() }
}

pub fn reader(change: impl FnOnce(&mut Job)) -> Assignment {
    let mut job = testing::service_job("web");
    job.groups[0].tasks[0].templates = vec![template("{{ with nomadVar \"nomad/jobs/web\" }}{{ .v }}{{ end }}")];
    change(&mut job);
    testing::assignment_of(job)
}

pub fn rendered(node: &NodeHandle, assignment: &Assignment) -> String {
    std::fs::read_to_string(node.alloc_dir(assignment.allocation.id).unwrap().join("task/local/x")).unwrap()
}

/// Changes the data without waking the request that waits for it, like a response that is still on its way.
fn change_unnoticed(machine: &Machine, version: u64, new: Data) {
    machine.servers.data.send_if_modified(|data| {
        data.insert(subject(), (version, new));
        false
    });
}

#[tokio::test]
async fn a_new_allocation_gets_neither_a_kept_rejection_nor_a_kept_value() {
    for (kept, end) in
        [(Data::Refused("not for this task".into()), AllocClientStatus::Failed), (variable("old"), AllocClientStatus::Running)]
    {
        let machine = Machine::new();
        let node = machine.boot().await;
        let once = |job: &mut Job| job.groups[0].tasks[0].templates[0].once = true;
        let (first, second) = (reader(once), reader(once));
        change_unnoticed(&machine, 1, kept);
        machine.servers.assign(std::slice::from_ref(&first));
        machine.reported(&first, end).await;

        change_unnoticed(&machine, 2, variable("new"));
        machine.servers.assign(&[first, second.clone()]);
        machine.reported(&second, AllocClientStatus::Running).await;
        assert_eq!(rendered(&node, &second), "new");
        node.shutdown(true).await;
    }
}

#[tokio::test]
async fn a_task_restarts_with_kept_data_while_the_servers_are_away() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let web = reader(|_| ());
    change_unnoticed(&machine, 1, variable("kept"));
    machine.servers.assign(std::slice::from_ref(&web));
    machine.reported(&web, AllocClientStatus::Running).await;

    machine.servers.reachable.send_replace(false);
    std::fs::remove_file(node.alloc_dir(web.allocation.id).unwrap().join("task/local/x")).unwrap();
    machine.runtime.running("task").await.exit(1);
    machine.runtime.running("task").await;
    assert_eq!(rendered(&node, &web), "kept");
    node.shutdown(false).await;
}

#[tokio::test]
async fn files_that_a_reboot_removed_are_rendered_again() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let web = reader(|job| {
        let template = &mut job.groups[0].tasks[0].templates[0];
        (template.destination, template.once) = ("secrets/keys/x".into(), true);
    });
    change_unnoticed(&machine, 1, variable("key"));
    machine.servers.assign(std::slice::from_ref(&web));
    machine.reported(&web, AllocClientStatus::Running).await;
    let keys = node.alloc_dir(web.allocation.id).unwrap().join("task/secrets/keys");
    node.shutdown(false).await;

    machine.reboot();
    pannier_files::removal::remove_tree(&keys).unwrap();
    let node = machine.boot().await;
    machine.runtime.running("task").await;
    assert_eq!(std::fs::read_to_string(keys.join("x")).unwrap(), "key");
    node.shutdown(true).await;
}
