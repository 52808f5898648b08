//! The admission of waiting runs and the halt of batches, with the real scheduler.

use std::num::NonZeroU32;

use super::*;
use pannier_model::batch::{BatchLimits, MAX_PENDING_JOBS};
use pannier_model::job::Parameterized;
use pannier_model::run::{BatchItem, RunCounts, RunParameters, RunStatus};
use pannier_model::run_archive::RunQuery;
use pannier_model::{EvalId, JobKey};
use pannier_state::Store;
use pannier_state::runs::{BatchOptions, NewRun, NewRuns};

fn key(number: u32) -> JobKey {
    JobKey::new("default", format!("sweep/run-{number:08x}"))
}

fn run(number: u32) -> NewRun {
    let parameters = RunParameters { id: key(number).id, ..RunParameters::default() };
    NewRun { ordinal: number, parameters, eval_id: EvalId(0), idempotency_token: None, repeats: None }
}

/// 0 means no limit.
fn limits(max_running: u32, max_failures: u32) -> BatchLimits {
    BatchLimits { max_running: NonZeroU32::new(max_running), max_failures: NonZeroU32::new(max_failures) }
}

fn with_parent(groups: Vec<TaskGroup>) -> (World, Job) {
    let rules = Parameterized { payload: "optional".into(), meta_required: Vec::new(), meta_optional: Vec::new(), max_running: None };
    let parent = Job { parameterized: Some(rules), ..job("sweep", JobType::Batch, groups) };
    let mut world = World::new();
    world.run(&parent);
    (world, parent)
}

fn add(world: &mut World, parent: &Job, runs: Vec<NewRun>, limits: BatchLimits) {
    let runs = NewRuns {
        parent: Arc::new(parent.clone()),
        batch: "b".into(),
        creates_batch: true,
        refused: Vec::new(),
        runs,
        submitter: None,
        at: world.now,
        options: Some(BatchOptions { limits, ..BatchOptions::default() }),
    };
    world.state.must(Command::StartRuns { runs: Box::new(runs) });
}

/// The runs are not scheduled yet.
fn sweep(runs: u32, limits: BatchLimits) -> (World, Job) {
    let (mut world, parent) = with_parent(vec![step("g", 1, &[])]);
    add(&mut world, &parent, (0..runs).map(run).collect(), limits);
    (world, parent)
}

fn counts(world: &World) -> RunCounts {
    world.state.batch("default", "b").unwrap().counts
}

fn status(world: &World, number: u32) -> RunStatus {
    world.state.recent_run(&key(number)).unwrap().status
}

fn cancel(number: u32, at: Timestamp) -> Command {
    Command::DeregisterJob { key: key(number), purge: false, evaluation: None, no_shutdown_delay: false, at, submitter: None }
}

/// The number of records in all pages.
fn count_records(state: &State, status: RunStatus) -> usize {
    let mut query = RunQuery { batch: Some("b".into()), status: Some(status), limit: 700, ..RunQuery::new("default") };
    let mut count = 0;
    loop {
        let page = state.search_runs(&query).into_page();
        count += page.records.len();
        query.cursor = page.next;
        if query.cursor.is_none() {
            return count;
        }
    }
}

#[test]
fn runs_are_admitted_by_priority_and_position_up_to_max_running() {
    let (mut world, parent) = with_parent(vec![step("g", 1, &[])]);
    let mut runs: Vec<NewRun> = (0..3).map(run).collect();
    runs[2].parameters.priority = Some(90);
    add(&mut world, &parent, runs, limits(1, 0));
    let submitted = world.state.index();
    world.schedule();
    assert_eq!(world.state.batch_wait(&key(1)).unwrap().queue_position, 2);
    for number in [2, 0, 1] {
        assert_eq!(world.live(), "g[0]");
        assert_eq!(world.instance("g[0]").job.key, key(number));
        assert_eq!(world.state.job(&key(number)).unwrap().job_modify_index, submitted, "its age counts from the request");
        world.succeed("g[0]");
    }
    assert_eq!(counts(&world), RunCounts { succeeded: 3, ..RunCounts::default() });
    assert_eq!(world.state.parent_runs(&parent.key).unwrap().counts, counts(&world));
}

#[test]
fn an_admitted_workflow_starts_its_steps() {
    let (mut world, parent) = with_parent(vec![step("first", 1, &[]), step("second", 1, &[after("first", None)])]);
    add(&mut world, &parent, (0..2).map(run).collect(), limits(1, 0));
    world.schedule();
    for name in ["first[0]", "second[0]", "first[0]", "second[0]"] {
        assert_eq!(world.live(), name);
        world.succeed(name);
    }
    assert_eq!(counts(&world), RunCounts { succeeded: 2, ..RunCounts::default() });
}

#[test]
fn a_long_queue_has_few_jobs_and_keeps_its_records_after_a_cancellation() {
    const RUNS: u32 = 3_500;
    let (mut world, _) = sweep(RUNS, limits(0, 0));
    let jobs = MAX_PENDING_JOBS as usize + 1;
    assert_eq!(world.state.jobs().count(), jobs);
    assert_eq!(count_records(&world.state, RunStatus::Queued), RUNS as usize);

    world.state.must(Command::CancelBatch { key: ("default".into(), "b".into()), submitter: None, at: world.now });
    assert_eq!(world.state.jobs().count(), jobs);
    assert_eq!(counts(&world), RunCounts { cancelled: RUNS, ..RunCounts::default() });
    assert_eq!(count_records(&world.state, RunStatus::Cancelled), RUNS as usize);
    assert!(world.state.is_run_without_job(&key(RUNS - 1)), "the last records wait for room in the archive");
    assert!(snapshot::decode(&snapshot::encode(&world.state).unwrap()).unwrap() == world.state);

    world.state.must(Command::ArchiveRuns { writes: Vec::new(), through: 1_000, kept: Vec::new() });
    assert_eq!(world.state.unarchived_run(&key(RUNS - 1)).unwrap().status, RunStatus::Cancelled);
}

#[test]
fn the_cancellation_of_a_waiting_run_wakes_its_watcher() {
    let (mut world, parent) = sweep(3, limits(1, 0));
    let store = Store::new(world.state.clone());
    let [own, other] = [1, 2].map(|number| store.watch_job(&key(number)));
    assert!(!world.state.has_run_ended(&key(1)));
    world.state.must(cancel(1, world.now));
    store.publish(Arc::new(world.state.clone()), Vec::new(), false);
    assert!(own.has_changed().unwrap());
    assert!(!other.has_changed().unwrap());
    assert!(world.state.has_run_ended(&key(1)));
    assert_eq!(status(&world, 1), RunStatus::Cancelled);

    world.schedule();
    world.stop(&parent, true);
    assert_eq!(status(&world, 2), RunStatus::Cancelled);
    assert_eq!(counts(&world), RunCounts { running: 1, cancelled: 2, ..RunCounts::default() });
}

#[test]
fn a_run_whose_id_was_taken_fails_alone() {
    let (mut world, _) = sweep(3, limits(1, 0));
    world.run(&job(&key(1).id, JobType::Batch, vec![step("other", 1, &[])]));
    world.succeed("g[0]");
    assert_eq!(counts(&world), RunCounts { running: 1, succeeded: 1, failed: 1, ..RunCounts::default() });
}

#[test]
fn a_batch_halts_again_after_a_retry() {
    let (mut world, parent) = sweep(5, limits(2, 1));
    world.state.must(cancel(4, world.now));
    world.schedule();
    let before = world.state.clone();
    world.fail("g[0]");
    assert!(world.state.batch("default", "b").unwrap().is_halted);
    assert_eq!(counts(&world), RunCounts { running: 1, failed: 1, cancelled: 3, ..RunCounts::default() });
    assert_eq!(world.state.runs_cancelled_by_halt("default", "b"), 2);
    assert_eq!(world.state.batch_positions_changed_since(&before, "default", "b").len(), 3);
    world.succeed("g[0]");

    let repetition = |position: u32| NewRun { repeats: Some(BatchItem { batch: "b".into(), position, attempt: 1 }), ..run(10 + position) };
    add(&mut world, &parent, vec![repetition(2), repetition(3)], limits(1, 0));
    world.schedule();
    assert!(!world.state.batch("default", "b").unwrap().is_halted, "the earlier failure does not count");
    let ids: Vec<_> = (1..6).map(|position| world.state.batch_run_id("default", "b", position)).collect();
    assert_eq!(ids, [Some(key(1).id), Some(key(12).id), Some(key(13).id), Some(key(4).id), None]);
    world.fail("g[0]");
    assert_eq!(status(&world, 13), RunStatus::Cancelled);
    assert!(world.state.batch("default", "b").unwrap().has_ended());
}

#[test]
fn a_halt_stops_the_jobs_that_have_not_started() {
    let (mut world, parent) = sweep(1, limits(0, 1));
    world.schedule();
    let without_nodes = Job { datacenters: vec!["nowhere".into()], ..parent };
    add(&mut world, &without_nodes, vec![run(1)], limits(0, 0));
    world.fail("g[0]");
    let record = world.state.recent_run(&key(1)).unwrap();
    assert_eq!(record.status, RunStatus::Cancelled);
    assert!(record.message.contains("halted"), "{}", record.message);
    assert_eq!(world.state.allocations().count(), 1);
}
