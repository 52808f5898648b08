//! When moves start and end.

use std::sync::Arc;
use std::time::Duration;

use super::step::{Step, Wait};
use crate::{View, evaluation_of};
use pannier_model::allocation::DesiredTransition;
use pannier_model::policy::MigrateStrategy;
use pannier_model::rebalance::{Rebalance, Skip, Stage};
use pannier_model::{
    AllocClientStatus, AllocId, AllocationUpdate, EvalTrigger, JobKey, JobType, NodeId, TaskRunState, TaskState, fixtures,
};
use pannier_scheduler::budget::Obstacle;
use pannier_scheduler::{Scheduler, plan_rebalance};
use pannier_state::objects::Write;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

const START: Timestamp = Timestamp(1_000_000_000_000);

fn step(state: &State, run: &Rebalance, now: Timestamp) -> Step {
    super::step::step(state, run, &Default::default(), now)
}

fn after(seconds: u64) -> Timestamp {
    START + Duration::from_secs(seconds)
}

fn run_since(state: &mut State, id: AllocId, at: Timestamp) {
    let task = TaskState { state: TaskRunState::Running, started_at: Some(at), ..TaskState::default() };
    let update = AllocationUpdate {
        id,
        client_status: AllocClientStatus::Running,
        client_description: "".into(),
        task_states: [("main".into(), task)].into_iter().collect(),
        health: None,
        at,
        endpoints: Default::default(),
        outputs: Default::default(),
    };
    state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at });
}

/// Six instances on the first of three nodes, and a run with four moves.
fn cluster(max_parallel: u32) -> (State, Rebalance) {
    let mut state = State::default();
    (1..=3).for_each(|node| state.add_node(node, Timestamp(1)));
    let mut job = fixtures::job("a", JobType::Service, 6);
    (job.groups[0].migrate, job.groups[0].update) = (Some(MigrateStrategy { max_parallel, ..MigrateStrategy::default() }), None);
    let job = state.register(job, Timestamp(1));
    state.execute(fixtures::placing(&job, NodeId(1), 0, 6, 7));
    for id in state.allocations().map(|row| row.id).collect::<Vec<_>>() {
        run_since(&mut state, id, Timestamp(2));
    }
    let run = Rebalance { updated_at: START, ..plan_rebalance(&View(&state), false) };
    (state, run)
}

/// Starts the first move as the controller does, and returns the new instance.
fn start_first(state: &mut State, run: &mut Rebalance) -> AllocId {
    *run = step(state, run, START).run;
    state.must(Write::put(run.clone()).into());
    let evaluation = evaluation_of(state.job(&run.moves[0].job).unwrap(), EvalTrigger::AllocStop, START);
    let transitions = vec![(run.moves[0].alloc, DesiredTransition { migrate: true, ..DesiredTransition::default() })];
    state.must(Command::SetDesiredTransitions { transitions, evaluations: vec![evaluation.clone()], at: START });
    let plan = Scheduler::new().process(&View(state), &[Arc::new(evaluation)], 8, START);
    state.execute(plan);
    state.allocation(run.moves[0].alloc).unwrap().history.next.unwrap()
}

fn stages(run: &Rebalance) -> Vec<Stage> {
    run.moves.iter().map(|row| row.stage).collect()
}

#[test]
fn a_start_keeps_the_limit_and_is_repeated_if_its_second_write_was_lost() {
    let (state, run) = cluster(2);
    let first = step(&state, &run, START);
    assert_eq!((run.moves.len(), first.leave.len()), (4, 2));
    assert_eq!(step(&state, &first.run, after(1)).leave, first.leave);
}

#[test]
fn the_scheduler_takes_the_planned_node_and_the_next_move_waits_for_health() {
    let (mut state, mut run) = cluster(1);
    run.moves[0].target = NodeId(3);
    let new = start_first(&mut state, &mut run);
    assert_eq!(state.allocation(new).unwrap().node_id, NodeId(3));
    run_since(&mut state, new, after(1));
    state.report(run.moves[0].alloc, AllocClientStatus::Complete, after(1));
    let early = step(&state, &run, after(10));
    assert_eq!((early.leave.len(), early.next), (0, Some(after(11))));
    assert_eq!(stages(&step(&state, &run, after(11)).run)[..3], [Stage::Done, Stage::Moving(after(11)), Stage::Waiting]);
}

#[test]
fn a_new_instance_that_fails_or_is_late_ends_the_run() {
    let (mut state, mut run) = cluster(1);
    let new = start_first(&mut state, &mut run);
    let stopped = Stage::Skipped(Skip::Stopped);
    assert_eq!(stages(&step(&state, &run, after(300)).run), [Stage::Failed, stopped, stopped, stopped]);
    state.report(new, AllocClientStatus::Failed, after(1));
    assert_eq!(stages(&step(&state, &run, after(1)).run), [Stage::Failed, stopped, stopped, stopped]);
}

#[test]
fn moves_of_an_unhealthy_or_stopped_job_are_skipped() {
    let (mut state, run) = cluster(1);
    let stays = state.allocations().find(|row| run.moves.iter().all(|moved| moved.alloc != row.id)).unwrap().id;
    state.report(stays, AllocClientStatus::Failed, START);
    assert_eq!(stages(&step(&state, &run, after(299)).run), [Stage::Waiting; 4]);
    let wait = step(&state, &run, after(299)).waits.remove(&run.moves[0].alloc);
    assert!(matches!(wait, Some(Wait::Budget(Obstacle::Failed { .. } | Obstacle::Vacancy))), "{wait:?}");
    assert_eq!(stages(&step(&state, &run, after(300)).run), [Stage::Skipped(Skip::Unhealthy); 4]);
    let key = JobKey::new("default", "a");
    state.must(Command::DeregisterJob { key, purge: false, evaluation: None, no_shutdown_delay: false, at: START, submitter: None });
    assert_eq!(stages(&step(&state, &run, START).run), [Stage::Skipped(Skip::Outdated); 4]);
}
