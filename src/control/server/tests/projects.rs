//! Releases of a project without containers, which needs no node.

use super::*;
use pannier_model::project::{PROJECT_KEY, values_path};
use pannier_model::variable::Items;
use pannier_releases::{Change, Files, RollbackTarget, Submission, SubmittedJob};
use pannier_state::requests::RevertJob;

const PATH: &str = "nomad/jobs/shop/web";

fn key() -> JobKey {
    JobKey::new("default", "shop")
}

fn items(pairs: &[(&str, &str)]) -> Items {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn files(pairs: &[(&str, &str)]) -> Change {
    let mut job = fixtures::job("shop", JobType::Service, 0);
    job.meta.insert(PROJECT_KEY.into(), "shop".into());
    let variables = [(PATH.into(), items(pairs))].into();
    Change::Files(Box::new(Files { jobs: vec![SubmittedJob { job, source: None }], variables, ..Files::default() }))
}

async fn start() -> Lone {
    Lone::start_with(vec![Arc::new(SealKey::generate().unwrap())]).await
}

async fn until(server: &Server, holds: impl Fn(&State) -> bool) {
    let mut applied = server.store().watch_applied();
    tokio::time::timeout(Duration::from_secs(30), applied.wait_for(|_| holds(&server.store().load()))).await.unwrap().unwrap();
}

/// Returns the number of written jobs.
async fn release(server: &Server, change: Change) -> usize {
    let written = server.release_project(&key(), Submission::new(change)).await.unwrap();
    until(server, |state| state.latest_release(&key()).is_some_and(|latest| latest.phase.has_worked())).await;
    written.len()
}

async fn revert(server: &Server, version: u64) -> Items {
    let request = RevertJob { key: key(), version, enforce_prior: None, submitter: None, repeats_steps: false };
    Box::pin(server.revert_job(request)).await.unwrap();
    server.variable_items("default", PATH).unwrap().unwrap().1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revert_keeps_the_values_of_the_project_and_its_files_are_no_change_afterwards() {
    let lone = start().await;
    let server = &lone.server;
    let mark = || server.store().load().job(&key()).unwrap().groups[0].variable_mark();
    release(server, files(&[("KEY", "leaked")])).await;
    for mode in ["one", "two"] {
        release(server, files(&[("MODE", mode), ("project_KEY", "leaked")])).await;
    }
    release(server, Change::Values(items(&[("KEY", "fresh")]))).await;
    let before = mark();
    for (version, mode) in [(2, "two"), (1, "one")] {
        let expected = [("MODE", mode), ("project_KEY", "fresh")];
        assert_eq!(revert(server, version).await, items(&expected));
        assert_eq!(mark() == before, mode == "two");
        assert_eq!(release(server, files(&expected)).await, 0);
    }
    assert_eq!(revert(server, 0).await, items(&[("KEY", "fresh")]));
    assert_eq!(server.variable_items("default", &values_path("shop")).unwrap().unwrap().1, items(&[("KEY", "fresh")]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_takes_values_back_only_if_they_are_the_last_change() {
    let lone = start().await;
    let server = &lone.server;
    let set = |value: &str| Change::Values(items(&[("KEY", value)]));
    let rollback = || Change::Rollback { target: RollbackTarget::Previous, repeats_steps: false };
    let held = |path: &str| server.variable_items("default", path).unwrap().unwrap().1;
    for mode in ["one", "two"] {
        release(server, files(&[("MODE", mode), ("KEY", "leaked")])).await;
    }
    for value in ["leaked", "fresh", "wrong"] {
        release(server, set(value)).await;
    }
    for mode in ["two", "one"] {
        release(server, rollback()).await;
        assert_eq!(held(PATH), items(&[("MODE", mode), ("KEY", "fresh")]));
        assert_eq!(held(&values_path("shop")), items(&[("KEY", "fresh")]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_releases_of_a_purged_project_are_deleted() {
    let lone = start().await;
    release(&lone.server, files(&[("MODE", "one")])).await;
    lone.server.deregister_job(key(), true, false, None, None).await.unwrap();
    until(&lone.server, |state| state.latest_release(&key()).is_none()).await;
}
