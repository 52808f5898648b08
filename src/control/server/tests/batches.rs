//! Requests about batches. There is no node, so all runs wait.

use super::*;
use pannier_model::batch::BatchLimits;
use pannier_model::run::RunCounts;
use pannier_state::requests::batches::{BatchDispatched, CancelBatch, DispatchBatch, RetryBatch};

async fn with_parent() -> Lone {
    let lone = Lone::start().await;
    let rules = Parameterized { payload: "required".into(), meta_required: Vec::new(), meta_optional: Vec::new(), max_running: Some(1) };
    lone.register(Job { parameterized: Some(rules), ..fixtures::job("sweep", JobType::Batch, 1) }).await;
    lone
}

fn sweep(payloads: &[&str]) -> DispatchBatch {
    let dispatches = payloads.iter().map(|text| DispatchInput { payload: text.as_bytes().to_vec(), ..DispatchInput::default() }).collect();
    DispatchBatch {
        key: JobKey::new("default", "sweep"),
        batch: None,
        dispatches,
        refused: Vec::new(),
        limits: BatchLimits::default(),
        submitter: None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_batch_has_the_same_runs_also_after_their_removal() {
    let lone = with_parent().await;
    let send = || Box::pin(request_id::scope(7, lone.server.dispatch_batch(sweep(&["a", "", "c"]))));
    let first = send().await.unwrap();
    assert_eq!(first.outcomes.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true]);
    for run in first.outcomes.iter().flatten() {
        lone.server.deregister_job(JobKey::new("default", run.job_id.clone()), true, false, None, None).await.unwrap();
    }
    assert_eq!(send().await.unwrap(), first);
    assert_eq!(lone.server.store().load().jobs().count(), 1);

    let keys = vec![("default".into(), first.batch.unwrap())];
    lone.server.propose(Command::ForgetBatches { keys }).await.unwrap();
    assert!(send().await.is_err());
    assert_eq!(lone.server.store().load().jobs().count(), 1, "no run starts again after the batch has expired");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_batch_takes_no_runs_and_is_retried_once() {
    let lone = with_parent().await;
    let server = &lone.server;
    let id = server.dispatch_batch(sweep(&["a", "b"])).await.unwrap().batch.unwrap();
    let more = DispatchBatch { batch: Some(id.clone()), ..sweep(&["c"]) };
    server.dispatch_batch(more.clone()).await.unwrap();
    let counts = || server.store().load().batch("default", &id).unwrap().counts;
    server.cancel_batch(CancelBatch { namespace: "default".into(), id: id.clone(), submitter: None }).await.unwrap();
    assert_eq!(counts(), RunCounts { cancelled: 3, ..RunCounts::default() });
    assert!(server.dispatch_batch(more).await.is_err());

    for (request, includes_cancelled, expected) in [(1, false, 0), (2, true, 3), (2, true, 3), (3, true, 0)] {
        let retry = RetryBatch { namespace: "default".into(), id: id.clone(), includes_cancelled, submitter: None };
        assert_eq!(Box::pin(request_id::scope(request, server.retry_batch(retry))).await.unwrap().retried, expected);
    }
    assert_eq!(counts(), RunCounts { queued: 3, ..RunCounts::default() });
    let payloads: Vec<u8> = server.store().load().jobs().filter(|job| !job.stop).flat_map(|job| job.payload.clone()).collect();
    assert_eq!(payloads, b"abc");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dispatches_get_their_jobs_at_once_unless_the_batch_has_a_limit() {
    let lone = with_parent().await;
    let limits = BatchLimits { max_running: std::num::NonZeroU32::new(1), max_failures: None };
    let first = lone.server.dispatch_batch(DispatchBatch { limits, ..with_tokens(&["a", "b"]) }).await.unwrap();
    let more = lone.server.dispatch_batch(DispatchBatch { batch: first.batch.clone(), ..sweep(&["c"]) }).await.unwrap();
    assert_eq!(more.outcomes[0].as_ref().unwrap().eval_id, None);
    let parent = JobKey::new("default", "sweep");
    assert_eq!(lone.server.store().load().children(&parent).count(), 1);
    assert_eq!(lone.server.store().load().waiting_runs_of(&parent), 2);

    let single = lone.server.dispatch_job(parent.clone(), with_tokens(&["b"]).dispatches.remove(0)).await.unwrap();
    assert_eq!(&*single.job_id, run_ids(&first)[1], "a single dispatch knows the token of a waiting run");
    lone.server.dispatch_batch(sweep(&["d", "e"])).await.unwrap();
    assert_eq!(lone.server.store().load().children(&parent).count(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_runs_get_records() {
    let lone = with_parent().await;
    lone.register(fixtures::job("once", JobType::Batch, 1)).await;
    lone.register(fixtures::job("web", JobType::Service, 1)).await;
    let has_run: Vec<bool> = lone.server.store().load().jobs().map(|job| job.run.is_some()).collect();
    assert_eq!(has_run, [true, false, false]);
}

fn with_tokens(tokens: &[&str]) -> DispatchBatch {
    let mut request = sweep(tokens);
    for (input, token) in request.dispatches.iter_mut().zip(tokens) {
        input.idempotency_token = Some((*token).into());
    }
    request
}

async fn send_tokens(lone: &Lone, tokens: &[&str]) -> BatchDispatched {
    Box::pin(lone.server.dispatch_batch(with_tokens(tokens))).await.unwrap()
}

fn run_ids(response: &BatchDispatched) -> Vec<&str> {
    response.outcomes.iter().map(|outcome| &*outcome.as_ref().unwrap().job_id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_names_only_a_batch_that_has_all_its_runs() {
    let lone = with_parent().await;
    let first = send_tokens(&lone, &["a"]).await;
    let extend = || Box::pin(request_id::scope(7, send_tokens(&lone, &["b", "a"])));
    let extended = extend().await;
    assert_eq!(extended.batch, first.batch);
    assert_eq!(extend().await, extended);

    let other = send_tokens(&lone, &["c"]).await;
    let mixed = send_tokens(&lone, &["a", "c", "d"]).await;
    assert_eq!(mixed.batch, None);
    assert_eq!(mixed.batches, [first.batch.clone(), other.batch, first.batch]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_hold_as_long_as_their_batch() {
    let lone = with_parent().await;
    let first = send_tokens(&lone, &["a", "b"]).await;
    for id in run_ids(&first) {
        lone.server.deregister_job(JobKey::new("default", id), true, false, None, None).await.unwrap();
    }
    assert_eq!(run_ids(&send_tokens(&lone, &["a", "b"]).await), run_ids(&first));

    let mut request = with_tokens(&["a"]);
    let single = lone.server.dispatch_job(request.key, request.dispatches.remove(0)).await.unwrap();
    assert!(single.eval_id.is_some(), "a single dispatch knows only the tokens of jobs");

    let keys = vec![("default".into(), first.batch.unwrap())];
    lone.server.propose(Command::ForgetBatches { keys }).await.unwrap();
    let later = send_tokens(&lone, &["a", "b"]).await;
    assert!(later.outcomes[1].as_ref().unwrap().eval_id.is_some());
    assert_eq!(later.batch, None, "the run of the single dispatch is in no batch");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_batch_is_not_joined_and_its_tokens_follow_a_retry() {
    let lone = with_parent().await;
    let first = send_tokens(&lone, &["a"]).await;
    let id = first.batch.clone().unwrap();
    lone.server.cancel_batch(CancelBatch { namespace: "default".into(), id: id.clone(), submitter: None }).await.unwrap();
    assert_eq!(send_tokens(&lone, &["a", "b"]).await.batch, None);

    let retry = RetryBatch { namespace: "default".into(), id, includes_cancelled: true, submitter: None };
    Box::pin(lone.server.retry_batch(retry)).await.unwrap();
    let again = send_tokens(&lone, &["a"]).await;
    assert_eq!(again.batch, first.batch);
    assert_ne!(run_ids(&again), run_ids(&first));
}
