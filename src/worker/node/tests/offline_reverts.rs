//! An update that fails while the servers are unreachable.

use std::fs;

use super::offline::lose_power_and_link;
use super::variables::{reader, rendered, subject, variable};
use super::*;
use pannier_model::StopReason;

const HOUR: Duration = Duration::from_secs(3600);

/// Version 1 is stable, and reads a variable. Version 2 stays undecided until its task ends.
fn placed(version: u64, previous: Option<&Assignment>) -> Assignment {
    let mut assignment = reader(|job| {
        job.version = version;
        job.job_modify_index = version;
        job.stable = version == 1;
        let group = &mut job.groups[0];
        group.update = Some(UpdateStrategy { auto_revert: true, min_healthy_time: HOUR, healthy_deadline: 2 * HOUR, ..Default::default() });
        group.restart.attempts = 0;
        group.ephemeral_disk.sticky = true;
        if version == 2 {
            group.tasks = vec![testing::task("new")];
        }
    });
    let row = Arc::make_mut(&mut assignment.allocation);
    row.mark_tied();
    if let Some(previous) = previous {
        row.create_index = previous.allocation.create_index + 1;
        row.history.previous = Some(previous.allocation.id);
    }
    assignment
}

fn updated(assignment: &Assignment) -> Assignment {
    let mut updated = stopped(assignment);
    Arc::make_mut(&mut updated.allocation).desired_description = StopReason::Updated.code().into();
    updated
}

#[tokio::test]
async fn node_goes_back_with_its_data_across_power_cuts_and_hands_over_to_the_servers() {
    let machine = Machine::new();
    let running = async |task: &str| tokio::time::timeout(6 * TIMEOUT, machine.runtime.running(task)).await.expect("the task starts");
    let sales = |node: &NodeHandle, owner: &Assignment| node.alloc_dir(owner.allocation.id).unwrap().join("alloc/data/sales");
    let old = placed(1, None);
    let new = placed(2, Some(&old));
    let node = machine.boot().await;
    machine.servers.data.send_modify(|data| drop(data.insert(subject(), (1, variable("cached")))));
    machine.servers.assign(std::slice::from_ref(&old));
    machine.reported(&old, AllocClientStatus::Running).await;
    machine.servers.assign(&[updated(&old), new.clone()]);
    machine.reported(&new, AllocClientStatus::Running).await;
    fs::write(sales(&node, &new), "1").unwrap();
    fs::remove_file(node.alloc_dir(old.allocation.id).unwrap().join("task/local/x")).unwrap();
    node.crash().await;
    lose_power_and_link(&machine);

    let node = machine.boot().await;
    running("new").await.exit(1);
    running("task").await;
    assert_eq!(rendered(&node, &old), "cached");
    assert_eq!(fs::read_to_string(sales(&node, &old)).unwrap(), "1");
    fs::write(sales(&node, &old), "2").unwrap();
    node.crash().await;
    lose_power_and_link(&machine);

    let node = machine.boot().await;
    let revived = running("task").await;
    assert!(machine.runtime.find("new").is_none());
    let restored = placed(1, Some(&new));
    machine.servers.assign(&[updated(&old), updated(&new), restored.clone()]);
    machine.servers.reachable.send_replace(true);
    node.registered().await;
    let report = machine.reported(&new, AllocClientStatus::Failed).await;
    assert!(report.client_description.contains("rolled back to version 1"), "{}", report.client_description);
    machine.reported(&restored, AllocClientStatus::Running).await;
    assert!(!revived.is_running());
    assert_eq!(fs::read_to_string(sales(&node, &restored)).unwrap(), "2");
    node.shutdown(false).await;
}
