//! Tests of the stream of a batch's results, of a run's live output, and of the list of runs from the newest on.

use std::sync::Arc;

use axum::body::{Body, BodyDataStream};
use axum::http::{Method, StatusCode};
use futures_util::StreamExt as _;
use serde_json::Value;

use super::World;
use pannier_model::{JobKey, JobType, fixtures};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// The batch `b` has the queued runs `sweep/0` to `sweep/2`.
fn with_sweep() -> World {
    let world = World::new();
    let mut state = State::clone(&world.server.store.load());
    state.add_to_sweep("b", 0..3, None, Timestamp(1));
    world.server.store.publish(Arc::new(state), Vec::new(), true);
    world
}

fn end(world: &World, id: &str) {
    let key = JobKey::new("default", id);
    world.apply(Command::DeregisterJob { key, purge: true, evaluation: None, no_shutdown_delay: false, at: Timestamp(2), submitter: None });
}

/// The ID and the status in each line.
fn summary(text: &str) -> Vec<String> {
    let runs = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    runs.map(|run| format!("{} {}", run["ID"].as_str().unwrap(), run["Status"].as_str().unwrap())).collect()
}

async fn open(world: &World, path: &str) -> BodyDataStream {
    world.respond(Method::GET, path, Body::empty()).await.into_body().into_data_stream()
}

async fn next_lines(body: &mut BodyDataStream) -> Vec<String> {
    summary(std::str::from_utf8(&body.next().await.unwrap().unwrap()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn each_position_has_a_line_in_order() {
    let world = with_sweep();
    end(&world, "sweep/1");
    let reply = world.get("/v1/batch/b/results").await;
    assert_eq!(reply.header("content-type"), Some("application/x-ndjson"));
    assert_eq!(summary(&reply.text), ["sweep/0 queued", "sweep/1 cancelled", "sweep/2 queued"]);
    assert_eq!(reply.text.matches("\"Stdout\"").count(), 1);
    assert_eq!(summary(&world.get("/v1/batch/b/results?from=2").await.text), ["sweep/2 queued"]);
    assert_eq!(world.get("/v1/batch/other/results").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test(start_paused = true)]
async fn a_wait_keeps_the_order_and_then_sends_the_rest() {
    let world = with_sweep();
    let mut body = open(&world, "/v1/batch/b/results?wait=1m").await;
    end(&world, "sweep/0");
    end(&world, "sweep/2");
    assert_eq!(next_lines(&mut body).await, ["sweep/0 cancelled"]);
    assert_eq!(next_lines(&mut body).await, ["sweep/1 queued", "sweep/2 cancelled"]);
    assert!(body.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_follower_gets_each_run_once_when_it_ends() {
    let world = with_sweep();
    let mut body = open(&world, "/v1/batch/b/results?follow=true").await;
    for id in ["sweep/2", "sweep/0", "sweep/1"] {
        end(&world, id);
        assert_eq!(next_lines(&mut body).await, [format!("{id} cancelled")]);
    }
    assert!(body.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_run_without_a_record_has_a_line_that_says_so() {
    let world = with_sweep();
    end(&world, "sweep/0");
    world.apply(Command::ArchiveRuns { writes: Vec::new(), through: u64::MAX, kept: Vec::new() });
    let text = world.get("/v1/batch/b/results").await.text;
    assert_eq!(summary(&text), [" cancelled", "sweep/1 queued", "sweep/2 queued"]);
    assert!(text.lines().next().unwrap().contains("has expired"));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_agent_breaks_the_streams() {
    for path in ["/v1/batch/b/results?follow=true", "/v1/run/sweep/0/logs?follow=true"] {
        let world = with_sweep();
        let mut body = open(&world, path).await;
        world.stop.send_replace(true);
        assert!(body.next().await.unwrap().is_err(), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_output_of_a_run_that_never_starts_is_empty() {
    let world = with_sweep();
    assert_eq!(world.get("/v1/run/sweep/0/logs").await.text, "");
    assert_eq!(world.get("/v1/run/sweep/0/logs?type=both").await.status, StatusCode::BAD_REQUEST);
    let mut body = open(&world, "/v1/run/sweep/0/logs?follow=true").await;
    end(&world, "sweep/0");
    assert!(body.next().await.is_none());
}

#[tokio::test]
async fn the_newest_run_comes_first_whatever_its_id() {
    let world = with_sweep();
    for id in ["z", "a"] {
        world.register(fixtures::job(id, JobType::Batch, 1));
    }
    end(&world, "sweep/1");
    let mut ids = Vec::new();
    let mut token = Some(String::new());
    while let Some(next) = token {
        let reply = world.get(&format!("/v1/runs?reverse=true&per_page=2&next_token={next}")).await;
        ids.extend(reply.json().as_array().unwrap().iter().map(|run| run["ID"].as_str().unwrap().to_owned()));
        token = reply.header("x-nomad-nexttoken").map(str::to_owned);
    }
    assert_eq!(ids, ["a", "z", "sweep/2", "sweep/1", "sweep/0"]);
    assert_eq!(world.ids("/v1/runs?reverse=true&prefix=sw").await, ["sweep/2", "sweep/1", "sweep/0"]);
    assert_eq!(world.ids("/v1/runs?prefix=sw").await, ["sweep/0", "sweep/1", "sweep/2"]);
}
