//! Allocations whose tasks were killed while the servers wait for their work.

use super::*;
use pannier_model::task_event::{EventBody, TaskEvent};
use pannier_model::{Lifecycle, LifecycleHook, Task, TaskRunState, TaskState, Text, event_kind};

/// Reports the allocation as complete, with these tasks killed. Returns the status that is stored.
fn end(world: &mut World, job: &Job, row: &Allocation, killed: &[&str]) -> AllocClientStatus {
    let at = world.now;
    let state = |task: &Task| -> (Text, TaskState) {
        let kind = if killed.contains(&&*task.name) { event_kind::KILLED } else { event_kind::TERMINATED };
        let body = EventBody { kind: kind.into(), message: "".into(), details: Default::default(), fails_task: false };
        let events = vec![TaskEvent { time: at, body: Arc::new(body) }];
        (task.name.clone(), TaskState { state: TaskRunState::Dead, events, ..TaskState::default() })
    };
    let mut updates = vec![AllocationUpdate {
        id: row.id,
        client_status: AllocClientStatus::Complete,
        client_description: "".into(),
        task_states: job.groups[0].tasks.iter().map(state).collect(),
        health: None,
        at,
        endpoints: Default::default(),
        outputs: Default::default(),
    }];
    crate::allocations::fail_interrupted(&world.state, &mut updates);
    let evaluations = crate::allocations::evaluations_after(&world.state, &updates, at);
    world.state.must(Command::UpdateAllocations { updates, evaluations, at });
    world.state.allocation(row.id).unwrap().client_status
}

fn started(job: &Job) -> (World, Arc<Allocation>) {
    let mut world = World::new();
    world.run(job);
    let row = world.instance("a[0]");
    (world, row)
}

#[test]
fn a_killed_step_has_failed_however_often_its_node_reports() {
    let job = job("flow", JobType::Batch, vec![step("a", 1, &[]), step("b", 1, &[after("a", None)])]);
    let (mut world, row) = started(&job);
    for _ in 0..2 {
        assert_eq!(end(&mut world, &job, &row, &["main"]), AllocClientStatus::Failed);
        world.schedule();
        assert_eq!(world.steps(&job), "Failed Skipped");
    }
}

#[test]
fn a_stop_that_the_servers_know_is_no_failure_nor_is_that_of_a_service() {
    let batch = job("plain", JobType::Batch, vec![step("a", 1, &[])]);
    let (mut world, row) = started(&batch);
    world.state.stop(row.id, world.now);
    assert_eq!(end(&mut world, &batch, &row, &["main"]), AllocClientStatus::Complete);

    let service = job("web", JobType::Service, vec![fixtures::group("a", JobType::Service, 1)]);
    let (mut world, row) = started(&service);
    assert_eq!(end(&mut world, &service, &row, &["main"]), AllocClientStatus::Complete);
}

#[test]
fn sidecars_and_the_followers_of_a_leader_are_killed_in_a_successful_run() {
    for (has_leader, has_sidecar, killed, expected) in [
        (false, false, &["other"][..], AllocClientStatus::Failed),
        (false, true, &["other"][..], AllocClientStatus::Complete),
        (false, true, &["main", "other"][..], AllocClientStatus::Failed),
        (true, false, &["other"][..], AllocClientStatus::Complete),
        (true, false, &["main", "other"][..], AllocClientStatus::Failed),
    ] {
        let lifecycle = has_sidecar.then_some(Lifecycle { hook: LifecycleHook::Prestart, sidecar: true });
        let tasks = vec![Task { leader: has_leader, ..fixtures::task("main") }, Task { lifecycle, ..fixtures::task("other") }];
        let job = job("plain", JobType::Batch, vec![TaskGroup { tasks, ..step("a", 1, &[]) }]);
        let (mut world, row) = started(&job);
        assert_eq!(end(&mut world, &job, &row, killed), expected, "{has_leader} {has_sidecar} {killed:?}");
    }
}
