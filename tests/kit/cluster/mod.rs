//! Runs an agent on each machine of a lab. The names of servers begin with `s`. The agents have the product's time limits.
//!
//! ```text
//! let Some(mut cluster) = Cluster::of_servers("loss", &["s1", "s2", "s3", "c1"]) else { return };
//! cluster.join_clients(&["c1"]);
//! cluster.run_job("web", 2);
//! cluster.wait("the job to run", |cluster| cluster.running("web").len() == 2);
//! cluster.kill(&cluster.leader());
//! ```

mod agent;
mod capture;
#[cfg(feature = "product")]
mod checks;
mod faults;
mod load;
mod nat;
mod remote;

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::lab::Lab;
use crate::machine::Machine;
use crate::preload::Preload;
use crate::process::last_lines;
use crate::wait::{TIMEOUT, comes_true, poll};
use crate::{crash, program};

pub use agent::ClusterAgent;
pub use capture::{Capture, Packet};
pub use faults::{can_delay, can_filter};
pub use load::{Load, RESPONSE_LIMIT};
pub use nat::Ports;
pub use remote::Remote;

pub struct Cluster {
    agents: BTreeMap<String, ClusterAgent>,
    /// A second configuration file for every agent.
    configuration: String,
    /// The time limits that differ from the product's, as a part of the first configuration file.
    limits: &'static str,
    preload: Option<Preload>,
    lab: Lab,
}

impl Cluster {
    /// The machines are on, and their agents do not run yet. See [`Lab::new`].
    pub fn new(test: &str, names: &[&str]) -> Option<Self> {
        let mut cluster = Self { agents: BTreeMap::new(), configuration: String::new(), limits: "", preload: None, lab: Lab::new(test)? };
        names.iter().for_each(|name| cluster.add(name));
        Some(cluster)
    }

    /// Adds a machine whose agent does not run yet.
    pub fn add(&mut self, name: &str) {
        self.agents.insert(name.to_owned(), ClusterAgent::new(self.lab.add(name)));
    }

    pub fn names(&self) -> Vec<String> {
        self.agents.keys().cloned().collect()
    }

    /// Handles for requests to these agents from another thread.
    pub fn remotes(&self, names: &[String]) -> Vec<Remote> {
        names.iter().map(|name| self.agent(name).remote()).collect()
    }

    pub fn agent(&self, name: &str) -> &ClusterAgent {
        &self.agents[name]
    }

    pub fn machine(&mut self, name: &str) -> &mut Machine {
        &mut self.agents.get_mut(name).expect("an agent of the cluster").machine
    }

    /// Creates a cluster in which all servers among `names` run and vote. The other agents are not started yet.
    pub fn of_servers(test: &str, names: &[&str]) -> Option<Self> {
        let mut cluster = Self::new(test, names)?;
        cluster.form();
        Some(cluster)
    }

    /// Starts `s1`, and the other servers, which join it.
    pub fn form(&mut self) {
        self.bootstrap("s1");
        let others = self.other_servers("s1");
        if others.is_empty() {
            return;
        }
        let token = self.join_token("server", &["-uses", &others.len().to_string()]);
        others.iter().for_each(|name| self.join(name, &token));
        self.wait_voters(others.len() + 1);
    }

    /// Allows the tests to change the clock and slow down the disk of agents that start after this call.
    pub fn preload(&mut self) {
        let preload = Preload::new(self.lab.dir());
        self.agents.values_mut().for_each(|agent| agent.env = preload.env(&agent.name));
        self.preload = Some(preload);
    }

    /// Waits until exactly this many servers vote.
    pub fn wait_voters(&mut self, count: usize) {
        self.wait(&format!("{count} servers to vote"), |cluster| {
            let configuration = cluster.get("/v1/operator/raft/configuration");
            let servers = configuration["Servers"].as_array();
            servers.is_some_and(|servers| servers.iter().filter(|server| server["Voter"] == json!(true)).count() == count)
        });
    }

    /// Joins the agents as nodes that are not servers, and waits until they are ready.
    pub fn join_clients(&mut self, names: &[&str]) {
        let token = self.join_token("client", &["-uses", &names.len().to_string()]);
        names.iter().for_each(|name| self.join(name, &token));
        self.wait("the nodes to be ready", |cluster| names.iter().all(|name| cluster.node_status(name) == "ready"));
    }

    /// Starts the first server of a new cluster, and waits until it leads.
    pub fn bootstrap(&mut self, name: &str) {
        self.launch(name, &["-server", "-bootstrap"]);
        self.wait("the first server to lead", |cluster| {
            cluster.agent(name).try_get("/v1/status/leader").is_some_and(|(status, _)| status == 200)
        });
        let agent = self.agent(name);
        let how_to_join = format!("pannier agent -join {}:4647 -token TOKEN", agent.ip);
        // Other builds may use another message.
        assert!(agent.binary.is_some() || agent.log().contains(&how_to_join), "{how_to_join:?} in {}", agent.log());
    }

    /// Creates a join token with the first running server.
    pub fn join_token(&self, role: &str, more: &[&str]) -> String {
        let server = self.running_servers().next().expect("a server");
        self.cli(&server.name, &[&["token", "join", "create", "-role", role], more].concat()).trim().to_owned()
    }

    /// The header with the operator's token, for curl.
    pub fn token_header(&self) -> String {
        let secret = fs::read_to_string(self.agent("s1").data_dir().join("server/operator-token")).expect("the operator's token");
        format!("X-Nomad-Token: {}", secret.trim())
    }

    /// Joins the cluster through `s1`, and waits until the agent answers.
    pub fn join(&mut self, name: &str, token: &str) {
        self.rejoin_at("s1", name, token);
    }

    /// Joins the cluster through a given server.
    pub fn rejoin_at(&mut self, server: &str, name: &str, token: &str) {
        let server = self.agent(server).ip.clone();
        self.launch(name, &["-join", &server, "-token", token]);
        self.wait(&format!("{name} to answer"), |cluster| {
            cluster.agent(name).try_get("/v1/agent/self").is_some_and(|(status, _)| status == 200)
        });
    }

    /// Sets a second configuration file for agents that start after this call. Its values take precedence.
    pub fn configure(&mut self, file: &str) {
        file.clone_into(&mut self.configuration);
    }

    /// Lets servers that start after this call declare a node down after 4 s instead of 20 s. Only a test about that time-out calls it,
    /// because a busy machine can silence any node for so long.
    pub fn shorten_heartbeats(&mut self) {
        self.limits = "server {\n  min_heartbeat_ttl = \"2s\"\n  heartbeat_grace = \"2s\"\n}\n";
    }

    /// Sets the binary for the agent's next start. `None`: this build.
    pub fn use_binary(&mut self, name: &str, binary: Option<PathBuf>) {
        self.agents.get_mut(name).expect("an agent of the cluster").binary = binary;
    }

    /// Starts the agent with these arguments, and does not wait for it.
    pub fn launch(&mut self, name: &str, arguments: &[&str]) {
        let agent = self.agents.get_mut(name).expect("an agent of the cluster");
        agent.start(self.limits, &self.configuration, arguments);
    }

    /// Restarts a stopped agent, and first its machine if that is off. It no longer needs a token.
    pub fn start(&mut self, name: &str) {
        self.launch(name, &[if name.starts_with('s') { "-server" } else { "-client" }]);
    }

    /// Returns the log of an agent with an empty directory that must be rejected.
    pub fn refused_join(&mut self, name: &str, token: &str) -> String {
        self.rejoin(name, token, Machine::has_service_ended)
    }

    /// Like [`Self::refused_join`], but the agent keeps its directory.
    pub fn refused_again(&mut self, name: &str, token: &str) -> String {
        let server = self.agents["s1"].ip.clone();
        self.refused_with(name, &["-join", &server, "-token", token])
    }

    /// Starts an agent with arguments that it must reject. Returns its log.
    pub fn refused_with(&mut self, name: &str, arguments: &[&str]) -> String {
        self.launch(name, arguments);
        self.ended(name)
    }

    /// Waits until the agent exits. Returns its log.
    pub fn ended(&mut self, name: &str) -> String {
        self.await_end(name, Machine::has_service_ended)
    }

    /// Returns the log of an agent that cannot join and continues to retry.
    pub fn unjoined(&mut self, name: &str, token: &str) -> String {
        self.rejoin(name, token, |machine| machine.log().contains("cannot join"))
    }

    fn rejoin(&mut self, name: &str, token: &str, is_enough: impl FnMut(&mut Machine) -> bool) -> String {
        if !self.agents.contains_key(name) {
            self.add(name);
        }
        let _ = pannier_files::removal::remove_tree(self.agent(name).data_dir());
        let _ = fs::remove_file(self.agent(name).log_path());
        let server = self.agents["s1"].ip.clone();
        self.launch(name, &["-join", &server, "-token", token]);
        self.await_end(name, is_enough)
    }

    fn await_end(&mut self, name: &str, mut is_enough: impl FnMut(&mut Machine) -> bool) -> String {
        let machine = self.machine(name);
        assert!(comes_true(|| is_enough(machine)), "{name} neither joined nor gave up:\n{}", machine.log());
        machine.kill_service();
        machine.log()
    }

    /// Ends the agent with SIGKILL. Its machine stays on, and its tasks go on.
    pub fn kill(&mut self, name: &str) {
        self.machine(name).kill_service();
    }

    pub fn signal(&self, name: &str, signal: &str) {
        crate::signal(self.agent(name).service_pid().expect("the agent runs"), signal);
    }

    /// The name of the leader.
    pub fn leader(&self) -> String {
        let address = self.get("/v1/status/leader");
        let ip = address.as_str().and_then(|text| text.split(':').next()).expect("an address").to_owned();
        self.agents.values().find(|agent| agent.ip == ip).expect("one of ours").name.clone()
    }

    pub fn other_servers(&self, but: &str) -> Vec<String> {
        self.agents.keys().filter(|name| name.starts_with('s') && *name != but).cloned().collect()
    }

    /// Returns the first successful response of a running server.
    pub fn get(&self, path: &str) -> Value {
        let response = poll(TIMEOUT, || self.running_servers().filter_map(|agent| agent.try_get(path)).find(|(status, _)| *status == 200));
        response.unwrap_or_else(|| panic!("no server answers {path}")).1
    }

    /// Submits a job with `count` instances, and does not wait for them.
    pub fn run_job(&self, name: &str, count: u32) {
        let server = self.running_servers().next().expect("a server");
        let (status, text) = server.register(name, count);
        assert_eq!(status, 200, "{text}");
    }

    /// The running allocations of a job that are meant to run.
    pub fn running(&self, job: &str) -> Vec<Value> {
        let all = self.get(&format!("/v1/job/{job}/allocations"));
        let runs = |row: &&Value| row["ClientStatus"] == "running" && row["DesiredStatus"] == "run";
        all.as_array().into_iter().flatten().filter(runs).cloned().collect()
    }

    pub fn node_id(&self, name: &str) -> String {
        self.agent(name).own_node().expect("the agent has a node")
    }

    pub fn node_status(&self, name: &str) -> String {
        let Some(id) = self.agent(name).own_node() else { return "unknown".to_owned() };
        let nodes = self.get("/v1/nodes");
        let node = nodes.as_array().into_iter().flatten().find(|node| node["ID"] == id.as_str()).cloned();
        node.and_then(|node| node["Status"].as_str().map(str::to_owned)).unwrap_or_else(|| "unknown".to_owned())
    }

    /// Runs the CLI in an agent's namespace. It must succeed.
    pub fn cli(&self, name: &str, arguments: &[&str]) -> String {
        let output = crash::output(self.agent(name).within(program()).args(arguments));
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{arguments:?}: {text}{}", String::from_utf8_lossy(&output.stderr));
        text
    }

    /// Makes `heir` the leader, with a command on the machine `name`.
    pub fn transfer_leadership(&self, name: &str, heir: &str) {
        let address = format!("{}:4647", self.agent(heir).ip);
        self.cli(name, &["operator", "raft", "transfer-leadership", "-peer-address", &address]);
        assert!(comes_true(|| self.get("/v1/status/leader") == address), "{heir} does not lead");
    }

    /// Returns the first line of output of a command that does not end by itself.
    pub fn first_line(&self, name: &str, arguments: &[&str]) -> String {
        let mut child = self.agent(name).within(program()).args(arguments).stdout(Stdio::piped()).spawn().expect("the CLI runs");
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("a pipe")).read_line(&mut line).expect("it writes text");
        let _ = child.kill();
        child.wait().expect("it ends");
        line
    }

    /// Runs a command that must fail. Returns its error output.
    pub fn cli_refused(&self, name: &str, arguments: &[&str]) -> String {
        let output = crash::output(self.agent(name).within(program()).args(arguments));
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        // A command may give its reason on the standard output. This line is only shown if the test fails.
        eprintln!("{arguments:?} ended ({}): {}", output.status, String::from_utf8_lossy(&output.stdout));
        assert!(!output.status.success(), "{arguments:?}: {text}");
        text
    }

    /// Runs curl in an agent's namespace. Returns its output.
    pub fn curl(&self, name: &str, arguments: &[&str]) -> String {
        let output = self.agent(name).within("curl").args(["-S", "-m", "20"]).args(arguments).output().expect("curl runs");
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Polls the condition. After the time limit, the test fails with `what` in its message.
    pub fn wait(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        assert!(comes_true(|| condition(self)), "waited in vain for: {what}");
    }

    fn running_servers(&self) -> impl Iterator<Item = &ClusterAgent> {
        self.agents.values().filter(|agent| agent.name.starts_with('s') && agent.service_pid().is_some())
    }

    fn logs(&self) -> String {
        self.agents.values().map(|agent| format!("--- {}\n{}\n", agent.name, last_lines(&agent.log(), 25))).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
        self.agents.values_mut().for_each(|agent| agent.machine.end_processes());
        for agent in self.agents.values() {
            crash::check_log(&agent.log());
            agent.exits.iter().for_each(|status| crash::check_status(*status, || agent.log()));
        }
    }
}
