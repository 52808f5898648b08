//! Policies in a small cluster: streams that end, other agents, and what jobs get.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use pannier_kit::containers::can_run;
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, free_port, request_by_socket};
use serde_json::{Value, json};

use crate::access::{NODE, PROXIED, SERVER, start_server};

const OPERATES_WEB: &str = r#"
    namespace "default" { job "web" { policy = "write" capabilities = ["alloc-node-exec"] } }
    node { policy = "read" }
    agent { policy = "read" }"#;

fn set_policy(server: &TestAgent, name: &str, rules: &str) {
    server.put(&format!("/v1/acl/policy/{name}"), &json!({"Name": name, "Rules": rules}));
}

fn text(value: &Value, name: &str) -> String {
    value[name].as_str().expect("a text").to_owned()
}

/// Starts an agent that joins the server, and that needs tokens on loopback.
pub fn join(server: &TestAgent, address: &str, role: &str, configuration: &str) -> TestAgent {
    let token = text(&server.put("/v1/operator/join-tokens", &json!({"Role": role})), "Token");
    let configuration = format!("datacenter = \"edge\"\nacl {{\n  enabled = true\n}}\n{configuration}");
    let mut agent = TestAgent::persistent(&configuration, &["-join", address, "-token", &token, "-rpc-port", &free_port().to_string()]);
    agent.token.clone_from(&server.token);
    agent.launch();
    agent
}

/// A job with one `raw_exec` task that has these additional fields.
fn job(id: &str, datacenter: &str, script: &str, fields: Value) -> Value {
    let config = json!({"command": "/bin/sh", "args": ["-c", script]});
    let mut task = json!({"Name": "t", "Driver": "raw_exec", "Config": config, "Resources": {"CPU": 20, "MemoryMB": 32}});
    task.as_object_mut().expect("an object").extend(fields.as_object().cloned().unwrap_or_default());
    json!({"Job": {"ID": id, "Datacenters": [datacenter], "TaskGroups": [{"Name": "g", "Tasks": [task]}]}})
}

/// A request whose response has not ended.
struct Open {
    stream: TcpStream,
    path: String,
}

impl Open {
    /// Sends it as from another machine. The body of a `PUT` stays open.
    fn send(agent: &TestAgent, token: &str, method: &str, path: &str) -> Self {
        let mut stream = TcpStream::connect(("127.0.0.1", agent.port)).expect("the agent listens");
        stream.set_read_timeout(Some(Duration::from_secs(25))).expect("a time-out");
        let body = if method == "PUT" { "transfer-encoding: chunked\r\n" } else { "" };
        write!(stream, "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{PROXIED}x-nomad-token: {token}\r\n{body}\r\n")
            .expect("the request is sent");
        Self { stream, path: path.to_owned() }
    }

    #[track_caller]
    fn with_status(mut self, status: u16) -> Self {
        let mut line = [0; 12];
        let read = self.stream.read_exact(&mut line);
        assert_eq!(String::from_utf8_lossy(&line), format!("HTTP/1.1 {status}"), "{}: {read:?}", self.path);
        self
    }

    /// A stream that goes on sends a heartbeat now and then.
    #[track_caller]
    fn assert_ends(mut self) {
        let mut buffer = vec![0; 1 << 16];
        let ended = pannier_kit::comes_true(|| match self.stream.read(&mut buffer) {
            Ok(length) => length == 0,
            Err(error) => error.kind() == ErrorKind::ConnectionReset,
        });
        assert!(ended, "{} is still open", self.path);
    }
}

#[test]
fn streams_end_with_their_token_and_with_their_rights() {
    if !can_run(&["ip"]) {
        return;
    }
    enter_own_network();
    let (server, address) = start_server();
    let node = join(&server, &address, "client", NODE);
    server.put("/v1/jobs", &job("web", "edge", "echo started; exec sleep 600", Value::Null));
    server.wait_count("web", "running", 1);
    let id = text(&server.allocations("web")[0], "ID");
    let logs = format!("/v1/client/fs/logs/{id}?task=t&type=stdout&follow=true");
    let exec = format!("/v1/client/allocation/{id}/exec?task=t&command=%5B%22cat%22%5D");
    let open_all = |token: &str| -> Vec<Open> {
        let requests = [("GET", "/v1/event/stream"), ("GET", &logs), ("PUT", &exec), ("GET", "/v1/agent/monitor")];
        let open = |agent| requests.map(|(method, path)| Open::send(agent, token, method, path).with_status(200));
        [&server, &node].into_iter().flat_map(open).collect()
    };
    set_policy(&server, "web", OPERATES_WEB);

    let deleted = server.put("/v1/acl/token", &json!({"Policies": ["web"]}));
    let waiting = Open::send(&server, &text(&deleted, "SecretID"), "GET", "/v1/jobs?index=999999999");
    let streams = open_all(&text(&deleted, "SecretID"));
    assert_eq!(server.try_request("DELETE", &format!("/v1/acl/token/{}", text(&deleted, "AccessorID")), "").unwrap().0, 200);
    waiting.with_status(403);
    streams.into_iter().for_each(Open::assert_ends);

    let role = server.put("/v1/acl/role", &json!({"Name": "team", "Policies": [{"Name": "web"}]}));
    let member = text(&server.put("/v1/acl/token", &json!({"Roles": [{"ID": role["ID"]}]})), "SecretID");
    let metrics = |token: &str| {
        let mut response = String::new();
        Open::send(&node, token, "GET", "/v1/metrics").with_status(200).stream.read_to_string(&mut response).unwrap();
        response.contains(&id)
    };
    server.wait("the metrics of the allocation", || metrics(&member));
    let streams = open_all(&member);
    set_policy(&server, "web", r#"namespace "other" { policy = "read" }"#);
    streams.into_iter().for_each(Open::assert_ends);
    assert!(!metrics(&member));

    let expiring = text(&server.put("/v1/acl/token", &json!({"Policies": ["read"], "ExpirationTTL": "4s"})), "SecretID");
    Open::send(&server, &expiring, "GET", "/v1/event/stream").assert_ends();

    // A node forwards requests without a token, and asks about its own.
    let statuses = || {
        ["/v1/nodes", "/v1/client/stats", "/v1/jobs"].map(|path| {
            let mut status = [0; 12];
            Open::send(&node, "", "GET", path).stream.read_exact(&mut status).unwrap();
            status.ends_with(b"200")
        })
    };
    assert_eq!(statuses(), [false; 3]);
    set_policy(&server, "anonymous", r#"node { policy = "read" }"#);
    assert_eq!(statuses(), [true, true, false]);
}

#[test]
fn a_new_token_works_at_once_on_a_follower() {
    if !can_run(&["ip"]) {
        return;
    }
    enter_own_network();
    let (leader, address) = start_server();
    let follower = join(&leader, &address, "server", SERVER);
    set_policy(&leader, "web", OPERATES_WEB);
    for _ in 0..30 {
        let token = text(&leader.put("/v1/acl/token", &json!({"Policies": ["web"]})), "SecretID");
        Open::send(&follower, &token, "GET", "/v1/jobs").with_status(200);
    }
}

#[test]
fn a_job_gets_what_its_submitter_and_its_own_policies_allow() {
    if !can_run(&["ip"]) {
        return;
    }
    enter_own_network();
    let (mut server, _) = start_server();
    for path in ["shared/db", "shared/mail", "private/db"] {
        server.put(&format!("/v1/var/{path}"), &json!({"Items": {"v": path}}));
    }
    let rules = r#"namespace "default" { variables { path "shared/*" { capabilities = ["read"] } } }"#;
    server.put("/v1/acl/policy/shared", &json!({"Name": "shared", "Rules": rules, "JobACL": {"Namespace": "default", "JobID": "web"}}));
    let template = |data: &str| json!([{"DestPath": "local/x", "EmbeddedTmpl": data}]);
    let reads = template(r#"{{ (nomadVar "shared/db").v }}{{ range nomadVarList }} {{ .Path }}{{ end }}"#);
    let reader = |id| job(id, "*", "exec sleep 600", json!({"Templates": reads, "Identity": {"File": true}}));

    set_policy(&server, "ci", r#"namespace "default" { policy = "write" }"#);
    let ci = text(&server.put("/v1/acl/token", &json!({"Policies": ["ci"]})), "SecretID");
    let operator = std::mem::replace(&mut server.token, ci);
    let greedy = job("web", "*", "true", json!({"Vault": {}, "Templates": template(r#"{{ key "app/level" }}"#)}));
    let (status, refusal) = server.try_request("PUT", "/v1/jobs", &greedy.to_string()).unwrap();
    for line in [
        r#"job.group[g].task[t].driver needs use-raw-exec for job "web""#,
        r#"job.group[g].task[t].vault needs variables-read for variable "secret/*""#,
        r#"job.group[g].task[t].template[0] needs variables-read for variable "kv/app""#,
    ] {
        assert!(status == 403 && refusal.contains(line), "{status} {refusal}");
    }
    server.token = operator;

    for id in ["web", "other"] {
        server.put("/v1/jobs", &reader(id));
    }
    server.wait_count("web", "running", 1);
    let directory = server.data_dir().join(format!("alloc/{}/t", text(&server.allocations("web")[0], "ID")));
    assert_eq!(std::fs::read_to_string(directory.join("local/x")).unwrap(), "shared/db shared/db shared/mail");
    server.wait("the refusal", || json!(server.allocations("other")).to_string().contains("may not be read by this task"));

    // The full path is too long for the address of a socket.
    let secrets = server.dir.path().join("s");
    std::os::unix::fs::symlink(directory.join("secrets"), &secrets).unwrap();
    let identity = format!("x-nomad-token: {}\r\n", std::fs::read_to_string(secrets.join("nomad_token")).unwrap().trim());
    let status = |path| request_by_socket(&secrets.join("api.sock"), &identity, "GET", path).unwrap().0;
    assert_eq!(["/v1/var/shared/db", "/v1/var/private/db", "/v1/jobs"].map(status), [200, 403, 403]);
}
