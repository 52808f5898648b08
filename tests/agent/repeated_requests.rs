//! Sends writes several times. A confirmed write must have had its effect, exactly once.

use std::collections::{BTreeMap, BTreeSet};

use pannier_api::routes::{self, ServedBy, Verb};
use pannier_kit::TestAgent;
use pannier_kit::sleepers::sleeper;
use serde_json::{Value, json};

use crate::access::{NODE, OTHER_REGION, SERVER, example, start_server};

/// An id as an agent chooses it. A second request with it is what a new leader gets after the old one has applied the first.
const OF_AGENT: &str = "pannier-agent-1";

/// The routes with PUT or DELETE that are carried out each time.
#[rustfmt::skip]
const UNRECORDED: &[&str] = &[
    // These change nothing.
    "/v1/jobs/parse", "/v1/jobs/statuses", "/v1/validate/job", "/v1/job/{*id}/plan", "/v1/apply/plan", "/v1/operator/snapshot/plan",
    "/v1/search", "/v1/search/fuzzy", "/v1/system/reconcile/summaries", "/v1/service/{name}/{id}", "/v1/agent/servers",
    "/v1/images/target", "/v1/client/images/missing/{namespace}", "/v1/client/results",
    // These are streams, or parts of an upload.
    "/v1/job/{*id}/action", "/v1/client/allocation/{id}/exec", "/v1/client/exec",
    "/v1/agent/program", "/v1/operator/upgrades/program",
    "/v1/client/images/upload/{namespace}", "/v1/inputs",
    // Only agents send these.
    "/v1/client/images/hold", "/v1/client/images/digest", "/v1/client/logs/copies", "/v1/client/volume/{id}/snapshots",
    "/v1/client/volume/{id}/pass",
    // Anybody may send these, so there is no caller to whom a response belongs.
    "/v1/acl/bootstrap", "/v1/acl/login", "/v1/acl/oidc/auth-url", "/v1/acl/oidc/complete-auth", "/v1/acl/token/onetime",
    "/v1/acl/token/onetime/exchange", "/v1/source/{name}/webhook",
];

fn send(agent: &TestAgent, id: &str, method: &str, path: &str, body: &Value) -> std::io::Result<(u16, String)> {
    agent.try_request_with(&format!("x-pannier-request-id: {id}\r\n"), method, path, &body.to_string())
}

#[track_caller]
fn confirmed(agent: &TestAgent, id: &str, method: &str, path: &str, body: &Value) -> Value {
    let (status, text) = send(agent, id, method, path, body).expect("a response");
    assert_eq!(status / 100, 2, "{method} {path}: {status} {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

/// A parameterized job whose runs are never placed.
fn template() -> Value {
    let mut job = sleeper("work", 1);
    job["Job"]["Type"] = json!("batch");
    job["Job"]["Datacenters"] = json!(["nowhere"]);
    job["Job"]["ParameterizedJob"] = json!({"MetaOptional": ["N"]});
    job
}

/// Every second run has a token of its own.
fn batch(count: usize) -> Value {
    let run = |number: usize| {
        let token = if number.is_multiple_of(2) { number.to_string() } else { String::new() };
        json!({"Meta": {"N": number.to_string()}, "IdempotencyToken": token})
    };
    json!({"Dispatches": (0..count).map(run).collect::<Value>()})
}

/// The parameter of each run, by its id.
fn runs(agent: &TestAgent) -> BTreeMap<String, Value> {
    let jobs = agent.get("/v1/jobs?prefix=work/&meta=true");
    jobs.as_array().expect("a list").iter().map(|job| (job["ID"].as_str().expect("an id").to_owned(), job["Meta"]["N"].clone())).collect()
}

#[test]
fn every_route_that_writes_refuses_the_id_of_another_request() {
    let agent = TestAgent::start();
    confirmed(&agent, "leader", "PUT", "/v1/jobs", &template());
    confirmed(&agent, "node", "PUT", "/v1/client/gc", &json!({}));
    let mut accepted = BTreeSet::new();
    for route in routes::all().filter(|route| route.verb != Verb::Get) {
        let id = if route.served_by == ServedBy::Leader { "leader" } else { "node" };
        let method = if route.verb == Verb::Put { "PUT" } else { "DELETE" };
        let path = format!("{}{OTHER_REGION}", example(route.template));
        let (status, _) = agent.try_request_with(&format!("x-pannier-request-id: {id}\r\n"), method, &path, "").unwrap();
        if status != 422 {
            accepted.insert(route.template);
        }
    }
    assert_eq!(accepted, UNRECORDED.iter().copied().collect());
}

/// Writes whose second execution would fail, or give another response.
fn writes() -> Vec<(&'static str, &'static str, Value)> {
    vec![
        ("PUT", "/v1/jobs", template()),
        ("PUT", "/v1/job/work/dispatch?idempotency_token=one", json!({})),
        ("PUT", "/v1/job/work/dispatch/batch", batch(4)),
        ("PUT", "/v1/var/new?cas=0", json!({"Items": {"a": "b"}})),
        ("PUT", "/v1/var/lock?lock-acquire", json!({"Lock": {"TTL": "1h"}})),
        ("PUT", "/v1/acl/role", json!({"Name": "readers", "Policies": [{"Name": "read"}]})),
        ("PUT", "/v1/operator/keyring/rotate", json!({})),
        ("PUT", "/v1/namespace/team", json!({"Name": "team"})),
        ("DELETE", "/v1/namespace/team", json!({})),
    ]
}

#[test]
fn a_repetition_gets_the_first_response_also_after_a_crash() {
    let (mut agent, _) = start_server();
    let mut writes = writes();
    writes.push(("PUT", "/v1/acl/token", json!({"Policies": ["read"]})));
    writes.push(("PUT", "/v1/operator/join-tokens", json!({"Role": "client"})));
    let send_all = |agent: &TestAgent| -> Vec<Value> {
        writes.iter().enumerate().map(|(id, (method, path, body))| confirmed(agent, &id.to_string(), method, path, body)).collect()
    };
    let first = send_all(&agent);
    agent.put("/v1/var/new", &json!({"Items": {"a": "later"}}));
    agent.kill_agent();
    agent.launch();
    assert_eq!(send_all(&agent), first);
    assert_eq!(runs(&agent).len(), 5);
    assert_eq!(agent.get("/v1/var/new")["Items"]["a"], "later");
}

#[test]
fn a_write_that_the_cluster_repeats_is_answered_with_what_exists() {
    let (agent, _) = start_server();
    for (number, (method, path, body)) in writes().iter().enumerate() {
        let send = || confirmed(&agent, &format!("{OF_AGENT}{number}"), method, path, body);
        assert_eq!(send(), send(), "{method} {path}");
    }
    assert_eq!(runs(&agent).len(), 5);
    let silence = || confirmed(&agent, OF_AGENT, "PUT", "/v1/alerts/silences", &json!({"Duration": "1h"}));
    assert_eq!(silence()["ID"], silence()["ID"]);
    let volume = json!({"Volume": {"Name": "data", "PluginID": "mkdir"}});
    let create = || confirmed(&agent, &format!("{OF_AGENT}-volume"), "PUT", "/v1/volume/host/create", &volume);
    assert_eq!(create()["Volume"]["ID"], create()["Volume"]["ID"]);
}

#[test]
fn a_repeated_start_may_wait_for_another_time() {
    let agent = TestAgent::start();
    confirmed(&agent, "template", "PUT", "/v1/jobs", &template());
    for (path, body) in [("/v1/runs", json!({"Job": "work"})), ("/v1/batches", json!({"Runs": [{"Job": "work"}]}))] {
        let start = |query: &str| confirmed(&agent, path, "POST", &format!("{path}{query}"), &body)["ID"].clone();
        let first = start("?wait=20ms");
        assert!(first.is_string(), "{path}");
        for query in ["?wait=20ms", "?wait=10ms", ""] {
            assert_eq!(start(query), first, "{path}{query}");
        }
        let (status, text) = send(&agent, path, "POST", &format!("{path}?wait=20ms"), &json!({})).expect("a response");
        assert_eq!(status, 422, "{path}: {text}");
    }
    assert_eq!(agent.get("/v1/runs").as_array().expect("a list").len(), 2);
}

#[test]
fn two_callers_can_use_the_same_id() {
    let (mut agent, _) = start_server();
    agent.put("/v1/jobs", &template());
    let other = agent.put("/v1/acl/token", &json!({"Policies": ["submit"]}));
    confirmed(&agent, "build-17", "PUT", "/v1/job/work/dispatch", &json!({}));
    other["SecretID"].as_str().unwrap().clone_into(&mut agent.token);
    confirmed(&agent, "build-17", "PUT", "/v1/job/work/dispatch", &json!({}));
    assert_eq!(runs(&agent).len(), 2);
}

#[test]
fn the_id_of_a_refused_request_is_free_for_the_corrected_one() {
    let agent = TestAgent::start();
    agent.put("/v1/jobs", &template());
    // Older agents choose ids of this form.
    let id = "0123456789abcdef0123456789abcdef";
    let status = |key: &str, value: &str| send(&agent, id, "PUT", "/v1/job/work/dispatch", &json!({"Meta": {key: value}})).unwrap().0;
    assert_eq!([status("misspelt", "1"), status("N", "1"), status("N", "2")], [400, 200, 422]);
    assert_eq!(runs(&agent).into_values().collect::<Vec<_>>(), ["1"]);
}

#[test]
fn a_batch_that_a_crash_interrupts_is_completed_by_its_repetition() {
    const COUNT: usize = 1000;
    const PATH: &str = "/v1/job/work/dispatch/batch";
    let mut agent = TestAgent::start_persistent(&format!("{SERVER}{NODE}"));
    agent.put("/v1/jobs", &template());
    std::thread::scope(|threads| {
        threads.spawn(|| send(&agent, "sweep", "PUT", PATH, &batch(COUNT)));
        agent.wait("the first run", || agent.get("/v1/jobs?prefix=work/&per_page=1") != json!([]));
        pannier_kit::signal(agent.pid(), "KILL");
    });
    agent.kill_agent();
    agent.launch();
    let response = confirmed(&agent, "sweep", "PUT", PATH, &batch(COUNT));
    let runs = runs(&agent);
    assert_eq!(runs.len(), COUNT);
    for number in 0..COUNT {
        let id = response["Dispatched"][number]["DispatchedJobID"].as_str().unwrap();
        assert_eq!(runs[id], number.to_string());
    }
}

#[test]
fn the_token_of_a_batch_counts_for_all_its_runs() {
    const PATH: &str = "/v1/job/work/dispatch/batch?idempotency_token=monday";
    let agent = TestAgent::start();
    agent.put("/v1/jobs", &template());
    let first = agent.put(PATH, &batch(4));
    assert_eq!(confirmed(&agent, "a new id", "POST", PATH, &batch(4)), first);
    assert_eq!(agent.try_request("PUT", PATH, &batch(5).to_string()).unwrap().0, 422);
    assert_eq!(runs(&agent).len(), 4);
}

#[test]
fn a_node_carries_out_a_repeated_write_once() {
    let agent = TestAgent::start();
    let rack = |name: &str| json!({"Meta": {"rack": name}});
    let first = confirmed(&agent, "one", "PUT", "/v1/client/metadata", &rack("a"));
    agent.put("/v1/client/metadata", &rack("b"));
    assert_eq!(confirmed(&agent, "one", "PUT", "/v1/client/metadata", &rack("a")), first);
    assert_eq!(agent.get("/v1/client/metadata")["Meta"]["rack"], "b");
}

/// A client that receives no response sends its request again with the same id.
#[test]
fn a_request_sent_twice_is_carried_out_once() {
    let agent = TestAgent::start();
    let send = |name: &str| {
        let response =
            agent.try_request_with(&format!("x-pannier-request-id: {name}\r\n"), "PUT", "/v1/jobs", &sleeper("twice", 0).to_string());
        let (status, text) = response.expect("an answer");
        assert_eq!(status, 200, "{text}");
        serde_json::from_str::<Value>(&text).expect("JSON")
    };
    let first = send("one");
    assert_eq!(send("one"), first);
    assert_ne!(send("two")["EvalID"], first["EvalID"]);
    assert_eq!(agent.get("/v1/job/twice/evaluations").as_array().expect("a list").len(), 2);
}

/// The write of a job's own variable takes two entries of the log, and the leader may change between them.
#[test]
fn a_write_sent_again_is_carried_out_if_only_the_former_items_were_recorded() {
    let agent = TestAgent::start();
    let path = "/v1/var/nomad/jobs/shop/g";
    let items = |password: &str| json!({"Items": {"PASSWORD": password}});
    let mut job = sleeper("shop", 0);
    let mark = agent.put(path, &items("first"))["ModifyIndex"].to_string();
    job["Job"]["TaskGroups"][0]["Tasks"][0]["Meta"] = json!({"compose_variables": mark});
    agent.put("/v1/jobs", &job);
    agent.put(path, &items("second"));
    // A write of the present items ends after the first entry, like an attempt that is interrupted.
    for password in ["second", "third"] {
        confirmed(&agent, OF_AGENT, "PUT", path, &items(password));
    }
    assert_eq!(agent.get(path)["Items"]["PASSWORD"], "third");
}
