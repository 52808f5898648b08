//! Tests of queries for runs while their records move into segments, and of input files.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use super::Lone;
use crate::run_archive::controller::archive;
use pannier_model::run::RunStatus;
use pannier_model::run_archive::{RunOrder, RunPage, RunQuery, RunSegment};
use pannier_model::{AllocId, JobKey, JobType, NodeId, fixtures};
use pannier_rpc::LinkError;
use pannier_state::Table;

fn key(id: &str) -> JobKey {
    JobKey::new("default", id)
}

fn ids(page: &RunPage) -> Vec<&str> {
    page.records.iter().map(|record| &*record.key.id).collect()
}

async fn with_runs(ids: &[&str]) -> Lone {
    let lone = Lone::start().await;
    for id in ids {
        lone.register(fixtures::job(id, JobType::Batch, 1)).await;
    }
    lone
}

async fn purge(lone: &Lone, id: &str) {
    lone.server.deregister_job(key(id), true, false, None, None).await.unwrap();
}

/// The controller writes the first segment at once, and the next one an hour later. Only one archiver may run at a time.
pub(super) async fn archive_all(lone: &Lone) {
    let store = lone.server.store();
    let mut changes = store.watch_table(Table::UnarchivedRuns);
    let first_segment = changes.wait_for(|_| store.load().objects::<RunSegment>().next().is_some());
    tokio::time::timeout(Duration::from_secs(30), first_segment).await.unwrap().unwrap();
    Box::pin(archive(&lone.server)).await.unwrap();
}

async fn purge_and_archive(lone: &Lone, id: &str) {
    purge(lone, id).await;
    archive_all(lone).await;
    assert_eq!(lone.server.store().load().unarchived_runs().count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_have_each_run_once_while_records_move() {
    let lone = with_runs(&["a", "b", "c", "d"]).await;
    let page = |cursor| lone.server.list_runs(RunQuery { cursor, limit: 2, ..RunQuery::new("default") });
    purge_and_archive(&lone, "b").await;
    lone.register(fixtures::job("b", JobType::Batch, 1)).await;
    let first = page(None).await.unwrap();
    assert_eq!(ids(&first), ["a", "b"]);

    purge_and_archive(&lone, "b").await;
    purge(&lone, "c").await;
    let second = page(first.next).await.unwrap();
    assert_eq!(ids(&second), ["b", "c"]);
    assert_eq!(lone.server.find_run(&key("b")).await.unwrap().as_ref(), second.records.first());

    purge_and_archive(&lone, "a").await;
    let third = page(second.next).await.unwrap();
    assert_eq!(ids(&third), ["d"]);
    assert_eq!(third.next, None);
    assert_eq!(lone.server.list_runs(RunQuery::new("other")).await.unwrap(), RunPage::default());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_queries_that_need_a_missing_segment_report_it() {
    let lone = with_runs(&["a", "b", "c"]).await;
    let server = &lone.server;
    purge_and_archive(&lone, "c").await;
    for id in server.files.list().await.unwrap() {
        std::fs::remove_file(server.files.path(id)).unwrap();
    }
    let all = server.list_runs(RunQuery::new("default")).await.unwrap();
    assert_eq!((ids(&all), all.unreadable), (vec!["a", "b"], 1));
    assert!(server.find_run(&key("c")).await.is_err());
    assert_eq!(server.find_run(&key("d")).await.unwrap(), None);
    for query in [
        RunQuery { limit: 1, ..RunQuery::new("default") },
        RunQuery { job: Some("a".into()), ..RunQuery::new("default") },
        RunQuery { batch: Some("other".into()), ..RunQuery::new("default") },
        RunQuery { status: Some(RunStatus::Succeeded), ..RunQuery::new("default") },
    ] {
        assert_eq!(server.list_runs(query).await.unwrap().unreadable, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_run_does_not_pass_for_one_in_a_missing_segment() {
    let lone = with_runs(&["a"]).await;
    purge_and_archive(&lone, "a").await;
    lone.register(fixtures::job("a", JobType::Batch, 1)).await;
    purge_and_archive(&lone, "a").await;
    let newest = lone.server.store().load().objects::<RunSegment>().next_back().unwrap().file;
    std::fs::remove_file(lone.server.files.path(newest.id)).unwrap();
    assert!(lone.server.find_run(&key("a")).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_input_is_stored_whole_and_only_for_its_namespace() {
    let lone = Lone::start().await;
    let server = &lone.server;
    let upload =
        |last: io::Result<Bytes>| Box::pin(server.store_input("default".into(), 0, stream::iter([Ok(Bytes::from("ab")), last]).boxed()));
    assert!(upload(Err(io::Error::other("reset"))).await.is_err());
    assert_eq!(std::fs::read_dir(server.files.directory()).unwrap().count(), 0);

    let file = upload(Ok(Bytes::from("c"))).await.unwrap();
    let state = server.store().load();
    assert_eq!(state.input_file("default", &file.sha256).map(|stored| stored.bytes), Some(3));
    assert_eq!(state.input_file("other", &file.sha256), None);
    assert!(matches!(server.permitted_input(NodeId(1), AllocId(1), &file.sha256).await, Err(LinkError::Refused(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archived_runs_are_found_together_and_listed_newest_first() {
    let lone = with_runs(&["b", "d", "a", "c"]).await;
    purge_and_archive(&lone, "d").await;
    purge(&lone, "a").await;
    purge_and_archive(&lone, "b").await;
    let found = lone.server.find_runs(&["d", "x", "c", "b"].map(key)).await;
    let found: Vec<_> = found.iter().map(|record| record.as_ref().unwrap().as_ref().map(|record| &*record.key.id)).collect();
    assert_eq!(found, [Some("d"), None, Some("c"), Some("b")]);

    let page = |cursor| lone.server.list_runs(RunQuery { cursor, limit: 2, order: RunOrder::NewestFirst, ..RunQuery::new("default") });
    let first = page(None).await.unwrap();
    assert_eq!(ids(&first), ["c", "a"]);
    let second = page(first.next).await.unwrap();
    assert_eq!(ids(&second), ["d", "b"]);
    assert_eq!(second.next, None);
}
