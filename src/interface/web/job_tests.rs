//! What the pages of jobs and variables say, from prepared states and a fake history.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response};
use futures_util::FutureExt as _;
use serde_json::json;
use tower::ServiceExt as _;

use super::{ApiHandler, Site, Viewer, test_states};
use pannier_auth::{Loopback, Principal};
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::job::Periodic;
use pannier_model::{AllocClientStatus, ConfigValue, Deployment, DeploymentId, DeploymentStatus, Job, JobType, NodeId, Plan, fixtures};
use pannier_state::{Command, State, Store};
use pannier_util::clock::Timestamp;

/// Every job and allocation uses 120 MHz and 64 MiB.
fn measuring_api(state: &State) -> ApiHandler {
    let metrics = json!({"cpu": [100.0, null, 120.0], "memory": [0.0, null, 64 << 20]});
    let series = state
        .allocations()
        .map(|row| json!({"Namespace": "default", "JobID": &*row.job.key.id, "AllocID": row.id.to_string(), "Metrics": metrics}));
    let history =
        json!({"Start": Timestamp::now().seconds() - 60, "Step": 30, "Points": 3, "Series": series.collect::<Vec<_>>()}).to_string();
    Arc::new(move |request: Request<Body>| {
        let body = if request.uri().path() == "/v1/history" { history.clone() } else { "{}".to_owned() };
        async move { Response::new(Body::from(body)) }.boxed()
    })
}

async fn open_as(state: &State, api: ApiHandler, principal: Principal, path: &str) -> String {
    let site = Site::new(Store::new(state.clone()), api, Arc::new(|| Duration::ZERO), [1; 32], Arc::default());
    let request = Request::get(path).header("sec-fetch-dest", "document").extension(Viewer::without_token(principal));
    let response = super::router(site).oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    String::from_utf8(axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap().to_vec()).unwrap()
}

async fn open(state: &State, path: &str) -> String {
    open_as(state, measuring_api(state), Principal::Root, path).await
}

/// The text of a page, with single spaces in place of its tags.
fn text(page: &str) -> String {
    let parts = page.split('<').filter_map(|part| Some(part.split_once('>')?.1));
    parts.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ").replace("&quot;", "\"")
}

#[track_caller]
fn assert_says(page: &str, parts: &[&str]) {
    let text = text(page);
    for part in parts {
        assert!(text.contains(part), "{part:?} in {text}");
    }
}

fn shop(tag: &str, count: u32) -> Job {
    let mut job = fixtures::job("shop", JobType::Service, count);
    job.groups[0].tasks[0].config =
        ConfigValue::Map([("image".to_owned(), ConfigValue::String(format!("registry.test/shop:{tag}")))].into());
    Job { submitter: Some(Arc::new(Actor { name: "ci".into(), ..ActorKind::Token.into() })), ..job }
}

/// Eight instances of `shop` have stopped, and two run.
fn with_shop() -> State {
    let (mut state, at) = (State::default(), Timestamp::now());
    state.add_node(1, at);
    let job = state.register(shop("2.8", 2), at);
    state.execute(fixtures::placing(&job, NodeId(1), 0, 10, 7));
    for (id, index) in state.allocations().map(|row| (row.id, row.index)).collect::<Vec<_>>() {
        if index >= 2 {
            state.stop(id, at);
        }
        state.report(id, if index < 2 { AllocClientStatus::Running } else { AllocClientStatus::Complete }, at);
    }
    state
}

#[tokio::test]
async fn a_job_shows_its_image_and_usage_and_folds_earlier_instances() {
    let state = with_shop();
    let page = open(&state, "/ui/jobs/shop@default?range=24h").await;
    assert_says(&page, &["Image registry.test/shop: 2.8", "120 MHz now", "64 MiB now", "8 earlier instances, none failed", " 64 / "]);
    let (shown, folded) = page.split_once("<details class=\"fold\" id=\"earlier\">").unwrap();
    assert_eq!([shown, folded].map(|part| part.matches("<tr id=").count()), [2, 8]);
    assert!(page.contains("?range=24h\" aria-current") && page.contains(">v0</text>"), "{page}");
    assert_says(&open(&state, "/ui/jobs").await, &["shop: 2.8 120 64 MiB"]);
}

#[tokio::test]
async fn a_viewer_who_may_only_list_a_job_does_not_see_its_image() {
    let state = with_shop();
    let rules = "namespace \"default\" {\ncapabilities = [\"list-jobs\"]\njob \"other\" { policy = \"read\" }\n}";
    let page = open_as(&state, measuring_api(&state), Principal::with_rules(rules).unwrap(), "/ui/jobs").await;
    assert!(page.contains("shop@default") && !text(&page).contains("shop: 2.8"), "{page}");
}

#[tokio::test]
async fn a_parent_shows_its_batches() {
    let mut state = State::default();
    state.add_to_sweep("batch-1", 0..3, None, Timestamp::now());
    assert_says(&open(&state, "/ui/jobs/sweep@default").await, &["Batches", "batch-1 3 0 0 0 0"]);
}

#[tokio::test]
async fn a_batch_lists_its_failed_runs_in_pages_and_as_text() {
    let mut state = State::default();
    state.add_to_sweep("batch-1", 0..3, None, Timestamp::now());
    for path in ["/ui/jobs", "/ui/jobs/sweep/0@default"] {
        assert!(open(&state, path).await.contains("href=\"/ui/batches/batch-1@default\""), "{path}");
    }
    let api: ApiHandler = Arc::new(|request: Request<Body>| {
        let query = request.uri().query().unwrap();
        assert!(["batch=batch-1&", "status=failed&", "next_token=here&"].iter().all(|part| query.contains(part)), "{query}");
        let runs = json!([{
            "ID": "sweep/2", "Namespace": "default", "Status": "failed", "Message": "exit code 3", "Env": {"LINE": "<script>"},
            "Batch": {"ID": "batch-1", "Position": 2},
        }]);
        let response = Response::builder().header("x-nomad-nexttoken", "there").body(Body::from(runs.to_string())).unwrap();
        async move { response }.boxed()
    });
    let page = open_as(&state, api, Principal::Root, "/ui/batches/batch-1@default?status=failed&from=here").await;
    assert_says(&page, &["Queued 3", "2 sweep/2 LINE=&lt;script&gt; failed exit code 3"]);
    for part in ["href=\"/ui/jobs/sweep/2@default\"", "?status=failed&amp;from=there", "/ui/do/cancel-batch"] {
        assert!(page.contains(part), "{part} in {page}");
    }
}

#[tokio::test]
async fn the_list_of_jobs_finds_a_batch_and_offers_to_cancel_it() {
    let mut state = State::default();
    state.add_to_sweep("batch-1", 0..3, None, Timestamp::now());
    let page = open(&state, "/ui/jobs?q=batch-1").await;
    assert_says(&page, &["Batches", "batch-1 sweep 3 0 0 0 0"]);
    let all = open(&state, "/ui/jobs").await;
    assert!(all.find("/ui/batches/batch-1@default").unwrap() < all.find("<tr id=\"sweep/0@default\"").unwrap(), "{all}");
    assert!(page.contains("/ui/do/cancel-batch") && !page.contains("/ui/do/retry-batch"), "{page}");
}

#[tokio::test]
async fn jobs_are_scheduled_and_completed() {
    let (mut state, at) = (State::default(), Timestamp::now());
    state.add_node(1, at);
    let periodic =
        Periodic { enabled: true, specs: vec!["0 3 * * *".into()], prohibit_overlap: false, time_zone: "UTC".into(), max_running: None };
    state.register(Job { periodic: Some(periodic), ..fixtures::job("nightly", JobType::Batch, 1) }, at);
    let run = state.register(Job { parent_id: Some("nightly".into()), ..fixtures::job("nightly/periodic-1", JobType::Batch, 1) }, at);
    state.execute(fixtures::placing(&run, NodeId(1), 0, 1, 7));
    let id = state.allocations().next().unwrap().id;
    state.report(id, AllocClientStatus::Complete, at);
    for path in ["/ui/jobs", "/ui/jobs/nightly@default"] {
        let page = open(&state, path).await;
        assert_says(&page, &["scheduled, next at 03:00 UTC", "last run completed", "nightly/periodic-1 completed"]);
        assert!(!["template", "dead"].iter().any(|word| text(&page).contains(word)), "{page}");
    }
    for status in ["template", "scheduled"] {
        assert_eq!(open(&state, &format!("/ui/jobs?status={status}")).await.matches("<tr id=").count(), 1, "{status}");
    }
    assert_says(&open(&state, &format!("/ui/allocations/{id}")).await, &["[0] completed"]);
    assert_says(&open(&state, "/ui/jobs/nightly@default").await, &["Metrics all runs"]);

    // A failed run counts until a later one has ended.
    for (number, status) in [(2, AllocClientStatus::Failed), (3, AllocClientStatus::Complete)] {
        let run = Job { parent_id: Some("nightly".into()), ..fixtures::job(&format!("nightly/periodic-{number}"), JobType::Batch, 1) };
        let run = state.register(run, at);
        state.execute(fixtures::placing(&run, NodeId(1), 0, 1, number * 100));
        let id = state.allocations_of_job(&run.key).next().unwrap().id;
        state.report(id, status, at);
        let page = text(&open(&state, "/ui/").await);
        assert_eq!(page.contains("failing"), status == AllocClientStatus::Failed, "{page}");
    }
}

#[tokio::test]
async fn the_runs_of_images_count_as_failing_only_while_they_have_a_condition() {
    let mut state = State::default();
    let at = Timestamp::now();
    state.add_node(1, at);
    for (number, status) in [(1_u128, AllocClientStatus::Failed), (2, AllocClientStatus::Failed), (3, AllocClientStatus::Complete)] {
        let mut run = Job { run: Some(Arc::default()), ..fixtures::job(&format!("run-{number}-00000000000a"), JobType::Batch, 1) };
        run.groups[0].reschedule.attempts = 0;
        let run = state.register(run, at);
        state.execute(fixtures::placing(&run, NodeId(1), 0, 1, number * 100));
        let id = state.allocations_of_job(&run.key).next().unwrap().id;
        state.report(id, status, at);
        let page = open(&state, "/ui/").await;
        if status == AllocClientStatus::Failed {
            assert_says(&page, &["Job run-* has a failed run", "Jobs 1 failing", "of 1 healthy 1 failing"]);
        } else {
            assert_says(&page, &["No problems"]);
            assert!(!text(&page).contains("failing"), "{page}");
        }
    }
}

#[tokio::test]
async fn versions_say_what_became_of_them_and_broken_ones_are_not_offered() {
    use DeploymentStatus::{Failed, Successful};
    let (mut state, at) = (State::default(), Timestamp::now());
    let restored = Job { submitter: Some(Arc::new(ActorKind::AutoRevert.into())), ..shop("1", 1) };
    let steps = [
        (shop("1", 1), Successful),
        (shop("2", 1), Failed),
        (restored, Successful),
        (shop("1", 3), Successful),
        (shop("3", 3), Failed),
        (shop("4", 3), Successful),
    ];
    for (job, status) in steps {
        let job = state.register(job, at);
        let deployment = Deployment {
            id: DeploymentId(job.version.into()),
            job: job.reference(),
            job_create_index: job.create_index,
            progress: None,
            groups: Default::default(),
            status,
            status_description: "Failed due to progress deadline".into(),
            create_index: 0,
            modify_index: 0,
            create_time: at,
            modify_time: at,
        };
        state.execute(Plan { new_deployments: vec![deployment], created_at: at, ..Plan::default() });
        state.must(Command::SetJobStability { key: job.key.clone(), version: job.version, stable: status == Successful });
    }
    let page = open(&state, "/ui/jobs/shop@default/versions").await;
    assert_says(
        &page,
        &[
            "Version 4 failed image 3 · token \"ci\"",
            "Version 3 stable web 1 → 3",
            "Version 2 stable rollback to v0 · automatic",
            "Version 1 failed, rolled back image 2",
            "Failed due to progress deadline",
        ],
    );
    let offered: Vec<u64> = (0..6).filter(|number| page.contains(&format!("Roll back to version {number}"))).collect();
    assert_eq!(offered, [0, 2, 3]);
    assert_says(&open(&state, "/ui/jobs/shop@default").await, &["v1 failed, rolled back image 2 token \"ci\""]);
}

#[tokio::test]
async fn local_users_are_offered_variables_only_where_a_token_can_exist() {
    let state = test_states::small("web");
    for (user, is_offered) in [(Loopback::User, true), (Loopback::StandaloneUser, false)] {
        let page = open_as(&state, measuring_api(&state), Principal::Loopback(user), "/ui/variables").await;
        assert_eq!([page.contains("/ui/do/edit-variable"), page.contains("only root may")], [is_offered, !is_offered], "{page}");
    }
}

#[tokio::test]
async fn a_node_that_does_not_answer_holds_up_no_page() {
    let state = test_states::small("web");
    let id = state.allocations().find(|row| row.client_status == AllocClientStatus::Running).unwrap().id;
    let silent: ApiHandler = Arc::new(|_| std::future::pending().boxed());
    let pages = [
        ("/ui/jobs".to_owned(), "Waiting for the measurements"),
        ("/ui/jobs/web@default".to_owned(), "Waiting for the measurements"),
        ("/ui/jobs/web@default/logs".to_owned(), "The logs cannot be read"),
        (format!("/ui/allocations/{id}"), "Waiting for the measurements"),
        (format!("/ui/allocations/{id}/fs"), "the node does not answer"),
        ("/ui/routes".to_owned(), "There are no routes"),
        ("/ui/volumes".to_owned(), "There are no volumes"),
    ];
    let opened = pages.iter().map(|(path, _)| open_as(&state, Arc::clone(&silent), Principal::Root, path));
    for (page, (_, expected)) in futures_util::future::join_all(opened).await.iter().zip(&pages) {
        assert_says(page, &[expected]);
    }
}

#[tokio::test]
async fn failed_runs_count_as_the_job_that_launched_them() {
    let mut state = State::default();
    let at = Timestamp::now();
    state.add_node(1, at);
    state.add_to_sweep("batch-1", 0..2, None, at);
    let runs: Vec<_> = state.jobs().filter(|job| job.dispatched).cloned().collect();
    for (run, seed) in runs.iter().zip([100, 200]) {
        state.execute(fixtures::placing(run, NodeId(1), 0, 1, seed));
        let id = state.allocations_of_job(&run.key).next().unwrap().id;
        state.report(id, AllocClientStatus::Failed, at);
    }
    assert_says(&open(&state, "/ui/").await, &["Jobs 1 failing", "Jobs 0 of 1 healthy"]);
}
