//! The records of runs and the counts of batches, with the real scheduler.

use super::*;
use pannier_model::job::Parameterized;
use pannier_model::run::{BatchItem, RunCause, RunCounts, RunParameters, RunStatus};
use pannier_model::{EvalId, JobKey};
use pannier_state::runs::{NewRun, NewRuns};

fn once() -> Job {
    Job { run: Some(Arc::default()), ..job("once", JobType::Batch, vec![step("g", 1, &[])]) }
}

fn parent(max_running: Option<u32>, groups: Vec<TaskGroup>) -> Job {
    let rules = Parameterized { payload: "optional".into(), meta_required: Vec::new(), meta_optional: Vec::new(), max_running };
    Job { parameterized: Some(rules), ..job("sweep", JobType::Batch, groups) }
}

fn start(world: &mut World, parent: &Job, names: &[&str], repeats: Option<BatchItem>) {
    let mut runs = Vec::new();
    for (ordinal, name) in (0..).zip(names) {
        let id = format!("sweep/{name}").into();
        let parameters = RunParameters { id, ..RunParameters::default() };
        runs.push(NewRun { ordinal, parameters, eval_id: EvalId::random(), idempotency_token: None, repeats: repeats.clone() });
    }
    let runs = NewRuns {
        parent: Arc::new(parent.clone()),
        batch: "b".into(),
        creates_batch: true,
        refused: Vec::new(),
        runs,
        submitter: None,
        at: world.now,
        options: None,
    };
    world.state.must(Command::StartRuns { runs: Box::new(runs) });
    world.schedule();
}

fn sweep(names: &[&str]) -> (World, Job) {
    let mut world = World::new();
    let parent = parent(Some(1), vec![step("g", 1, &[])]);
    world.run(&parent);
    start(&mut world, &parent, names, None);
    (world, parent)
}

fn counts(world: &World) -> RunCounts {
    world.state.batch("default", "b").unwrap().counts
}

#[test]
fn each_run_of_a_job_leaves_one_record() {
    let mut world = World::new();
    let job = once();
    world.run(&job);
    world.succeed("g[0]");
    let first = world.state.run_record(world.job(&job)).unwrap();
    world.pass(5);
    world.stop(&job, false);
    world.run(&job);
    world.stop(&job, true);
    world.run(&job);
    world.fail("g[0]");
    world.collect_garbage();
    let statuses: Vec<_> = world.state.unarchived_runs().map(|(_, record)| record.status).collect();
    assert_eq!(statuses, [RunStatus::Succeeded, RunStatus::Cancelled, RunStatus::Failed]);
    assert_eq!(**world.state.unarchived_runs_from(&job.key).next().unwrap(), first);
    world.state.must(Command::ArchiveRuns { writes: Vec::new(), through: 2, kept: Vec::new() });
    assert_eq!(world.state.unarchived_runs_from(&job.key).count(), 1);
}

#[test]
fn a_batch_counts_the_newest_attempts_and_outlasts_its_jobs() {
    let (mut world, parent) = sweep(&["a", "b"]);
    world.fail("g[0]");
    world.succeed("g[0]");
    world.collect_garbage();
    assert_eq!(counts(&world), RunCounts { succeeded: 1, failed: 1, ..RunCounts::default() });
    assert_eq!(world.state.batch("default", "b").unwrap().failures[&RunCause::Other], 1);

    start(&mut world, &parent, &["c", "d"], Some(BatchItem { batch: "b".into(), position: 0, attempt: 1 }));
    assert!(world.state.job(&JobKey::new("default", "sweep/d")).is_none(), "an attempt is repeated once");
    assert!(garbage::batches::expired(&world.state, Duration::ZERO, world.now).is_empty());
    world.succeed("g[0]");
    assert_eq!(counts(&world), RunCounts { succeeded: 2, ..RunCounts::default() });
    assert_eq!(world.state.parent_runs(&parent.key).unwrap().counts, RunCounts { succeeded: 2, failed: 1, ..RunCounts::default() });

    assert!(garbage::batches::expired(&world.state, Duration::from_secs(1), world.now).is_empty());
    let keys = garbage::batches::expired(&world.state, Duration::ZERO, world.now);
    world.state.must(Command::ForgetBatches { keys });
    assert_eq!(world.state.batches().count(), 0);
}

#[test]
fn a_cancelled_batch_ends_with_its_last_task() {
    let (mut world, _) = sweep(&["a", "b", "c"]);
    world.succeed("g[0]");
    world.state.must(Command::CancelBatch { key: ("default".into(), "b".into()), submitter: None, at: world.now });
    world.state.execute(world.decide());
    assert_eq!(counts(&world), RunCounts { running: 1, succeeded: 1, cancelled: 1, ..RunCounts::default() });
    world.schedule();
    assert_eq!(counts(&world), RunCounts { succeeded: 1, cancelled: 2, ..RunCounts::default() });
    assert_eq!(world.state.allocations().count(), 2);
}

#[test]
fn only_a_purge_of_the_parent_cancels_waiting_runs() {
    let (mut world, parent) = sweep(&["a", "b", "c"]);
    world.stop(&parent, false);
    assert_eq!(counts(&world).queued, 2);
    world.stop(&parent, true);
    world.succeed("g[0]");
    assert_eq!(counts(&world), RunCounts { succeeded: 1, cancelled: 2, ..RunCounts::default() });
}

#[test]
fn the_workflows_of_a_batch_advance_at_the_same_time() {
    let mut world = World::new();
    let parent = parent(None, vec![step("first", 1, &[]), step("second", 1, &[after("first", None)])]);
    world.run(&parent);
    start(&mut world, &parent, &["a", "b"], None);
    for _ in 0..2 {
        world.report(&world.instance("first[0]"), AllocClientStatus::Complete, "");
    }
    world.schedule();
    assert_eq!(world.live(), "second[0] second[0]");
}
