//! A job gives its submitter no rights that it lacks, and shows its passwords to nobody else.

use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use super::limited_rights::{get, send};
use super::{World, escape};
use crate::MISSING_CAPABILITY_HEADER;
use pannier_model::container::ONE_OFF_KEY;
use pannier_model::project::PROJECT_KEY;
use pannier_model::task::Artifact;
use pannier_model::{ConfigValue, Job, JobType, fixtures};

const WRITE: &str = r#"namespace "default" { policy = "write" }"#;

fn with(capability: &str) -> String {
    format!(r#"namespace "default" {{ policy = "write" capabilities = ["{capability}"] }}"#)
}

fn body(job: &Job) -> Value {
    json!({"Job": crate::jobs::json::to_value(job), "Diff": true})
}

fn map(entries: &[(&str, ConfigValue)]) -> ConfigValue {
    ConfigValue::Map(entries.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect())
}

fn text(text: &str) -> ConfigValue {
    ConfigValue::String(text.to_owned())
}

fn raw_exec_job() -> Job {
    let mut job = fixtures::job("shop", JobType::Service, 1);
    let task = &mut job.groups[0].tasks[0];
    (task.driver, task.config) = ("raw_exec".into(), map(&[("command", text("/bin/true"))]));
    job
}

fn job_with_password(password: &str) -> Job {
    let mut job = fixtures::job("shop", JobType::Service, 1);
    let task = &mut job.groups[0].tasks[0];
    let auth = ConfigValue::List(vec![map(&[("username", text("me")), ("password", text(password))])]);
    (task.driver, task.config) = ("docker".into(), map(&[("image", text("shop:1")), ("auth", auth)]));
    task.artifacts.push(Artifact {
        source: format!("https://example.org/a?token={password}").into(),
        destination: "local".into(),
        mode: "any".into(),
        options: [].into(),
        headers: [("Authorization".into(), password.into())].into(),
        insecure: false,
    });
    job
}

#[tokio::test]
async fn every_way_to_run_a_version_needs_its_privileges() {
    let world = World::new();
    world.register(raw_exec_job());
    world.service("shop");
    let (job, version) = (body(&raw_exec_job()), json!({"JobVersion": 0, "Stable": true}));
    for (path, body) in [("/revert", &version), ("/stable", &version), ("/plan", &job), ("", &job)] {
        let path = format!("/v1/job/shop{path}");
        let denied = send(&world, WRITE, Method::PUT, &path, body.clone()).await;
        let missing = r#"use-raw-exec for job "shop" in namespace "default""#;
        assert_eq!((denied.status, denied.header(MISSING_CAPABILITY_HEADER.as_str())), (StatusCode::FORBIDDEN, Some(missing)), "{path}");
        assert!(denied.text.contains(&format!(".driver needs {missing}")), "{}", denied.text);
        let allowed = send(&world, &with("use-raw-exec"), Method::PUT, &path, body.clone()).await;
        assert_ne!(allowed.status, StatusCode::FORBIDDEN, "{path}");
    }
}

#[tokio::test]
async fn a_command_in_a_task_without_isolation_needs_its_own_capability() {
    let world = World::new();
    world.node(1);
    world.place(&world.register(raw_exec_job()), 1, 1, 100);
    let exec = format!("/v1/client/allocation/{}/exec", world.ids("/v1/allocations").await[0]);
    for path in [exec.as_str(), "/v1/job/shop/action"] {
        let everywhere = WRITE.replace("default", "*");
        for (rules, status) in [(everywhere, StatusCode::FORBIDDEN), (with("alloc-node-exec"), StatusCode::BAD_REQUEST)] {
            assert_eq!(get(&world, &rules, path).await.status, status, "{path} {rules}");
        }
    }
}

#[tokio::test]
async fn a_command_in_a_task_with_host_paths_needs_one_of_two_capabilities() {
    let world = World::new();
    world.node(1);
    let mut job = fixtures::job("shop", JobType::Service, 1);
    let task = &mut job.groups[0].tasks[0];
    (task.driver, task.config) =
        ("docker".into(), map(&[("image", text("shop:1")), ("volumes", ConfigValue::List(vec![text("/srv:/srv")]))]));
    world.place(&world.register(job), 1, 1, 100);
    let exec = format!("/v1/client/allocation/{}/exec", world.ids("/v1/allocations").await[0]);
    assert_eq!(get(&world, WRITE, &exec).await.status, StatusCode::FORBIDDEN);
    for capability in ["use-host-paths", "alloc-node-exec"] {
        assert_eq!(get(&world, &with(capability), &exec).await.status, StatusCode::BAD_REQUEST, "{capability}");
    }
}

#[tokio::test]
async fn names_with_slashes_do_not_reach_the_variables_of_another_job() {
    let world = World::new();
    world.service("bank");
    world.service("team/web");
    let rules = r#"namespace "default" { policy = "write" job "bank" { policy = "deny" } job "team/web" { policy = "deny" } }"#;
    // The group of each job is `web`.
    for (id, status) in [("bank/web", StatusCode::FORBIDDEN), ("team", StatusCode::FORBIDDEN), ("bank/other", StatusCode::OK)] {
        let reply = send(&world, rules, Method::PUT, "/v1/jobs", body(&fixtures::job(id, JobType::Service, 1))).await;
        assert_eq!(reply.status, status, "{id}: {}", reply.text);
    }
}

#[tokio::test]
async fn diffs_and_filters_do_not_tell_a_password() {
    let world = World::new();
    world.node(1);
    world.register(job_with_password("hunter1"));
    world.place(&world.register(job_with_password("hunter2")), 1, 1, 100);
    let planner = r#"namespace "default" { policy = "read" capabilities = ["plan-job"] }"#;
    let guess = r#"any TaskGroups as g { any g.Tasks as t { any t.Artifacts as a { a.GetterSource matches "hunter" } } }"#;
    for (rules, is_shown) in [(planner, false), (WRITE, true)] {
        let plan = send(&world, rules, Method::PUT, "/v1/job/shop/plan", body(&fixtures::job("shop", JobType::Service, 1))).await;
        for reply in [plan, get(&world, rules, "/v1/job/shop/versions?diffs=true").await] {
            assert_eq!((reply.status, reply.text.contains("hunter")), (StatusCode::OK, is_shown), "{}", reply.text);
        }
        for (list, filter) in [("jobs", guess.to_owned()), ("allocations", guess.replace("TaskGroups", "Job.TaskGroups"))] {
            let reply = get(&world, rules, &format!("/v1/{list}?filter={}", escape(&filter))).await;
            assert_eq!((reply.status, reply.text.contains("shop")), (StatusCode::OK, is_shown), "{}", reply.text);
        }
    }
    let hidden = get(&world, planner, "/v1/job/shop").await.json();
    let again = world.put("/v1/jobs", json!({ "Job": hidden })).await;
    assert!(again.status == StatusCode::BAD_REQUEST && again.text.contains("<redacted>"), "{}", again.text);
}

#[tokio::test]
async fn a_reader_sees_no_file_that_compose_has_sent() {
    let with_file = |key: &str, content: &str| {
        let mut job = fixtures::job("shop", JobType::Service, 1);
        job.meta.insert(key.into(), "shop".into());
        let mut json = crate::jobs::json::to_value(&job);
        json["TaskGroups"][0]["Tasks"][0]["Templates"] = json!([{"DestPath": "local/binds/config/db.yml", "EmbeddedTmpl": content}]);
        json!({"Job": json, "Diff": true, "Submission": {"Source": content, "Format": "hcl2"}})
    };
    let reader = r#"namespace "default" { policy = "read" capabilities = ["plan-job"] }"#;
    for (key, is_hidden) in [(PROJECT_KEY, true), (ONE_OFF_KEY, true), ("written_by_hand", false)] {
        let world = World::new();
        for content in ["hunter1", "hunter2"] {
            let reply = world.put("/v1/jobs", with_file(key, content)).await;
            assert_eq!(reply.status, StatusCode::OK, "{}", reply.text);
        }
        for (rules, is_shown) in [(reader, !is_hidden), (WRITE, true)] {
            let mut replies = vec![send(&world, rules, Method::PUT, "/v1/job/shop/plan", with_file(key, "other")).await];
            for path in ["", "/versions?diffs=true", "/submission?version=0"] {
                replies.push(get(&world, rules, &format!("/v1/job/shop{path}")).await);
            }
            for reply in replies {
                assert_eq!(reply.text.contains("hunter"), is_shown, "{key}: {}", reply.text);
            }
        }
        let mut read = get(&world, reader, "/v1/job/shop").await.json();
        read["Meta"] = Value::Null;
        let again = world.put("/v1/jobs", json!({ "Job": read })).await;
        assert_eq!(again.text.contains("<redacted>"), is_hidden, "{}", again.text);
    }
}
