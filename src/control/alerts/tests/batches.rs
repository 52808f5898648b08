//! A batch has one condition, from its first failure until a retry has succeeded.

use super::{at, cluster, crash, fail, key, kinds, place, report};
use crate::conditions::{Conditions, Observations, described_batch, end_note, is_critical};
use pannier_model::run::BatchItem;
use pannier_model::{AllocClientStatus, EvalStatus, Evaluation, Job, JobType, TaskRunState, TaskState, fixtures};
use pannier_state::{Command, State};

fn sweep(runs: u32) -> State {
    let mut state = cluster(&[]);
    state.add_to_sweep("batch-1", 0..runs, None, at(0));
    state
}

fn start(state: &mut State, id: &str) {
    let job = Job::clone(state.job(&key(id)).unwrap());
    place(state, &job);
    let evaluations = state.evaluations_of_job(&job.key).map(|row| Evaluation { status: EvalStatus::Complete, ..Evaluation::clone(row) });
    let evaluations = evaluations.collect();
    state.must(Command::UpsertEvaluations { evaluations });
}

fn succeed(state: &mut State, id: &str) {
    start(state, id);
    report(state, id, AllocClientStatus::Complete, TaskState { state: TaskRunState::Dead, ..TaskState::default() });
}

fn failed_sweep() -> State {
    let mut state = sweep(1);
    start(&mut state, "sweep/0");
    fail(&mut state, "sweep/0");
    state
}

fn found(state: &State) -> String {
    kinds(state, &Observations::default(), 10).join(" ")
}

#[test]
fn a_failure_is_listed_until_its_retry_has_succeeded() {
    let mut state = sweep(2);
    start(&mut state, "sweep/0");
    crash(&mut state, "sweep/0", 3);
    assert_eq!(found(&state), "", "the failure is not final");
    fail(&mut state, "sweep/0");
    assert_eq!(found(&state), "run-failed");
    succeed(&mut state, "sweep/1");
    assert_eq!(found(&state), "run-failed", "a later success changes nothing");
    state.add_to_sweep("batch-1", 2..3, Some(&BatchItem { batch: "batch-1".into(), position: 0, attempt: 1 }), at(0));
    assert_eq!(found(&state), "(run-failed)", "the alert stays open");
    succeed(&mut state, "sweep/2");
    assert_eq!(found(&state), "");
}

#[test]
fn a_cancellation_ends_the_condition() {
    let mut state = failed_sweep();
    let conditions = Conditions::list(&state, &Observations::default(), at(10));
    let condition = conditions.iter().next().unwrap();
    assert!(condition.cause.starts_with("1 of 1 runs of batch-1 failed"), "{}", condition.cause);
    assert_eq!(condition.commands[0], "pannier batch status batch-1");
    assert!(condition.cause.contains("`batch cancel` only dismisses this alert"), "{}", condition.cause);
    assert_eq!(described_batch(&state, condition, at(10)).map(|batch| &*batch.id), Some("batch-1"));
    state.must(Command::CancelBatch { key: ("default".into(), "batch-1".into()), submitter: None, at: at(5) });
    assert_eq!(found(&state), "");
    assert_eq!(end_note(&state, &Observations::default(), condition, at(10)), Some("the batch was cancelled"));
}

#[test]
fn several_failed_batches_are_counted() {
    let mut state = failed_sweep();
    state.add_to_sweep("batch-2", 1..2, None, at(5));
    start(&mut state, "sweep/1");
    fail(&mut state, "sweep/1");
    let conditions = Conditions::list(&state, &Observations::default(), at(10));
    let cause = &conditions.iter().next().unwrap().cause;
    assert!(cause.starts_with("2 batches have failed runs. In the newest, 1 of 1 runs of batch-2 failed"), "{cause}");
}

#[test]
fn a_later_successful_batch_ends_the_condition() {
    let mut state = failed_sweep();
    state.add_to_sweep("batch-2", 1..2, None, at(5));
    assert_eq!(found(&state), "run-failed");
    succeed(&mut state, "sweep/1");
    assert_eq!(found(&state), "");
}

#[test]
fn the_runs_of_images_share_one_condition() {
    let mut state = cluster(&[]);
    let ids = ["run-1-00000000000a", "run-2-00000000000b", "run-3-00000000000c"];
    for id in ids {
        let mut job = Job { run: Some(Default::default()), ..fixtures::job(id, JobType::Batch, 1) };
        job.groups[0].reschedule.attempts = 0;
        state.register(job, at(0));
    }
    for id in &ids[..2] {
        start(&mut state, id);
        fail(&mut state, id);
    }
    assert_eq!(found(&state), "run-failed");
    let conditions = Conditions::list(&state, &Observations::default(), at(10));
    assert_eq!(conditions.iter().next().unwrap().commands.last().unwrap(), "pannier job result run-2-00000000000b");
    let has_critical = |state: &State| Conditions::list(state, &Observations::default(), at(10)).iter().any(is_critical);
    assert!(!has_critical(&state));
    assert!(has_critical(&failed_sweep()));
    succeed(&mut state, ids[2]);
    assert_eq!(found(&state), "");
}

#[test]
fn a_longer_queue_adds_no_jobs_to_examine() {
    assert_eq!(sweep(200).sampled_jobs().count(), sweep(400).sampled_jobs().count());
}
