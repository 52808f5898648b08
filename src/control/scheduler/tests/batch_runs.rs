//! The runs of a batch: their spread, nodes that cannot start them, and runs that no node could hold.

use std::time::Duration;

use super::*;
use crate::{Backlog, RoundLimits};
use pannier_model::run::{BatchItem, RunSpec};
use pannier_model::start_failure::FailedStarts;
use pannier_model::{AllocClientStatus, AllocId, JobType, MegaHertz, NodeId, NodeStatus, TaskState, fixtures};

/// The compute of a node.
const WHOLE_NODE: u64 = 4000;

/// A run without retries.
fn batch_run(position: u32, cpu: u64) -> Job {
    let batch = Some(BatchItem { batch: "batch-1".into(), position, attempt: 1 });
    let run = Some(Arc::new(RunSpec { batch, ..RunSpec::default() }));
    let mut job = Job { run, ..fixtures::job(&format!("run-{position}"), JobType::Batch, 1) };
    let group = &mut job.groups[0];
    group.reschedule.attempts = 0;
    group.tasks[0].driver = "raw_exec".into();
    group.tasks[0].resources.cpu = MegaHertz(cpu);
    job
}

fn start(state: &mut FakeState, job: Job) -> Arc<Job> {
    let registered = state.register(job);
    run(state, &registered);
    registered
}

fn node_of(state: &FakeState, job: &Job) -> Option<u128> {
    state.live(&job.key).first().map(|row| row.node_id.0)
}

fn count_failures(state: &mut FakeState, node: u128, count: u32) {
    let starts = FailedStarts { count, last_at: NOW, last_allocation: AllocId(0), last_cause: "no such program".into() };
    state.failed_starts.insert(NodeId(node), starts);
}

/// Lets the allocation of the run fail, and decides on the run again. Returns the node of the failure.
fn fail(state: &mut FakeState, job: &Job, started_at: Option<Timestamp>) -> u128 {
    let row = first(state, job);
    let task = TaskState { failed: true, started_at, ..TaskState::default() };
    state.edit(row.id, |row| {
        row.client_status = AllocClientStatus::Failed;
        row.task_states = [("main".into(), task)].into_iter().collect();
    });
    if started_at.is_none() {
        count_failures(state, row.node_id.0, 1);
    }
    run(state, job);
    row.node_id.0
}

/// A scheduler with its backlog, as the leader has them.
#[derive(Default)]
struct Leader {
    scheduler: Scheduler,
    backlog: Backlog,
}

impl Leader {
    fn round(&mut self, state: &mut FakeState, due: &[Arc<Evaluation>], now: Timestamp) {
        self.scheduler.observe(state, &everything());
        let seed = u128::from(state.index) << 64;
        let outcome = self.scheduler.process_round(state, due, &mut self.backlog, RoundLimits::unlimited(), seed, now);
        let mut whole = Plan { created_at: now, id_seed: seed, ..Plan::default() };
        for (_, plan) in outcome.plans {
            whole.append(plan);
        }
        state.apply(&whole);
        for written in whole.evaluations.iter().filter(|row| row.status == EvalStatus::Blocked) {
            self.backlog.insert(&*state, &state.evaluations[&written.id]);
        }
    }
}

#[test]
fn runs_of_a_batch_are_spread_and_others_are_packed() {
    for (is_in_batch, expected) in [(true, [8, 8, 8]), (false, [0, 0, 24])] {
        let mut state = FakeState::new(3);
        for position in 0..24 {
            let mut job = batch_run(position, 100);
            job.run = job.run.filter(|_| is_in_batch);
            start(&mut state, job);
        }
        let mut counts = [1, 2, 3].map(|node| state.allocations.values().filter(|row| row.node_id == NodeId(node)).count());
        counts.sort_unstable();
        assert_eq!(counts, expected);
    }
}

#[test]
fn a_failed_start_waits_for_the_busy_node_and_uses_no_retry() {
    let mut state = FakeState::new(2);
    let (busy, repeated) = (start(&mut state, batch_run(0, WHOLE_NODE)), start(&mut state, batch_run(1, WHOLE_NODE)));
    let broken = fail(&mut state, &repeated, None);
    assert_eq!(node_of(&state, &repeated), None);
    assert_eq!(blocked(&state).len(), 1, "the run has not ended");

    state.edit(first(&state, &busy).id, |row| row.client_status = AllocClientStatus::Complete);
    run(&mut state, &repeated);
    let repetition = first(&state, &repeated);
    assert_ne!({ repetition.node_id.0 }, broken);
    assert!(repetition.history.previous.is_some() && repetition.history.reschedules.is_empty());
}

#[test]
fn a_failed_start_is_not_repeated_if_no_other_node_suits_the_run() {
    let mut state = FakeState::new(2);
    let mut tied = batch_run(0, 100);
    tied.constraints.push(testing::constraint("${node.unique.id}", "=", &NodeId(1).to_string()));
    let tied = start(&mut state, tied);
    assert_eq!(fail(&mut state, &tied, None), 1);
    assert_eq!(node_of(&state, &tied), None);
    assert!(blocked(&state).is_empty(), "the run has ended");
}

#[test]
fn a_start_that_fails_everywhere_is_tried_on_at_most_three_nodes() {
    for (nodes, starts) in [(1, 1), (2, 2), (10, 3)] {
        let mut state = FakeState::new(nodes);
        let job = start(&mut state, batch_run(0, 100));
        for _ in 0..starts {
            fail(&mut state, &job, None);
        }
        assert_eq!(node_of(&state, &job), None, "{nodes} nodes");
        assert!(blocked(&state).is_empty(), "{nodes} nodes");
    }
}

#[test]
fn a_program_that_has_started_is_not_repeated() {
    let mut state = FakeState::new(2);
    let job = start(&mut state, batch_run(0, 100));
    fail(&mut state, &job, Some(NOW));
    assert_eq!(node_of(&state, &job), None);
    assert!(blocked(&state).is_empty());
}

#[test]
fn a_broken_node_gets_only_other_work_until_its_pause_ends_or_all_have_failed() {
    for have_all_failed in [false, true] {
        let (mut state, mut leader) = (FakeState::new(2), Leader::default());
        count_failures(&mut state, 1, 3);
        let jobs = [batch_run(0, WHOLE_NODE), batch_run(1, WHOLE_NODE), Job { run: None, ..batch_run(2, WHOLE_NODE) }];
        let jobs = jobs.map(|job| state.register(job));
        let due = jobs.each_ref().map(|job| state.evaluation(job));
        leader.round(&mut state, &due, NOW);
        assert_eq!(jobs.each_ref().map(|job| node_of(&state, job)), [Some(2), None, Some(1)]);

        state.edit(first(&state, &jobs[2]).id, |row| row.client_status = AllocClientStatus::Complete);
        leader.round(&mut state, &[], NOW);
        assert_eq!(node_of(&state, &jobs[1]), None);
        let end_of_pause = NOW + Duration::from_secs(600);
        assert_eq!(leader.backlog.next_expiry(), Some(end_of_pause));

        if have_all_failed {
            count_failures(&mut state, 2, 1);
            leader.backlog.note_node(NodeId(2), state.index);
        }
        leader.round(&mut state, &[], if have_all_failed { NOW } else { end_of_pause });
        assert_eq!(node_of(&state, &jobs[1]), Some(1));
    }
}

#[test]
fn only_a_run_that_fits_on_no_empty_node_is_unplaceable() {
    let mut state = FakeState::new(1);
    start(&mut state, batch_run(0, WHOLE_NODE));
    let mut picky = batch_run(4, 100);
    picky.constraints.push(testing::constraint("${attr.kernel.name}", "=", "plan9"));
    let jobs = [batch_run(1, WHOLE_NODE), batch_run(2, WHOLE_NODE + 1), picky].map(|job| start(&mut state, job));
    let is_unplaceable = |state: &FakeState, job: &Job| blocked(state).iter().any(|row| row.job == job.key && row.is_unplaceable());
    assert_eq!(jobs.each_ref().map(|job| is_unplaceable(&state, job)), [false, true, true]);

    state.edit_node(1, |node| node.status = NodeStatus::Down);
    run(&mut state, &jobs[0]);
    assert!(!is_unplaceable(&state, &jobs[0]), "the node may come back");
}

#[test]
fn all_equal_runs_learn_that_a_node_could_hold_them() {
    let (mut state, mut leader) = (FakeState::new(0), Leader::default());
    let jobs = [0, 1, 2, 3].map(|position| state.register(batch_run(position, WHOLE_NODE)));
    let due = jobs.each_ref().map(|job| state.evaluation(job));
    leader.round(&mut state, &due, NOW);
    assert_eq!(blocked(&state).iter().filter(|row| row.is_unplaceable()).count(), 4);

    state.set_node(testing::node(1));
    leader.backlog.note_node(NodeId(1), state.index);
    leader.round(&mut state, &[], NOW);
    let later = NOW + Duration::from_secs(5);
    leader.backlog.refresh_reasons(later);
    leader.round(&mut state, &[], later);
    assert_eq!(blocked(&state).iter().map(|row| row.is_unplaceable()).collect::<Vec<_>>(), [false; 3]);
}
