//! Requests about batches of images. There is no node, so all runs wait.

use std::num::NonZeroU32;

use super::*;
use pannier_model::batch::BatchLimits;
use pannier_model::run::{RunCounts, RunParameters};
use pannier_state::requests::batches::{BatchRun, BatchStarted, CancelBatch, RetryBatch, RunSource, StartBatch};

fn template(priority: u8) -> Job {
    Job { priority, ..fixtures::job("template", JobType::Batch, 1) }
}

/// Each value is the token, the variable, the argument and the stdin of a run. One run at a time has a job.
fn sweep(values: &[&str]) -> StartBatch {
    let run_of = |value: &&str| {
        let text = Text::from(*value);
        let env = [("N".into(), text.clone())].into();
        let command = vec!["echo".into(), text.clone()];
        let parameters = RunParameters { env, command, stdin: value.as_bytes().to_vec(), ..RunParameters::default() };
        BatchRun { parameters, idempotency_token: Some(text) }
    };
    StartBatch {
        namespace: "default".into(),
        source: RunSource::Images(vec![template(50)]),
        batch: None,
        runs: values.iter().map(run_of).collect(),
        limits: BatchLimits { max_running: NonZeroU32::new(1), max_failures: None },
        submitter: None,
    }
}

async fn start(lone: &Lone, request: StartBatch) -> BatchStarted {
    Box::pin(lone.server.start_batch(request)).await.unwrap().unwrap()
}

fn key_at(lone: &Lone, batch: &str, position: u32) -> JobKey {
    JobKey::new("default", lone.server.store().load().batch_run_id("default", batch, position).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_request_and_a_known_token_start_nothing() {
    let lone = Lone::start().await;
    let send = || Box::pin(request_id::scope(7, start(&lone, sweep(&["a", "b"]))));
    let first = send().await;
    assert_eq!(send().await, first);
    let extended = start(&lone, sweep(&["c", "b"])).await;
    assert_eq!(extended.batch, first.batch);
    assert_eq!(extended.started, 1);

    let state = lone.server.store().load();
    assert_eq!(state.batch("default", &first.batch).unwrap().counts, RunCounts { queued: 3, ..RunCounts::default() });
    assert_eq!(state.batch_templates("default", &first.batch).len(), 1);
    assert_eq!(state.jobs().map(|job| job.is_image_run()).collect::<Vec<_>>(), [true]);
    assert!(key_at(&lone, &first.batch, 0) < key_at(&lone, &first.batch, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_run_refuses_the_whole_request() {
    let lone = Lone::start().await;
    let mut with_service = sweep(&["a", "b", "c"]);
    with_service.source = RunSource::Images(vec![template(50), fixtures::job("template", JobType::Service, 1)]);
    with_service.runs[2].parameters.template = 1;
    for (request, beginning) in [(with_service, "Runs[2]: "), (sweep(&["a", "a"]), "Runs[1]: ")] {
        let refusal = Box::pin(lone.server.start_batch(request)).await.unwrap().unwrap_err().to_string();
        assert!(refusal.starts_with(beginning), "{refusal}");
    }
    assert_eq!(lone.server.store().load().batches().count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_repeats_template_and_parameters() {
    let lone = Lone::start().await;
    let server = &lone.server;
    let mut request = sweep(&["a", "b", "c"]);
    request.source = RunSource::Images(vec![template(50), Job { node_pool: "other".into(), ..template(40) }]);
    request.runs[2].parameters.template = 1;
    let id = start(&lone, request).await.batch;
    let earlier = key_at(&lone, &id, 2);
    let before = server.store().load().job_of_waiting_run(&earlier).unwrap();

    let stopped = server.deregister_job(earlier.clone(), false, false, None, None).await.unwrap();
    assert_eq!(stopped.eval_id, None);
    server.cancel_batch(CancelBatch { namespace: "default".into(), id: id.clone(), submitter: None }).await.unwrap();
    let retry = RetryBatch { namespace: "default".into(), id: id.clone(), includes_cancelled: true, submitter: None };
    assert_eq!(Box::pin(server.retry_batch(retry)).await.unwrap().retried, 3);

    let after = server.store().load().job_of_waiting_run(&key_at(&lone, &id, 2)).unwrap();
    assert_ne!(after.key, earlier);
    assert_eq!(after.groups, before.groups);
    assert_eq!(&*after.node_pool, "other");
    assert_eq!(after.run.unwrap().stdin, b"c");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_known_token_with_other_work_is_refused() {
    let lone = Lone::start().await;
    start(&lone, sweep(&["a", "b"])).await;
    type Change = fn(&mut RunParameters);
    let changes: [(&str, Change); 3] =
        [("Command", |run| run.command.push("corrected".into())), ("Env", |run| run.env.clear()), ("Stdin", |run| run.stdin.push(b'!'))];
    for (field, change) in changes {
        let mut request = sweep(&["c", "a", "b"]);
        change(&mut request.runs[2].parameters);
        let refusal = Box::pin(lone.server.start_batch(request)).await.unwrap().unwrap_err().to_string();
        assert!(refusal.starts_with("Runs[2]: ") && refusal.contains(field), "{refusal}");
    }
    assert_eq!(lone.server.store().load().batches().map(|batch| batch.counts.total()).collect::<Vec<_>>(), [2]);
}
