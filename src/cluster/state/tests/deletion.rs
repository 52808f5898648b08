//! Which jobs and runs may be removed.

use crate::command::Collected;
use crate::runs::DeletedRuns;
use crate::{Command, State};
use pannier_model::{AllocClientStatus, AllocId, JobKey, JobType, NodeId, fixtures};
use pannier_util::clock::Timestamp;

const AT: Timestamp = Timestamp(1);

fn key(id: &str) -> JobKey {
    JobKey::new("default", id)
}

fn batch(namespace: &str, id: &str) -> DeletedRuns {
    DeletedRuns::Batch { namespace: namespace.into(), id: id.into() }
}

/// The job `work` with a running instance.
fn running(job_type: JobType) -> (State, AllocId) {
    let mut state = State::default();
    state.add_node(1, AT);
    let job = state.register(fixtures::job("work", job_type, 1), AT);
    state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 7));
    let id = state.allocations().next().unwrap().id;
    state.report(id, AllocClientStatus::Running, AT);
    (state, id)
}

/// The batch `first` has the runs 0 and 1, and the batch `second` has run 2.
fn two_batches() -> State {
    let mut state = State::default();
    state.add_to_sweep("first", 0..2, None, AT);
    state.add_to_sweep("second", 2..3, None, AT);
    state
}

fn is_collected(state: &mut State) -> bool {
    state.must(Command::CollectGarbage { collected: Collected { jobs: vec![key("work")], ..Collected::default() } });
    state.job(&key("work")).is_none()
}

#[test]
fn a_job_is_collected_only_if_it_is_still_dead_and_nothing_of_it_runs() {
    let mut pending = State::default();
    pending.register(fixtures::job("work", JobType::Service, 1), AT);
    assert!(!is_collected(&mut pending));

    let (mut state, id) = running(JobType::Service);
    let key = key("work");
    state.must(Command::DeregisterJob { key, purge: false, evaluation: None, no_shutdown_delay: false, at: AT, submitter: None });
    state.stop(id, AT);
    assert!(!is_collected(&mut state));
    state.report(id, AllocClientStatus::Complete, AT);
    assert!(is_collected(&mut state));
}

#[test]
fn a_run_cannot_be_deleted_before_its_end() {
    let (mut state, id) = running(JobType::Batch);
    let run = DeletedRuns::Run(key("work"));
    assert!(state.check_deletion(&run).is_err());
    state.report(id, AllocClientStatus::Complete, AT);
    assert_eq!(state.check_deletion(&run), Ok(()));
}

#[test]
fn a_batch_cannot_be_deleted_before_its_end() {
    let mut state = two_batches();
    assert!(state.check_deletion(&batch("default", "first")).is_err());
    state.must(Command::CancelBatch { key: ("default".into(), "first".into()), submitter: None, at: AT });
    assert_eq!(state.check_deletion(&batch("default", "first")), Ok(()));
    assert!(state.check_deletion(&batch("default", "second")).is_err());
}

#[test]
fn a_deletion_covers_only_the_jobs_and_records_of_its_own_runs() {
    let state = two_batches();
    let records: Vec<_> = state.jobs().filter_map(|job| state.run_record(job)).collect();
    for (runs, expected) in [
        (DeletedRuns::Run(key("sweep/1")), &["sweep/1"][..]),
        (batch("default", "first"), &["sweep/0", "sweep/1"]),
        (batch("default", "second"), &["sweep/2"]),
        (batch("other", "first"), &[]),
    ] {
        let of_jobs: Vec<&str> = state.jobs_of_runs(&runs).map(|job| &*job.key.id).collect();
        assert_eq!(of_jobs, expected, "{runs:?}");
        let of_records: Vec<&str> = records.iter().filter(|record| runs.includes_record(record)).map(|record| &*record.key.id).collect();
        assert_eq!(of_records, expected, "{runs:?}");
    }
}
