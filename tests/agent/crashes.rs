//! Kills the agent just before and just after each sync and rename of a file, during various operations. All acknowledged data must
//! survive, nothing may be half done, and the agent must continue after a restart with the same command.

use std::fs;

use pannier::tls::Credentials;
use pannier_kit::preload::Preload;
use pannier_kit::sleepers::{running_sleeps, sleeper};
use pannier_kit::{TestAgent, free_port};
use serde_json::json;

const SERVER_AND_CLIENT: &str = "server {\n  enabled = true\n}\nclient {\n  enabled = true\n}\n";

const RAW_EXEC: &str = "plugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}\n";

/// The point at which the agent dies in one round.
struct Crash<'a> {
    preload: &'a Preload,
    name: &'static str,
    ordinal: u32,
}

impl Crash<'_> {
    /// Starts to count the changes of files.
    fn arm(&self) {
        self.preload.crash_at(self.name, self.ordinal.into(), self.name == "after");
    }

    fn disarm(&self) {
        self.preload.crash_at(self.name, 0, false);
    }

    /// Prepares an agent that will die at its `ordinal`th change of a file.
    fn armed(&self, mut agent: TestAgent) -> TestAgent {
        agent.env = self.preload.env(self.name);
        self.arm();
        agent
    }

    /// Restarts the agent if it died. Returns whether it did.
    fn recover(&self, agent: &mut TestAgent) -> bool {
        self.disarm();
        // A killed process needs a moment to disappear.
        while agent.is_running() && agent.try_get("/v1/agent/self").is_err() {
            agent.ended();
        }
        let died = !agent.is_running();
        if died {
            agent.launch();
        }
        died
    }
}

/// Runs a round for each possible crash, until the agent survives a round. `round` returns whether the agent died. Two threads work in
/// parallel, each with its own `world`.
fn crash_everywhere<W>(world: &(dyn Fn(&Preload, &str) -> W + Sync), round: &(dyn Fn(&mut W, &Crash<'_>) -> bool + Sync)) {
    let directory = tempfile::tempdir().expect("a directory");
    let preload = &Preload::new(directory.path());
    let crashes = |name: &'static str| {
        let mut world = world(preload, name);
        (1..).take_while(|ordinal| round(&mut world, &Crash { preload, name, ordinal: *ordinal })).count()
    };
    let counts = std::thread::scope(|scope| {
        let before = scope.spawn(|| crashes("before"));
        [crashes("after"), before.join().expect("it found nothing")]
    });
    eprintln!("{counts:?} crashes");
    assert!(counts.iter().all(|count| *count >= 2), "{counts:?}: the agent changes files more often than that");
}

fn nothing(_: &Preload, _: &str) {}

/// Covers the time from the first start of a new agent to its third job.
#[test]
fn a_crash_at_any_change_of_the_disk_loses_nothing_acknowledged() {
    crash_everywhere(&nothing, &|(), crash| {
        let mut agent = crash.armed(TestAgent::new(&[]));
        let mut acknowledged = Vec::new();
        if agent.launch_or_end().is_none() {
            for number in 0..3 {
                let id = format!("crash-{}-{}-{}-{number}", std::process::id(), crash.name, crash.ordinal);
                let response = agent.try_request("PUT", "/v1/jobs", &sleeper(&id, 1).to_string());
                let Some((status, text)) = response.ok().filter(|(status, _)| *status != 0) else { break };
                assert_eq!(status, 200, "{text}");
                acknowledged.push(id);
            }
            // The crash may happen when the node stores these jobs in its journal.
            agent.wait("the jobs to run, or the crash", || match agent.try_get("/v1/allocations") {
                Ok((200, rows)) => {
                    rows.as_array().is_some_and(|rows| rows.iter().filter(|row| row["ClientStatus"] == "running").count() == 3)
                }
                _ => true,
            });
        }
        let died = crash.recover(&mut agent);
        for id in &acknowledged {
            agent.wait_count(id, "running", 1);
            assert_eq!(running_sleeps(id).get(id), Some(&1), "crash {}: {id} runs once", crash.ordinal);
        }
        died
    });
}

fn founder() -> TestAgent {
    member(SERVER_AND_CLIENT, &free_port().to_string(), &["-bootstrap"])
}

/// Prepares an agent that others can reach on a loopback port.
fn member(configuration: &str, port: &str, more: &[&str]) -> TestAgent {
    let name = format!("n{port}");
    TestAgent::persistent(
        &format!("{configuration}{RAW_EXEC}"),
        &[&["-node", &name, "-bind", "127.0.0.1", "-rpc-port", port], more].concat(),
    )
}

/// Crashes while the first server creates the certificate authority, its own certificate and the operator's token.
#[test]
fn a_crash_while_a_cluster_is_founded_leaves_no_half_of_one() {
    crash_everywhere(&nothing, &|(), crash| {
        let mut agent = crash.armed(founder());
        agent.launch_or_end();
        let died = crash.recover(&mut agent);
        let token = agent.cli_ok(&["token", "join", "create", "-role", "client"]);
        assert!(token.starts_with("pannier-join.client."), "{token}");
        assert!(agent.data_dir().join("server/operator-token").exists());
        died
    });
}

/// Crashes until the new server votes. The other server has already truncated its log, so the state is sent as a snapshot.
#[test]
fn a_crash_while_a_server_joins_costs_neither_its_token_nor_the_cluster() {
    let short_log = SERVER_AND_CLIENT.replacen("server {", "server {\n  raft_snapshot_threshold = 2", 1);
    let snapshots = |agent: &TestAgent| fs::read_dir(agent.data_dir().join("server/snapshots")).map_or(0, Iterator::count);
    crash_everywhere(&nothing, &|(), crash| {
        let mut first = member(&short_log, &free_port().to_string(), &["-bootstrap"]);
        first.launch();
        for name in ["one", "two"] {
            first.put("/v1/jobs", &sleeper(name, 0));
        }
        first.wait("two snapshots, and no log from before them", || snapshots(&first) >= 2);
        let mut second = crash.armed(joining(&first, "server").0);
        second.launch_or_end();
        let voters = |agent: &TestAgent| {
            let configuration = agent.try_get("/v1/operator/raft/configuration").ok().filter(|(status, _)| *status == 200);
            configuration.map(|(_, body)| body["Servers"].as_array().into_iter().flatten().filter(|server| server["Voter"] == true).count())
        };
        first.wait("the second to vote, or to die", || voters(&first) == Some(2) || voters(&second).is_none());
        let died = crash.recover(&mut second);
        first.wait("the second to vote", || voters(&first) == Some(2));
        second.put("/v1/jobs", &sleeper("three", 0));
        assert!(snapshots(&second) > 0, "it would not have made one itself so soon");
        let jobs: Vec<String> = second.get("/v1/jobs").as_array().expect("jobs").iter().map(|job| job["ID"].to_string()).collect();
        assert_eq!(jobs, ["\"one\"", "\"three\"", "\"two\""]);
        died
    });
}

#[test]
fn a_crash_while_a_node_joins_costs_nothing_but_a_start() {
    let world = |_: &Preload, _: &str| {
        let mut first = founder();
        first.launch();
        first
    };
    crash_everywhere(&world, &|first, crash| {
        let (node, name) = joining(first, "client");
        let mut node = crash.armed(node);
        node.launch_or_end();
        let died = crash.recover(&mut node);
        first.wait("the node to be ready, once", || {
            let nodes = first.get("/v1/nodes");
            let rows: Vec<_> = nodes.as_array().expect("nodes").iter().filter(|row| row["Name"] == *name).collect();
            rows.len() == 1 && rows[0]["Status"] == "ready"
        });
        died
    });
}

/// Prepares an agent with a single-use token. Also returns its name.
fn joining(first: &TestAgent, role: &str) -> (TestAgent, String) {
    let token = first.cli_ok(&["token", "join", "create", "-role", role, "-uses", "1"]);
    let servers = first.get("/v1/operator/raft/configuration");
    let server = servers["Servers"][0]["Address"].as_str().expect("an address").to_owned();
    let port = free_port().to_string();
    let mut agent = member("", &port, &["-join", &server, "-token", token.trim()]);
    agent.token = fs::read_to_string(first.data_dir().join("server/operator-token")).expect("the operator's token").trim().to_owned();
    (agent, format!("n{port}"))
}

#[test]
fn a_crash_while_a_server_renews_its_certificate_does_not_shut_it_out() {
    crash_everywhere(&nothing, &|(), crash| renew(crash, 0));
}

#[test]
fn a_crash_while_a_node_renews_its_certificate_does_not_shut_it_out() {
    crash_everywhere(&nothing, &|(), crash| renew(crash, 1));
}

/// A server and a node trust a second certificate authority. One of them is off during that change, and crashes while it renews its
/// certificate after its restart.
fn renew(crash: &Crash<'_>, victim: usize) -> bool {
    let mut first = founder();
    first.launch();
    let mut second = joining(&first, "client").0;
    second.launch();
    let mut agents = [first, second];
    let said = agents[0].cli_ok(&["operator", "ca", "rotate"]);
    assert!(said.contains("trusted"), "{said}");
    agents[victim].kill_agent();
    agents[victim].env = crash.preload.env(crash.name);
    crash.arm();
    let has_renewed = |agent: &TestAgent| {
        let half = agent.data_dir().join(["server/tls", "client/tls"][victim]);
        Credentials::load(&half).expect("credentials are read").expect("there are some").authorities.len() == 2
    };
    if agents[victim].launch_or_end().is_none() {
        let agent = &agents[victim];
        agent.wait("a new certificate, or the crash", || has_renewed(agent) || agent.try_get("/v1/agent/self").is_err());
    }
    let died = crash.recover(&mut agents[victim]);
    agents[0].wait("a new certificate", || has_renewed(&agents[victim]));
    let mut one_on_each = sleeper("after", 2);
    one_on_each["Job"]["Constraints"] = json!([{"Operand": "distinct_hosts"}]);
    agents[0].put("/v1/jobs", &one_on_each);
    agents[0].wait_count("after", "running", 2);
    died
}

/// After the crash, the state must be either the old or the restored one.
#[test]
fn a_crash_while_a_state_is_restored_leaves_one_state() {
    crash_everywhere(&persistent, &|agent, crash| {
        let archive = agent.dir.path().join("archive");
        let archive = archive.to_str().expect("UTF-8");
        agent.put("/v1/jobs", &sleeper("saved", 0));
        agent.cli_ok(&["operator", "snapshot", "save", archive]);
        agent.cli_ok(&["job", "stop", "-detach", "-purge", "saved"]);
        agent.put("/v1/jobs", &sleeper("later", 0));
        crash.arm();
        let is_restored = agent.cli(&["operator", "snapshot", "restore", archive]).status.success();
        let died = crash.recover(agent);
        assert!(died || is_restored, "{}", agent.log());
        let jobs = agent.get("/v1/jobs");
        let jobs: Vec<_> = jobs.as_array().expect("jobs").iter().map(|job| job["ID"].clone()).collect();
        assert!(jobs == [json!("saved")] || jobs == [json!("later")] && !is_restored, "{jobs:?}");
        agent.cli_ok(&["job", "stop", "-detach", "-purge", jobs[0].as_str().expect("an id")]);
        died
    });
}

/// A running agent that does not count changes yet.
fn persistent(preload: &Preload, name: &str) -> TestAgent {
    let mut agent = founder();
    agent.env = preload.env(name);
    agent.launch();
    agent
}
