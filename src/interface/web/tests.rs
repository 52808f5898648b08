//! Renders every page from an empty, a typical and a huge state, and with names that contain markup. Tests the forms against a fake API
//! that records its requests.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode, header};
use futures_util::FutureExt as _;
use serde_json::json;
use tower::ServiceExt as _;

use super::{ApiHandler, Site, Viewer, test_states};
use pannier_auth::Principal;
use pannier_model::endpoint::Endpoints;
use pannier_model::group::VolumeRequest;
use pannier_model::security::Access;
use pannier_model::standby::{Failover, Loss, LossEnd, Standby, StandbyPolicy};
use pannier_model::task_event::EventBody;
use pannier_model::{
    AllocClientStatus, AllocationUpdate, JobType, NodeId, TaskEvent, TaskRunState, TaskState, TaskStates, Volume, VolumeId, fixtures,
};
use pannier_state::objects::Write;
use pannier_state::{Command, State, Store};
use pannier_util::clock::Timestamp;

/// The quotes would also end an attribute value.
const HOSTILE: &str = "\"'><script>alert(1)</script>";

/// Size limit of a compressed page, in bytes.
const MAX_PAGE_SIZE: usize = 40_000;

/// Requests of the API as `METHOD target body`.
pub type ReceivedRequests = Arc<Mutex<Vec<String>>>;

/// A fake API that records requests and changes nothing. It refuses those that would need a real server.
fn recording_api(asked: &ReceivedRequests) -> ApiHandler {
    let asked = Arc::clone(asked);
    Arc::new(move |request: Request<Body>| {
        let asked = Arc::clone(&asked);
        async move {
            let (head, body) = request.into_parts();
            let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            asked.lock().unwrap().push(format!("{} {} {}", head.method, head.uri, String::from_utf8_lossy(&body)));
            let is_read = head.method == "GET";
            let response = if head.uri.path().starts_with("/v1/client/fs/stat/") {
                json!({"IsDir": head.uri.query() == Some("path=/")}).to_string()
            } else if head.uri.path().starts_with("/v1/client/fs/ls/") {
                json!([{"Name": HOSTILE.replace('/', "")}]).to_string()
            } else if let Some(response) =
                access_response(head.uri.path()).or_else(|| project_response(head.uri.path())).filter(|_| is_read)
            {
                response.to_string()
            } else if is_read {
                json!({"Versions": [{"Version": 1}, {"Version": 0}], "Diffs": [{"Type": "Edited", "ID": HOSTILE}]}).to_string()
            } else {
                "{}".to_owned()
            };
            Response::new(Body::from(response))
        }
        .boxed()
    })
}

/// Release 1 has succeeded, and release 2 is rolling out.
fn project_response(path: &str) -> Option<serde_json::Value> {
    let [first, second] = [(1, "succeeded"), (2, "rolling-out")].map(|(number, status)| {
        json!({
            "Number": number, "Status": status, "Description": HOSTILE, "Commit": HOSTILE, "Author": {"Name": HOSTILE}, "Outcome": HOSTILE,
            "Failure": {"Message": HOSTILE}, "Changes": [{"Service": HOSTILE, "Action": "replaced", "Details": [HOSTILE]}],
            "Files": [{"Name": HOSTILE, "Text": format!("services: {number}\n</textarea>{HOSTILE}")}],
        })
    });
    let status = json!({"Namespace": "default", "Name": HOSTILE, "CurrentRelease": 2, "LatestRelease": second});
    Some(match path.split('/').skip(2).collect::<Vec<_>>()[..] {
        ["projects"] => json!([status]),
        ["project", _] => status,
        ["project", _, "releases"] => json!([second, first]),
        ["project", "merged", "release", _] => json!({"Number": 2, "Files": [{"Name": "a.yaml"}, {"Name": "b.yaml"}]}),
        ["project", _, "release", "1"] => first,
        ["project", _, "release", "2"] => second,
        _ => return None,
    })
}

fn access_response(path: &str) -> Option<serde_json::Value> {
    let policy = json!({"Name": HOSTILE, "Description": HOSTILE, "Rules": HOSTILE, "JobACL": {"Namespace": HOSTILE}, "ModifyIndex": 1});
    let role = json!({"ID": "r", "Name": HOSTILE, "Description": HOSTILE, "Policies": [{"Name": HOSTILE}]});
    let record = json!({"Caller": {"Name": HOSTILE}, "Operation": HOSTILE, "Object": HOSTILE, "MissingCapability": HOSTILE});
    Some(match path {
        "/v1/acl/tokens" => json!([{"AccessorID": "t", "Name": HOSTILE, "Policies": [HOSTILE, "read"], "Roles": [role]}]),
        "/v1/acl/policies" => json!([policy]),
        "/v1/acl/roles" => json!([role]),
        "/v1/acl/role/r" => role,
        "/v1/audit" => json!({"Records": [record], "NextToken": "1", "Gaps": [{"Server": HOSTILE, "Reason": HOSTILE}]}),
        _ if path.starts_with("/v1/acl/policy/") => policy,
        _ => return None,
    })
}

pub fn site(state: State, asked: &ReceivedRequests) -> Arc<Site> {
    Site::new(Store::new(state), recording_api(asked), Arc::new(|| Duration::ZERO), [1; 32], Arc::default())
}

/// The viewer may do everything, unless the request names another one.
async fn send(site: &Arc<Site>, mut request: Request<Body>) -> (Response<()>, String) {
    request.extensions_mut().get_or_insert(Viewer::without_token(Principal::Root));
    let (head, body) = super::router(Arc::clone(site)).oneshot(request).await.unwrap().into_parts();
    let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
    (Response::from_parts(head, ()), String::from_utf8(body.to_vec()).unwrap())
}

async fn get(state: &State, path: &str) -> (StatusCode, String) {
    let site = site(state.clone(), &ReceivedRequests::default());
    let (response, body) = send(&site, Request::get(path).body(Body::empty()).unwrap()).await;
    if response.status() == StatusCode::OK {
        assert!(response.headers()[header::CONTENT_SECURITY_POLICY].to_str().unwrap().contains("frame-ancestors 'none'"), "{path}");
    }
    (response.status(), body)
}

fn usual() -> State {
    test_states::small("web")
}

/// Asserts that a page has no unescaped name, no inline script or style, and no duplicate id.
fn check(path: &str, page: &str) {
    assert!(!page.contains("<script>alert"), "{path}");
    let is_refused = |rest: &str| {
        let name = rest.trim_start_matches(|character: char| character.is_ascii_lowercase());
        name.starts_with("=\"") && (rest.starts_with("on") || rest.starts_with("style="))
    };
    assert!(!page.split(' ').any(is_refused), "{path}: an attribute holds a script or style");
    let ids: Vec<&str> = page.split(" id=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(ids.len(), ids.iter().collect::<BTreeSet<_>>().len(), "{path}: {ids:?}");
}

/// Addresses of this site that a page links to.
fn links(page: &str) -> Vec<String> {
    page.split("href=\"")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once('"')?.0.replace("&amp;", "&")))
        .filter(|link| link.starts_with("/ui/"))
        .collect()
}

#[tokio::test]
async fn every_link_leads_to_a_page_where_names_are_text() {
    for (state, least) in [(State::default(), 8), (usual(), 16), (test_states::small(HOSTILE), 16)] {
        let mut seen = BTreeSet::new();
        let mut next = vec!["/ui/".to_owned()];
        while let Some(path) = next.pop() {
            if !seen.insert(path.clone()) || ["/ui/assets/", "/ui/output/", "/download?"].iter().any(|kind| path.contains(kind)) {
                continue;
            }
            let (status, page) = get(&state, &path).await;
            assert_eq!(status, StatusCode::OK, "{path}");
            check(&path, &page);
            next.extend(links(&page));
        }
        assert!(seen.iter().filter(|path| !path.starts_with("/ui/docs")).count() >= least, "{seen:?}");
        assert!(pannier_manual::PAGES.iter().all(|page| seen.contains(&format!("/ui/docs/{}", page.name))), "{seen:?}");
    }
}

#[tokio::test]
async fn pages_of_a_huge_cluster_are_short() {
    let site = site(test_states::huge(), &ReceivedRequests::default());
    for path in [
        "/ui/",
        "/ui/projects",
        "/ui/jobs",
        "/ui/jobs?page=9&sort=-running",
        "/ui/jobs/job-0@default",
        "/ui/clients",
        "/ui/topology?job=job-0",
        "/ui/services",
        "/ui/routes",
        "/ui/events",
    ] {
        let (_, page) = send(&site, Request::get(path).body(Body::empty()).unwrap()).await;
        check(path, &page);
        let request = Request::get(path).header(header::ACCEPT_ENCODING, "gzip").body(Body::empty()).unwrap();
        let response =
            super::router(Arc::clone(&site)).layer(axum::Extension(Viewer::without_token(Principal::Root))).oneshot(request).await.unwrap();
        let size = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap().len();
        assert!(size <= MAX_PAGE_SIZE, "{path}: {size} bytes, of {} uncompressed", page.len());
    }
}

#[tokio::test]
async fn a_project_needs_no_main_job() {
    let mut global = fixtures::job("shop-global", JobType::System, 1);
    global.meta.insert(pannier_model::project::PROJECT_KEY.into(), "shop".into());
    let mut scheduled = fixtures::job("shop-run-report", JobType::Batch, 1);
    scheduled.meta.insert(pannier_model::container::ONE_OFF_KEY.into(), "shop".into());
    let specs = vec!["0 3 * * *".into()];
    scheduled.periodic =
        Some(pannier_model::job::Periodic { enabled: true, specs, prohibit_overlap: true, time_zone: "UTC".into(), max_running: None });
    for (job, expected) in [(global, "no container"), (scheduled, "0 3 * * *")] {
        let mut state = State::default();
        state.register(job, Timestamp(1));
        assert!(get(&state, "/ui/projects").await.1.contains("/ui/projects/shop@default"));
        let (_, page) = get(&state, "/ui/projects/shop@default").await;
        assert!(page.contains(expected) && !page.contains("scale-job"), "{page}");
    }
}

#[tokio::test]
async fn a_project_shows_the_conditions_of_its_own_volumes() {
    let now = Timestamp::now();
    let mut state = State::default();
    state.add_node(1, now);
    let mut job = fixtures::job("shop", JobType::Service, 1);
    job.meta.insert(pannier_model::project::PROJECT_KEY.into(), "shop".into());
    let request = VolumeRequest { name: "data".into(), kind: "host".into(), source: "shop_data".into(), ..VolumeRequest::default() };
    job.groups[0].volumes.insert("data".into(), request);
    for (id, name) in [(VolumeId(1), "shop_data"), (VolumeId(2), "bank_data")] {
        let loss = Loss { copied_at: now, last_seen_at: now, end: LossEnd::At(now) };
        let mut standby = Standby::new(StandbyPolicy::default(), id);
        standby.failovers.push(Failover { from: NodeId(2), from_name: "n2".into(), from_copy: 0, at: now, loss: Some(loss) });
        let volume = Volume::new(id, "default".into(), name.into(), NodeId(1), now);
        state.must(Write::put(Volume { standby: Some(standby.into()), ..volume }).into());
    }
    state.register(job, now);
    let (_, page) = get(&state, "/ui/projects/shop@default").await;
    assert!(page.contains("Volume shop_data has failed over"), "{page}");
    assert!(!page.contains("bank_data"), "{page}");
}

#[tokio::test]
async fn only_a_project_with_one_file_is_edited() {
    let (_, page) = get(&usual(), "/ui/jobs/run?from=web").await;
    assert!(page.contains("services: 2"), "{page}");
    let (_, page) = get(&test_states::small("merged"), "/ui/jobs/run?from=merged").await;
    assert!(page.contains("a.yaml, b.yaml") && !page.contains("<textarea"), "{page}");
}

#[tokio::test]
async fn only_the_failure_of_a_release_is_called_its_cause() {
    let (_, page) = get(&usual(), "/ui/projects/web@default/releases/2").await;
    assert_eq!(page.matches("Cause").count(), 1, "{page}");
}

#[tokio::test]
async fn services_have_the_addresses_of_their_instances() {
    let (_, page) = get(&usual(), "/ui/services").await;
    assert!(page.contains("<h2>web</h2>") && page.contains("web:80"), "{page}");
}

#[tokio::test]
async fn an_instance_that_waits_for_its_restart_does_not_run() {
    let mut state = usual();
    let id = state.allocations().find(|row| row.client_status == AllocClientStatus::Running).unwrap().id;
    let at = Timestamp::now();
    let details = [("start_delay".into(), "30000000000".into())].into();
    let body = Arc::new(EventBody { kind: "Restarting".into(), message: "".into(), details, fails_task: false });
    let task = TaskState { state: TaskRunState::Pending, restarts: 3, events: vec![TaskEvent { time: at, body }], ..TaskState::default() };
    let update = AllocationUpdate {
        id,
        client_status: AllocClientStatus::Running,
        client_description: "".into(),
        task_states: TaskStates::from_iter([("web".into(), task)]),
        health: None,
        at,
        endpoints: Endpoints::default(),
        outputs: Default::default(),
    };
    state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at });
    for path in [format!("/ui/allocations/{id}"), "/ui/jobs/web@default".to_owned()] {
        let (_, page) = get(&state, &path).await;
        let has_time = page.contains("restarted 3 times, next start <time") && page.contains(">in 2");
        assert!(page.contains("state bad\">restarting</span>") && has_time, "{page}");
    }
}

#[tokio::test]
async fn what_is_not_there_is_said_so() {
    for path in ["/ui/jobs/none@default", "/ui/allocations/x", "/ui/clients/x", "/ui/assets/x", "/ui/docs/x", "/ui/x", "/ui/jobs/none/logs"]
    {
        assert_eq!(get(&State::default(), path).await.0, StatusCode::NOT_FOUND, "{path}");
    }
    assert_eq!(get(&State::default(), "/").await.0, StatusCode::TEMPORARY_REDIRECT);
    let (_, index) = get(&usual(), "/ui/changes?index=0").await;
    assert_eq!(index, usual().index().to_string());
}

#[tokio::test]
async fn a_form_of_a_page_is_a_request_of_the_api() {
    let asked = ReceivedRequests::default();
    let site = site(usual(), &asked);
    let post = |name: &str, body: String| Request::post(format!("/ui/do/{name}")).body(Body::from(body)).unwrap();
    let (_, page) = send(&site, Request::get("/ui/servers").body(Body::empty()).unwrap()).await;
    let proof = page.split("name=\"proof\" value=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
    asked.lock().unwrap().clear();

    for wrong in ["", "proof=&", "proof=0123&"] {
        let (response, _) = send(&site, post("stop-job", format!("{wrong}namespace=default&job=web"))).await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN);
    }
    assert!(asked.lock().unwrap().is_empty(), "nothing is done for a form of another site");

    for (name, fields, expected, leads_to) in [
        ("stop-job", "namespace=prod&job=a%2Fb", "DELETE /v1/job/a%2Fb?namespace=prod ", "/ui/jobs/a/b@prod"),
        (
            "scale-job",
            "namespace=default&job=web&group=g&count=3",
            "PUT /v1/job/web/scale?namespace=default {\"Count\":3",
            "/ui/jobs/web@default",
        ),
        (
            "disable-node",
            "node=00000000-0000-0000-0000-000000000001",
            "PUT /v1/node/00000000-0000-0000-0000-000000000001/eligibility ",
            "/ui/clients/00000000-0000-0000-0000-000000000001",
        ),
        (
            "bring-back-node",
            "node=00000000-0000-0000-0000-000000000001",
            "PUT /v1/operator/rebalance {\"Pack\":false,\"DryRun\":false,\"KeepSingle\":true}",
            "/ui/clients/00000000-0000-0000-0000-000000000001",
        ),
        ("collect-garbage", "", "PUT /v1/system/gc ", "/ui/servers"),
    ] {
        let (response, text) = send(&site, post(name, format!("proof={proof}&form=1&{fields}"))).await;
        assert_eq!(
            (response.status(), response.headers().get(header::LOCATION).map(|to| to.to_str().unwrap())),
            (StatusCode::SEE_OTHER, Some(leads_to)),
            "{name}: {text}"
        );
        let last = asked.lock().unwrap().pop().unwrap();
        assert!(last.starts_with(expected), "{name}: {last}");
    }
    let (response, text) =
        send(&site, post("scale-job", format!("proof={proof}&form=1&namespace=default&job=web&group=g&count=many"))).await;
    assert_eq!(response.status(), StatusCode::BAD_REQUEST);
    assert!(text.contains("has to be a number"), "{text}");
}

#[tokio::test]
async fn without_a_leader_pages_say_how_old_they_are() {
    for (seconds, is_said) in [(1, false), (90, true)] {
        let staleness = Arc::new(move || Duration::from_secs(seconds));
        let site = Site::new(Store::new(usual()), recording_api(&ReceivedRequests::default()), staleness, [1; 32], Arc::default());
        let (_, page) = send(&site, Request::get("/ui/jobs").body(Body::empty()).unwrap()).await;
        assert_eq!(page.contains("no contact with a leader since"), is_said, "{page}");
    }
}

#[tokio::test]
async fn long_lists_have_parts_and_an_order() {
    let mut state = State::default();
    for number in 0..150 {
        state.register(fixtures::job(&format!("job-{number:03}"), JobType::Service, 1), Timestamp(number));
    }
    let (_, page) = get(&state, "/ui/jobs?q=job&sort=-job&page=2").await;
    let at = |text: &str| page.find(text).unwrap_or_else(|| panic!("{text} in {page}"));
    assert!(at("job-049@") < at("job-000@") && !page.contains("job-050@"));
    assert!(page.contains("101 to 150 of 150") && page.contains("/ui/jobs?q=job&amp;sort=-job&amp;page=1\""), "{page}");
}

#[tokio::test]
async fn a_terminal_opens_for_a_form_alone() {
    let asked = ReceivedRequests::default();
    let state = usual();
    let id = state.allocations().next().unwrap().id;
    let site = site(state, &asked);
    let (_, page) = send(&site, Request::get("/ui/servers").body(Body::empty()).unwrap()).await;
    let proof = page.split("name=\"proof\" value=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
    let form = format!("proof={proof}&form=1&allocation={id}&task=t&command=sh+-c+%27a+b%27");
    let (response, page) = send(&site, Request::post("/ui/do/open-terminal").body(Body::from(form)).unwrap()).await;
    assert_eq!(response.status(), StatusCode::OK, "{page}");
    assert!(page.contains("command=%5B%22sh%22%2C%22-c%22%2C%22a%20b%22%5D"), "{page}");
    let address = format!("/ui/terminal/{id}?task=t&command=%5B%22sh%22%5D&proof=");
    let (response, _) = send(&site, Request::get(address).body(Body::empty()).unwrap()).await;
    assert_eq!(response.status(), StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn a_viewer_with_a_token_is_not_asked_for_one() {
    let site = site(usual(), &ReceivedRequests::default());
    for token in [None, Some("secret".to_owned())] {
        let viewer = Viewer { principal: Principal::Root, token: token.clone(), has_session: false };
        let (_, page) = send(&site, Request::get("/ui/variables/new").extension(viewer).body(Body::empty()).unwrap()).await;
        assert_eq!(page.contains("Operator token"), token.is_none());
    }
}

#[tokio::test]
async fn a_viewer_is_offered_what_the_token_allows() {
    let site = site(usual(), &ReceivedRequests::default());
    for (access, job, node) in [(Access::Read, false, false), (Access::Submit, true, false), (Access::Manage, true, true)] {
        let viewer = Viewer { principal: Principal::Token(access), token: None, has_session: true };
        let ask = |path: &str| Request::get(path).extension(viewer.clone()).body(Body::empty()).unwrap();
        let (_, page) = send(&site, ask("/ui/jobs/web@default")).await;
        assert_eq!(page.contains("/ui/do/stop-job"), job, "{access:?}");
        let (_, page) = send(&site, ask("/ui/jobs/web@default/logs")).await;
        assert_eq!(page.contains("You may not read the output"), !job, "{access:?}");
        let (_, page) = send(&site, ask("/ui/clients/00000000-0000-0000-0000-000000000001")).await;
        assert_eq!(page.contains("/ui/do/drain-node"), node, "{access:?}");
    }
}

#[tokio::test]
async fn a_limited_viewer_has_a_start_page_and_no_link_to_a_denied_page() {
    let site = site(usual(), &ReceivedRequests::default());
    for (rules, expected) in [
        (r#"namespace "default" { job "web" { policy = "read" } }"#, "/ui/jobs/web@default"),
        (r#"namespace "default" { variables { path "*" { capabilities = ["list"] } } }"#, "/ui/variables"),
        (r#"node { policy = "read" }"#, "/ui/clients"),
    ] {
        let viewer = Viewer::without_token(Principal::with_rules(rules).unwrap());
        let ask = |path: &str| Request::get(path).extension(viewer.clone()).body(Body::empty()).unwrap();
        let offered = links(&send(&site, ask("/ui/")).await.1);
        assert!(offered.iter().any(|link| link == expected), "{rules}: {offered:?}");
        for link in offered {
            let (response, page) = send(&site, ask(&link)).await;
            assert!(response.status() == StatusCode::OK && !page.contains("action=\"/ui/login\""), "{rules}: {link}");
        }
    }
}

#[tokio::test]
async fn addresses_of_nomads_pages_lead_to_ours() {
    let site = site(usual(), &ReceivedRequests::default());
    for (path, target) in [
        ("/ui/jobs/web/deployments", "/ui/jobs/web@default"),
        ("/ui/jobs/web@default/allocations", "/ui/jobs/web@default"),
        ("/ui/jobs/", "/ui/jobs"),
        ("/ui/allocations/0a1b/server/logs", "/ui/allocations/0a1b"),
        ("/ui/clients/0a1b/monitor", "/ui/clients/0a1b"),
        ("/ui/servers/one.global", "/ui/servers"),
        ("/ui/evaluations", "/ui/events"),
    ] {
        let (response, _) = send(&site, Request::get(path).body(Body::empty()).unwrap()).await;
        assert_eq!(response.headers().get(header::LOCATION).map(|to| to.to_str().unwrap()), Some(target), "{path}");
    }
    assert_eq!(get(&usual(), "/ui/jobs/web/versions").await.0, StatusCode::OK);
}

#[tokio::test]
async fn the_topology_marks_a_job_in_clusters_of_any_size() {
    let mut state = usual();
    let mut nodes = 1;
    // With few nodes, both bars have a mark.
    for (size, marks) in [(1, 2), (100, 1), (600, 1)] {
        while nodes < size {
            nodes += 1;
            state.add_node(nodes, Timestamp(1));
        }
        let (_, page) = get(&state, "/ui/topology?job=web").await;
        assert!(page.contains(&format!("has instances on 1 of {size} nodes")), "{page}");
        assert_eq!(page.matches("cell marked").count(), marks, "{size}");
        assert!(!get(&state, "/ui/topology").await.1.contains("cell marked"));
    }
}

#[tokio::test]
async fn the_manual_can_be_searched() {
    let (_, page) = get(&State::default(), "/ui/docs?q=Cloud-Init").await;
    let first_result = page.split("href=\"/ui/docs/").nth(1).unwrap();
    assert!(first_result.starts_with("virtual-machines#section-") && !page.contains("/ui/docs/backup"), "{page}");
}
