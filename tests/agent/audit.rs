//! Tests the audit log of one server, and the submitters of job versions.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use pannier_kit::{TestAgent, free_port, request_by_socket};
use serde_json::{Value, json};

const AGENT: &str =
    "server {\n  enabled = true\n}\nclient {\n  enabled = true\n}\nplugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}\n";

/// The first server of a cluster, on loopback. It sends the operator's token.
fn start(audit: &str) -> TestAgent {
    let configuration = format!("bind_addr = \"127.0.0.1\"\n{AGENT}audit {{\n{audit}\n}}\n");
    let mut server = TestAgent::persistent(&configuration, &["-bootstrap", "-rpc-port", &free_port().to_string()]);
    server.launch();
    fs::read_to_string(server.data_dir().join("server/operator-token")).expect("the operator's token").trim().clone_into(&mut server.token);
    server
}

/// Returns the secret and the accessor.
fn create_token(server: &TestAgent, name: &str, policy: &str) -> [String; 2] {
    let token = server.put("/v1/acl/token", &json!({"Name": name, "Type": "client", "Policies": [policy]}));
    ["SecretID", "AccessorID"].map(|field| token[field].as_str().expect("a text").to_owned())
}

fn send_as(server: &mut TestAgent, token: &str, method: &str, path: &str, body: &Value) -> u16 {
    let own = std::mem::replace(&mut server.token, token.to_owned());
    let (status, _) = server.try_request(method, path, &body.to_string()).expect("the agent answers");
    server.token = own;
    status
}

fn job(id: &str, count: u32) -> Value {
    let config = json!({"command": "/bin/sleep", "args": ["600"]});
    let task =
        json!({"Name": "t", "Driver": "raw_exec", "Config": config, "Env": {"KEY": "hunter2"}, "Resources": {"CPU": 20, "MemoryMB": 32}});
    json!({"ID": id, "TaskGroups": [{"Name": "g", "Count": count, "Update": {"MaxParallel": 0}, "Tasks": [task]}]})
}

/// The oldest first.
fn records(server: &TestAgent, query: &str) -> Vec<Value> {
    server.get(&format!("/v1/audit?{query}"))["Records"].as_array().expect("a list").iter().rev().cloned().collect()
}

fn summaries(server: &TestAgent, query: &str) -> Vec<String> {
    let summary = |record: &Value| {
        let fields = [&record["Caller"]["Kind"], &record["Caller"]["Name"], &record["Operation"], &record["Object"], &record["Result"]];
        fields.iter().filter_map(|field| field.as_str()).collect::<Vec<_>>().join(" ")
    };
    records(server, query).iter().map(summary).collect()
}

/// The contents of all files, which only their owner may read.
fn files(server: &TestAgent) -> Vec<String> {
    let read = |entry: std::io::Result<fs::DirEntry>| {
        let path = entry.expect("an entry").path();
        assert_eq!(fs::metadata(&path).expect("a file").permissions().mode() & 0o777, 0o600, "{path:?}");
        fs::read_to_string(path).expect("text")
    };
    fs::read_dir(server.data_dir().join("audit")).expect("the directory").map(read).collect()
}

#[test]
fn each_change_and_denial_is_recorded_once_with_its_caller_and_without_secrets() {
    let mut server = start("");
    let [ci, accessor] = create_token(&server, "ci", "submit");
    let [reader, _] = create_token(&server, "reader", "read");
    assert_eq!(send_as(&mut server, &ci, "PUT", "/v1/jobs", &json!({"Job": job("shop", 1)})), 200);
    assert_eq!(send_as(&mut server, &reader, "PUT", "/v1/jobs", &json!({"Job": job("bank", 1)})), 403);
    assert_eq!(send_as(&mut server, "wrong-secret", "GET", "/v1/job/%1B%5B2Jx?token=hunter2", &Value::Null), 403);
    assert_eq!(send_as(&mut server, &ci, "PUT", "/v1/job/shop/plan", &json!({"Job": job("shop", 2)})), 200);
    server.put("/v1/search", &json!({"Prefix": "s", "Context": "jobs"}));
    server.put("/v1/var/mail", &json!({"Items": {"password": "hunter2"}}));
    server.get("/v1/var/mail");
    assert_eq!(server.try_request("DELETE", &format!("/v1/acl/token/{ci}"), "").unwrap().0, 404, "a secret in place of the accessor");
    server.wait_count("shop", "running", 1);
    let allocation = server.allocations("shop")[0]["ID"].as_str().unwrap().to_owned();
    server.cli_ok(&["alloc", "exec", "-token", &ci, "-i=false", &allocation, "/bin/echo", "hunter2"]);
    assert_eq!(request_by_socket(&server.data_dir().join("api.sock"), "", "DELETE", "/v1/job/shop?purge=true").unwrap().0, 200);

    let expected = [
        "operator-token PUT /v1/acl/token ci ok",
        "operator-token PUT /v1/acl/token reader ok",
        "token ci PUT /v1/jobs shop ok",
        "token reader PUT /v1/jobs bank denied",
        "unknown-token GET /v1/job/{id} \u{fffd}[2Jx denied",
        "operator-token PUT /v1/var/{path} mail ok",
        "operator-token GET /v1/var/{path} mail ok",
        &format!("operator-token DELETE /v1/acl/token/{{id}} {} failed", &ci[..8]),
        &format!("token ci GET /v1/client/allocation/{{id}}/exec {allocation} ok"),
        "root DELETE /v1/job/{id} shop ok",
    ];
    assert_eq!(summaries(&server, ""), expected);
    let all = records(&server, "");
    assert_eq!([&all[0]["Details"]["accessor"], &all[2]["Caller"]["AccessorID"]], [&accessor, &accessor]);
    assert_eq!([&all[2]["Source"], &all[2]["Namespace"], &all[9]["Details"]["purge"]], ["127.0.0.1", "default", "true"]);
    for (query, positions) in [
        ("job=shop", &[2, 8, 9][..]),
        (&format!("caller={}", &accessor[..8]), &[2, 8]),
        ("caller=root&since=7d", &[9]),
        ("denied=true", &[3, 4]),
        ("object=mail&since=1h", &[5, 6]),
        ("namespace=other", &[]),
        (&format!("since={}", all[9]["Time"].as_str().unwrap()), &[9]),
    ] {
        assert_eq!(summaries(&server, query), positions.iter().map(|at| expected[*at]).collect::<Vec<_>>(), "{query}");
    }
    let text = files(&server).concat();
    for secret in ["hunter2", "wrong-secret", &ci, &reader, &server.token] {
        assert!(!text.contains(secret), "{secret} in {text}");
    }
    let shown = server.cli_ok(&["audit", "-token", &server.token, "-denied"]);
    assert!(shown.contains("token \"reader\"") && shown.lines().count() == 3, "{shown}");
    assert_eq!(server.try_get("/v1/audit?since=yesterday").unwrap().0, 400);

    server.interrupt();
    server.launch();
    assert_eq!(summaries(&server, ""), expected);
}

#[test]
fn a_flood_of_denied_requests_has_bounded_files_and_keeps_the_changes() {
    let mut server = start("rotate_bytes = 2000\nrotate_max_files = 2");
    create_token(&server, "ci", "read");
    for number in 0..100 {
        assert_eq!(send_as(&mut server, "wrong", "GET", &format!("/v1/job/{number}"), &Value::Null), 403);
    }
    let (mut objects, mut token) = (Vec::new(), String::new());
    loop {
        let page = server.get(&format!("/v1/audit?per_page=4&next_token={token}"));
        objects.extend(page["Records"].as_array().unwrap().iter().map(|record| record["Object"].as_str().unwrap().to_owned()));
        page["NextToken"].as_str().unwrap().clone_into(&mut token);
        if token.is_empty() {
            break;
        }
    }
    assert_eq!(objects.pop().unwrap(), "ci");
    assert!((10..30).contains(&objects.len()), "{objects:?}");
    assert_eq!(objects, (0..100).rev().take(objects.len()).map(|number| number.to_string()).collect::<Vec<_>>());
    let sizes: Vec<usize> = files(&server).iter().map(String::len).collect();
    assert!(sizes.len() == 4 && sizes.iter().all(|size| *size <= 2000), "{sizes:?}");
}

#[test]
fn logins_one_time_tokens_and_refused_changes_are_not_among_the_changes() {
    let mut server = start("");
    let [ci, _] = create_token(&server, "ci", "submit");
    assert_eq!(send_as(&mut server, &ci, "PUT", "/v1/jobs", &json!({})), 400);
    let statuses: Vec<u16> = (0..31).map(|_| send_as(&mut server, &ci, "PUT", "/v1/acl/token/onetime", &json!({}))).collect();
    assert_eq!(statuses, [[200; 30].as_slice(), &[429]].concat());
    assert_eq!([records(&server, "caller=ci").len(), records(&server, "denied=true").len()], [32, 0]);

    // With this header, a request over loopback needs a login. Only failures count towards the limit.
    let operator = std::mem::take(&mut server.token);
    let form = |token: &str| format!("token={token}");
    let log_in = |token: &str| server.try_request_with("x-forwarded-for: 192.0.2.7\r\n", "POST", "/ui/login", &form(token)).unwrap().0;
    assert_eq!([ci.as_str(); 12].map(log_in), [303; 12]);
    assert_eq!((["wrong"; 10].map(log_in), log_in("wrong")), ([403; 10], 429));
    server.token = operator;
    assert_eq!(records(&server, "caller=ci").len(), 44);
    assert_eq!(fs::read_to_string(server.data_dir().join("audit/audit.log")).unwrap().lines().count(), 1);
}

#[test]
fn requests_are_served_and_lost_records_are_reported_while_the_log_cannot_be_written() {
    let server = start("sink \"file\" {\n  type = \"file\"\n  path = \"blocked/audit.log\"\n}");
    let obstacle = server.data_dir().join("blocked");
    fs::write(&obstacle, "").unwrap();
    create_token(&server, "first", "read");
    server.wait("the warning", || server.log().contains("the audit log loses records"));
    fs::remove_file(&obstacle).unwrap();
    create_token(&server, "second", "read");
    let page = server.get("/v1/audit");
    assert_eq!([&page["Records"][0]["Object"], &page["Records"][1]["Details"]["count"]], ["second", "1"], "{page}");
    assert!(page["Gaps"][0]["Reason"].as_str().unwrap().contains("could not write 1"), "{page}");
}

#[test]
fn versions_of_a_job_name_their_submitters() {
    let mut server = start("enabled = false");
    let [[first, accessor], [second, _]] = ["first", "second"].map(|name| create_token(&server, name, "submit"));
    let mut forged = job("shop", 0);
    forged["Submitter"] = json!({"Kind": "root"});
    let mut parent = job("report", 0);
    (parent["Type"], parent["ParameterizedJob"], parent["TaskGroups"][0]["Update"]) = (json!("batch"), json!({}), Value::Null);
    for (token, method, path, body) in [
        (&first, "PUT", "/v1/jobs", json!({"Job": forged})),
        // The same specification makes no new version.
        (&second, "PUT", "/v1/jobs", json!({"Job": job("shop", 0)})),
        (&second, "PUT", "/v1/job/shop/scale", json!({"Count": 1, "Target": {"Group": "g"}})),
        (&first, "DELETE", "/v1/job/shop", Value::Null),
        (&second, "PUT", "/v1/job/shop/revert", json!({"JobVersion": 0})),
        (&first, "PUT", "/v1/jobs", json!({"Job": parent})),
        (&second, "PUT", "/v1/job/report/dispatch", json!({})),
    ] {
        assert_eq!(send_as(&mut server, token, method, path, &body), 200, "{path}");
    }
    let found = server.get("/v1/job/shop/versions?diffs=true");
    let names: Vec<&Value> = found["Versions"].as_array().unwrap().iter().rev().map(|job| &job["Submitter"]["Name"]).collect();
    assert_eq!(names, ["first", "second", "first", "second"]);
    assert!(!found["Diffs"].to_string().contains("Submitter"), "{found}");
    let run = server.get("/v1/jobs?prefix=report/")[0]["ID"].as_str().unwrap().to_owned();
    assert_eq!(server.get(&format!("/v1/job/{run}"))["Submitter"]["Name"], "second");
    assert!(server.cli_ok(&["job", "history", "shop"]).contains(&format!("Submitter   = token \"first\" ({})", &accessor[..8])));
    assert!(server.cli_ok(&["job", "status", "shop"]).contains("= token \"second\""));
    assert!(!server.data_dir().join("audit").exists());
}
