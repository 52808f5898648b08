//! Tests what the users of an agent's machine may do without a token.

use std::fs;
use std::process::Command;

use nix::unistd::{Uid, setfsuid};
use pannier_api::routes;
use pannier_auth::Capability;
use pannier_kit::containers::{can_run, write_image};
use pannier_kit::must;
use pannier_kit::namespace::{enter_own_mounts, enter_own_network, in_thread};
use pannier_kit::{TestAgent, free_port};
use serde_json::{Value, json};

use crate::access::{NODE, OTHER_REGION, SERVER, example};

/// The user `ada` of [`Machine`].
const ADA: u32 = 4321;

/// A machine with its own network and accounts.
struct Machine {
    files: tempfile::TempDir,
}

impl Machine {
    fn enter() -> Option<Self> {
        if !can_run(&["ip", "busybox"]) {
            return None;
        }
        enter_own_network();
        enter_own_mounts();
        let machine = Self { files: tempfile::tempdir().expect("a directory") };
        let users = format!("root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\nada:x:{ADA}:{ADA}::/:/bin/sh\n");
        fs::write(machine.files.path().join("passwd"), users).expect("the users");
        machine.set_members("");
        for name in ["passwd", "group"] {
            must(Command::new("mount").arg("--bind").arg(machine.files.path().join(name)).arg(format!("/etc/{name}")));
        }
        Some(machine)
    }

    fn set_members(&self, members: &str) {
        fs::write(self.files.path().join("group"), format!("root:x:0:\nnogroup:x:65534:\npannier:x:900:{members}\n")).expect("the groups");
    }
}

/// Sends a request as `ada`. A socket belongs to the user as whom its thread accesses files.
fn as_ada(agent: &TestAgent, method: &str, path: &str, body: &Value) -> (u16, String) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    in_thread(|| {
        setfsuid(Uid::from_raw(ADA));
        agent.try_request(method, path, &body).expect("a response")
    })
}

fn status_for_ada(agent: &TestAgent, method: &str, path: &str) -> u16 {
    as_ada(agent, method, path, &Value::Null).0
}

fn prepare_server(configuration: &str, is_clustered: bool) -> TestAgent {
    let port = free_port().to_string();
    let arguments = if is_clustered { vec!["-bootstrap", "-rpc-port", &port] } else { Vec::new() };
    TestAgent::persistent(&format!("{SERVER}{NODE}{configuration}"), &arguments)
}

/// Starts the agent on a data directory that a version before 0.18 has created.
fn launch_as_upgraded(agent: &mut TestAgent) {
    fs::create_dir(agent.data_dir()).expect("a directory");
    fs::write(agent.data_dir().join("version"), "1\n").expect("the version");
    agent.launch();
}

fn import_image(agent: &TestAgent) {
    let archive = agent.dir.path().join("box.tar");
    write_image(&archive, "box:1", &json!({"Env": ["PATH=/bin"]}));
    agent.cli_ok(&["image", "import", archive.to_str().expect("UTF-8")]);
}

/// A job with one container. `change` edits its group.
fn job(id: &str, change: impl FnOnce(&mut Value)) -> Value {
    let config = json!({"image": "box:1", "command": "sleep", "args": ["600"], "network_mode": "none"});
    let task = json!({"Name": "t", "Driver": "docker", "Config": config, "Resources": {"CPU": 20, "MemoryMB": 32}});
    let mut group = json!({"Name": "g", "Tasks": [task]});
    change(&mut group);
    json!({"Job": {"ID": id, "TaskGroups": [group]}})
}

fn as_process(group: &mut Value, driver: &str, user: &str) {
    let task = &mut group["Tasks"][0];
    task["Driver"] = json!(driver);
    task["User"] = json!(user);
    task["Config"] = json!({"command": "/bin/sleep", "args": ["600"]});
}

fn with_volume(group: &mut Value, source: &str) {
    group["Volumes"] = json!({"v": {"Name": "v", "Type": "host", "Source": source}});
    group["Tasks"][0]["VolumeMounts"] = json!([{"Volume": "v", "Destination": "/v"}]);
}

/// The status of a command that `ada` starts in the job's task.
fn exec_status(server: &TestAgent, agent: &TestAgent, id: &str) -> u16 {
    server.wait_count(id, "running", 1);
    let allocation = server.allocations(id)[0]["ID"].as_str().expect("an id").to_owned();
    status_for_ada(agent, "PUT", &format!("/v1/client/allocation/{allocation}/exec?task=t&command=%5B%22true%22%5D"))
}

fn has_alert(agent: &TestAgent) -> bool {
    agent.get("/v1/alerts").as_array().expect("a list").iter().any(|condition| condition["Kind"] == "open-to-local-users")
}

#[test]
fn a_new_installation_admits_only_the_group() {
    let Some(machine) = Machine::enter() else { return };
    for is_clustered in [false, true] {
        machine.set_members("");
        let mut agent = prepare_server("", is_clustered);
        agent.launch();
        let open = [Capability::Public, Capability::StatusRead, Capability::MetricsRead];
        for route in routes::all() {
            let method = format!("{:?}", route.verb).to_uppercase();
            let status = status_for_ada(&agent, &method, &format!("{}{OTHER_REGION}", example(route.template)));
            assert_eq!(status != 403, open.contains(&route.capability), "{method} {}: {status}", route.template);
        }
        let (_, page) = as_ada(&agent, "GET", "/ui/jobs", &Value::Null);
        assert!(page.contains(if is_clustered { "action=\"/ui/login\"" } else { "gpasswd -a ada pannier" }), "{page}");
        let (_, refusal) = as_ada(&agent, "PUT", "/v1/system/gc", &Value::Null);
        assert!(refusal.contains("sudo gpasswd -a ada pannier"), "{refusal}");

        machine.set_members("bob,ada");
        let (status, text) = as_ada(&agent, "PUT", "/v1/jobs", &job("own", |group| as_process(group, "raw_exec", "")));
        assert_eq!(status, 200, "{text}");
        assert_eq!(status_for_ada(&agent, "GET", "/ui/jobs"), 200);
        assert!(agent.cli_ok(&["job", "history", "own"]).contains("local \"ada\""));
        let audit = agent.cli_ok(&["audit", "-caller", "ada"]);
        for result in ["denied", "ok"] {
            assert!(audit.lines().any(|line| line.contains("local \"ada\"") && line.contains(result)), "{audit}");
        }
        assert!(!has_alert(&agent));

        machine.set_members("bob");
        assert_eq!(status_for_ada(&agent, "GET", "/v1/jobs"), 403);
    }
}

#[test]
fn only_the_group_bootstraps() {
    let Some(machine) = Machine::enter() else { return };
    let mut agent = prepare_server("acl {\n  enabled = true\n}\n", true);
    crate::acl::set_operator_token(&mut agent);
    agent.launch();
    agent.token.clear();
    assert_eq!(status_for_ada(&agent, "PUT", "/v1/acl/bootstrap"), 403);
    machine.set_members("ada");
    assert_eq!(status_for_ada(&agent, "GET", "/v1/jobs"), 403, "with access control, members need a token, too");
    assert_eq!(status_for_ada(&agent, "PUT", "/v1/acl/bootstrap"), 200);
    assert_eq!(agent.cli_ok(&["audit", "-caller", "ada"]).matches("/v1/acl/bootstrap").count(), 2);
}

#[test]
fn a_dev_agent_admits_everybody_and_says_so() {
    let Some(_machine) = Machine::enter() else { return };
    let agent = TestAgent::start();
    assert_eq!(as_ada(&agent, "PUT", "/v1/jobs", &job("own", |group| as_process(group, "raw_exec", ""))).0, 200);
    assert!(agent.log().contains("every user of this machine controls it"));
    assert!(!agent.cli(&["acl", "restrict-local"]).status.success());
}

#[test]
fn an_upgraded_installation_gives_nobody_root_and_one_command_restricts_it() {
    let Some(machine) = Machine::enter() else { return };
    let directory = machine.files.path().to_str().unwrap();
    let mut agent = prepare_server(&format!("client {{\n  host_volume \"configured\" {{\n    path = {directory:?}\n  }}\n}}\n"), false);
    launch_as_upgraded(&mut agent);
    import_image(&agent);
    assert!(has_alert(&agent));
    let node = agent.get("/v1/nodes")[0]["ID"].clone();
    let registered = json!({"Volume": {"Name": "registered", "NodeID": node, "HostPath": directory}});
    assert_eq!(as_ada(&agent, "PUT", "/v1/volume/host/register", &registered).0, 403);
    agent.put("/v1/volume/host/register", &registered);
    assert_eq!(as_ada(&agent, "PUT", "/v1/volume/host/create", &json!({"Volume": {"Name": "own", "PluginID": "mkdir"}})).0, 200);

    let setting = |key: &str, value: Value| job("bad", |group| group["Tasks"][0]["Config"][key] = value);
    for (place, job) in [
        ("driver", job("bad", |group| as_process(group, "raw_exec", "nobody"))),
        ("user", job("bad", |group| as_process(group, "exec", "root"))),
        ("privileged", setting("privileged", json!(true))),
        ("volumes", setting("volumes", json!(["/etc:/host"]))),
        ("load", setting("load", json!("box.tar"))),
        ("volume[v]", job("bad", |group| with_volume(group, "registered"))),
        ("volume[v]", job("bad", |group| with_volume(group, "configured"))),
    ] {
        let (status, text) = as_ada(&agent, "PUT", "/v1/jobs", &job);
        assert!(status == 403 && text.contains(&format!("{place} can act as root")), "{place}: {status} {text}");
    }
    assert_eq!(as_ada(&agent, "PUT", "/v1/client/images/import", &json!({"Path": "/root/image.tar"})).0, 403);
    for path in ["/v1/operator/snapshot", "/v1/source/own", "/v1/agent/restrict-local"] {
        assert_eq!(status_for_ada(&agent, "PUT", path), 403, "{path}");
    }

    for (id, job) in
        [("own", job("own", |group| with_volume(group, "own"))), ("plain", job("plain", |group| as_process(group, "exec", "")))]
    {
        let (status, text) = as_ada(&agent, "PUT", "/v1/jobs", &job);
        assert_eq!(status, 200, "{text}");
        assert_eq!(exec_status(&agent, &agent, id), 200, "{id}");
    }
    assert_eq!(status_for_ada(&agent, "GET", "/v1/operator/snapshot"), 200);
    agent.put("/v1/jobs", &job("mounting", |group| with_volume(group, "registered")));
    agent.put("/v1/jobs", &job("raw", |group| as_process(group, "raw_exec", "")));
    assert_eq!(["mounting", "raw"].map(|id| exec_status(&agent, &agent, id)), [403, 403]);
    let push = |name: &str| {
        let digest = format!("sha256:{}", "1".repeat(64));
        let image = json!({"ID": digest, "Names": [name], "Layers": [digest], "Platform": "linux/amd64", "AnyPlatform": true});
        as_ada(&agent, "PUT", "/v1/images/target", &image).0
    };
    assert_eq!(["box:1", "other:1"].map(push), [403, 200]);

    agent.cli_ok(&["acl", "restrict-local"]);
    assert_eq!(status_for_ada(&agent, "GET", "/v1/jobs"), 403);
    agent.kill_agent();
    agent.launch();
    assert_eq!(status_for_ada(&agent, "GET", "/v1/jobs"), 403);
    agent.wait("the alert to end", || !has_alert(&agent));
}

#[test]
fn an_upgraded_node_gives_nobody_root_and_is_restricted_from_a_server() {
    let Some(_machine) = Machine::enter() else { return };
    let (mut server, address) = crate::access::start_server();
    let join = server.put("/v1/operator/join-tokens", &json!({"Role": "client"}))["Token"].as_str().expect("a token").to_owned();
    let mut node = TestAgent::persistent(&format!("datacenter = \"edge\"\n{NODE}"), &["-join", &address, "-token", &join]);
    node.token.clone_from(&server.token);
    launch_as_upgraded(&mut node);
    let mut raw = job("raw", |group| as_process(group, "raw_exec", ""));
    raw["Job"]["Datacenters"] = json!(["edge"]);
    server.put("/v1/jobs", &raw);
    let mut plain = job("plain", |group| as_process(group, "exec", ""));
    plain["Job"]["Datacenters"] = json!(["edge"]);
    server.put("/v1/jobs", &plain);
    assert_eq!(exec_status(&server, &node, "raw"), 200, "the token allows it");
    node.token.clear();
    assert_eq!(["raw", "plain"].map(|id| exec_status(&server, &node, id)), [403, 200]);
    assert_eq!(status_for_ada(&node, "GET", "/v1/client/stats"), 200);
    assert!(has_alert(&server));

    server.token.clear();
    server.cli_ok(&["acl", "restrict-local"]);
    assert_eq!(status_for_ada(&node, "GET", "/v1/client/stats"), 403);
    server.wait("the alert to end", || !has_alert(&server));
}
