//! Releases that do not fit on every node.

use super::{Fleet, stage};
use crate::View;
use pannier_model::fleet::Stage;
use pannier_model::project::PROJECT_KEY;
use pannier_model::{DeploymentStatus, JobType, MebiBytes, Node, NodeId};
use pannier_scheduler::InstanceState;
use pannier_state::Command;

/// The shops change one by one. The last one has 1,000 MiB, and its stage tolerates `max_failures`.
fn after_release(shops: u32, max_failures: u32, memory: u64) -> Fleet {
    let small = u128::from(shops - 1);
    let last = Stage { max_failures, ..stage("last", &[]) };
    let stages = if shops > 1 { vec![stage("pilot", &["shop0"]), last] } else { vec![last] };
    let mut fleet = Fleet::with(JobType::System, shops, 1, stages, &[], |job| {
        job.meta.insert(PROJECT_KEY.into(), "till".into());
        job.groups[0].tasks[0].resources.memory = MebiBytes(600);
        let update = job.groups[0].update.as_mut().unwrap();
        (update.max_parallel, update.auto_revert) = (1, false);
    });
    let mut node = Node::clone(fleet.state.node(NodeId(small)).unwrap());
    node.resources.memory = node.resources.reserved_memory + MebiBytes(1000);
    fleet.apply(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: fleet.now });
    fleet.job.groups[0].tasks[0].resources.memory = MebiBytes(memory);
    fleet.release("new");
    fleet
}

#[test]
fn a_node_without_room_fails_the_release_before_any_site_changes() {
    for shops in [1, 3] {
        let fleet = after_release(shops, 0, 1001);
        let deployment = fleet.deployment();
        assert_eq!((deployment.status, fleet.running("new")), (DeploymentStatus::Failed, vec![]));
        let lack = format!("site shop{} (memory: it asks for 1,001 MiB, and 1,000 MiB is free)", shops - 1);
        assert!(deployment.status_description.contains(&lack), "{}", deployment.status_description);
    }
}

#[test]
fn a_tolerated_node_without_room_keeps_its_instance_and_says_why() {
    let fleet = after_release(3, 1, 1001);
    assert_eq!(
        (fleet.deployment().status, fleet.running("new"), fleet.running("old")),
        (DeploymentStatus::Successful, vec![0, 1], vec![2])
    );
    let survey = pannier_scheduler::survey(&View(&fleet.state), fleet.state.job(&fleet.job.key).unwrap(), fleet.now);
    let small = survey.instances.iter().find(|instance| instance.node.id == NodeId(2)).unwrap();
    assert!(matches!(&small.state, InstanceState::Failed(cause) if cause.contains("does not fit")));
}

#[test]
fn the_room_of_the_old_instance_counts() {
    assert_eq!(after_release(3, 0, 1000).running("new"), [0, 1, 2]);
}

#[test]
fn a_taken_port_fails_the_release_and_auto_revert_leaves_all_sites_running() {
    let mut fleet = Fleet::new(JobType::System, 3, 1, vec![stage("pilot", &["shop0"])], &[]);
    let mut node = Node::clone(fleet.state.node(NodeId(2)).unwrap());
    node.resources.reserved_ports.push(81);
    fleet.apply(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: fleet.now });
    fleet.job.groups[0].networks[0].ports[0].static_port = Some(81);
    fleet.release("bad");
    assert!(fleet.reached.is_empty());
    assert_eq!(fleet.running("old"), [0, 1, 2]);
    assert_eq!(fleet.state.job(&fleet.job.key).unwrap().groups[0].networks[0].ports[0].static_port, Some(80));
}
