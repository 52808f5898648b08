//! Tests that features work together. A seeded random sequence of an operator's actions runs against a server and two nodes. After each
//! action, every job that should run does so, with its current version, variable, services and volume.
//!
//! `PANNIER_SEED=N` selects another sequence, and `PANNIER_STEPS=N` its length.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use pannier::util::random::split_mix;
use pannier_kit::cluster::Cluster;
use pannier_kit::containers::{can_run, write_image};
use serde_json::{Value, json};

const NODES: [&str; 2] = ["c1", "c2"];
const AGENTS: [&str; 3] = ["s1", "c1", "c2"];
const JOB: &str = include_str!("features.nomad.hcl");

#[derive(Debug, Clone, Copy)]
enum Action {
    Run,
    Stop,
    Update,
    Revert,
    ChangeVariable,
    WriteOtherVariable,
    Drain,
    CollectGarbage,
    RestartAgent,
}

const ACTIONS: [Action; 9] = {
    use Action::*;
    [Run, Stop, Update, Revert, ChangeVariable, WriteOtherVariable, Drain, CollectGarbage, RestartAgent]
};

/// The expected state of a job.
#[derive(Debug)]
struct Job {
    name: &'static str,
    driver: &'static str,
    count: usize,
    /// The job whose instances this one lists in a template.
    peer: usize,
    is_running: bool,
    release: u64,
    value: u64,
}

struct Site {
    cluster: Cluster,
    dir: tempfile::TempDir,
    jobs: [Job; 2],
    /// The source of random numbers, and of releases and values that were not used before.
    counter: u64,
}

#[test]
fn jobs_run_with_current_data_after_any_sequence_of_actions() {
    let setting = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let Some(mut site) = Site::start(setting("PANNIER_SEED", 1)) else { return };
    // Each round has every action once, so that a short run misses none.
    let mut round = Vec::new();
    for step in 0..setting("PANNIER_STEPS", 27) {
        if round.is_empty() {
            round.extend(ACTIONS);
        }
        let (action, job) = (round.swap_remove(site.random(round.len())), site.random(site.jobs.len()));
        println!("step {step}: {action:?}, {}", site.jobs[job].name);
        site.act(action, job);
        site.verify();
    }
}

impl Site {
    fn start(seed: u64) -> Option<Self> {
        if !can_run(&["busybox"]) {
            return None;
        }
        let mut cluster = Cluster::new("feat", &AGENTS)?;
        let dir = tempfile::tempdir().expect("a directory");
        let (volume, image) = (dir.path().join("volume"), dir.path().join("image.tar"));
        fs::create_dir(&volume).expect("a directory");
        fs::set_permissions(&volume, fs::Permissions::from_mode(0o777)).expect("the volume is writable");
        write_image(&image, "test/box:1", &json!({}));
        cluster.configure(&format!("client {{\n  host_volume \"store\" {{ path = \"{}\" }}\n}}\n", volume.display()));
        cluster.bootstrap("s1");
        cluster.join_clients(&NODES);
        for node in NODES {
            cluster.cli("s1", &["image", "import", "-node", &cluster.node_id(node), image.to_str().expect("UTF-8")]);
        }
        let job = |name, driver, count, peer| Job { name, driver, count, peer, is_running: false, release: 0, value: 0 };
        let mut site = Self { cluster, dir, jobs: [job("api", "docker", 2, 1), job("front", "exec", 1, 0)], counter: seed << 32 };
        for job in 0..site.jobs.len() {
            site.act(Action::ChangeVariable, job);
            site.act(Action::Update, job);
        }
        site.verify();
        Some(site)
    }

    fn fresh(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn random(&mut self, limit: usize) -> usize {
        usize::try_from(split_mix(self.fresh()) % limit as u64).expect("below the limit")
    }

    fn cli(&self, arguments: &[&str]) {
        self.cluster.cli("s1", arguments);
    }

    fn act(&mut self, action: Action, job: usize) {
        let name = self.jobs[job].name;
        match action {
            Action::Run => (0..self.jobs.len()).for_each(|job| self.submit(job)),
            Action::Stop if self.jobs[job].is_running => {
                self.cli(&["job", "stop", "-detach", name]);
                self.jobs[job].is_running = false;
            }
            Action::Stop => self.submit(job),
            Action::Update => {
                self.jobs[job].release = self.fresh();
                self.submit(job);
            }
            Action::Revert => self.revert(job),
            Action::ChangeVariable => {
                self.jobs[job].value = self.fresh();
                self.cli(&["var", "put", "-force", &format!("nomad/jobs/{name}"), &format!("value={}", self.jobs[job].value)]);
            }
            Action::WriteOtherVariable => self.cli(&["var", "put", "-force", "other", &format!("value={}", self.counter)]),
            Action::Drain => {
                let node = NODES[self.random(NODES.len())];
                let node = self.cluster.node_id(node);
                self.cli(&["node", "drain", "-enable", "-yes", "-deadline", "2m", &node]);
                self.verify();
                let running = self.jobs.iter().flat_map(|job| self.cluster.running(job.name));
                assert_eq!(running.filter(|allocation| allocation["NodeID"] == *node).count(), 0, "instances on the drained node");
                self.cli(&["node", "eligibility", "-enable", &node]);
            }
            Action::CollectGarbage => self.cli(&["system", "gc"]),
            Action::RestartAgent => {
                let agent = AGENTS[self.random(AGENTS.len())];
                println!("restarting {agent}");
                self.cluster.kill(agent);
                self.cluster.start(agent);
                self.cluster.wait("the agent to serve", |cluster| cluster.agent(agent).request("GET", "/v1/agent/health", None).0 == 200);
                self.cluster.wait("the nodes to be ready", |cluster| NODES.iter().all(|node| cluster.node_status(node) == "ready"));
            }
        }
    }

    fn submit(&mut self, job: usize) {
        let Job { name, driver, count, peer, release, .. } = self.jobs[job];
        let config = if driver == "docker" { "image = \"test/box:1\"\nports = [\"http\"]" } else { "" };
        let values = [
            ("@NAME@", name),
            ("@DRIVER@", driver),
            ("@CONFIG@", config),
            ("@COUNT@", &count.to_string()),
            ("@PEER@", self.jobs[peer].name),
            ("@RELEASE@", &release.to_string()),
        ];
        let path = self.dir.path().join("job.nomad.hcl");
        fs::write(&path, values.iter().fold(JOB.to_owned(), |text, (name, value)| text.replace(name, value))).expect("the job is written");
        self.cli(&["job", "run", "-detach", path.to_str().expect("UTF-8")]);
        self.jobs[job].is_running = true;
    }

    /// Goes back to the newest version of another release. Updates instead if garbage collection has left none.
    fn revert(&mut self, job: usize) {
        let Job { name, release, .. } = self.jobs[job];
        let versions = self.cluster.agent("s1").try_get(&format!("/v1/job/{name}/versions")).expect("a response").1;
        let release_of = |version: &Value| version["Meta"]["release"].as_str().and_then(|text| text.parse().ok()).expect("a release");
        let mut versions = versions["Versions"].as_array().into_iter().flatten();
        let Some(version) = versions.find(|version| version["Stop"] == false && release_of(version) != release) else {
            return self.act(Action::Update, job);
        };
        self.cli(&["job", "revert", "-detach", name, &version["Version"].to_string()]);
        self.jobs[job].release = release_of(version);
        self.jobs[job].is_running = true;
    }

    fn verify(&mut self) {
        let (jobs, volume) = (&self.jobs, self.dir.path().join("volume"));
        let mut last = String::new();
        self.cluster.wait("the jobs to run with current data (the last line above says what differs)", |cluster| {
            let Err(difference) = jobs.iter().try_for_each(|job| compare(cluster, job, &jobs[job.peer], &volume)) else { return true };
            if difference != last {
                println!("  {difference}");
                last = difference;
            }
            false
        });
        let allocations = self.cluster.get("/v1/allocations");
        let failed: Vec<_> = allocations.as_array().into_iter().flatten().filter(|row| row["ClientStatus"] == "failed").collect();
        assert!(failed.is_empty(), "{failed:#?}");
    }
}

/// The addresses of a service's instances.
fn instances(cluster: &Cluster, service: &str) -> BTreeSet<String> {
    let rows = cluster.get(&format!("/v1/service/{service}"));
    rows.as_array().into_iter().flatten().map(|row| format!("{}:{}", row["Address"].as_str().unwrap_or_default(), row["Port"])).collect()
}

/// Compares what the cluster runs with what it should. Returns the first difference.
fn compare(cluster: &Cluster, job: &Job, peer: &Job, volume: &Path) -> Result<(), String> {
    let equal = |what: &str, found: String, expected: String| {
        if found == expected { Ok(()) } else { Err(format!("{}: {what} is {found:?}, not {expected:?}", job.name)) }
    };
    let count = if job.is_running { job.count } else { 0 };
    let allocations = cluster.get("/v1/allocations");
    let is_live = |row: &&Value| row["JobID"] == job.name && matches!(row["ClientStatus"].as_str(), Some("pending" | "running"));
    let live: Vec<&Value> = allocations.as_array().into_iter().flatten().filter(is_live).collect();
    let states = live.iter().map(|row| format!("{}/{} ", row["DesiredStatus"], row["ClientStatus"])).collect::<String>();
    equal("the state of the allocations", states.replace('"', ""), "run/running ".repeat(count))?;
    let addresses = instances(cluster, job.name);
    equal("the number of instances", addresses.len().to_string(), count.to_string())?;

    let started_with = format!("{} {}\n", job.release, job.value);
    for address in addresses {
        let page = |name: &str| cluster.curl("s1", &["-s", "--no-show-error", &format!("http://{address}/{name}")]);
        equal("release and value", page("started"), started_with.clone())?;
        let listed: BTreeSet<String> = page("peers").split_whitespace().map(str::to_owned).collect();
        equal("the list of peers", format!("{listed:?}"), format!("{:?}", instances(cluster, peer.name)))?;
    }
    for allocation in live {
        let file = volume.join(allocation["ID"].as_str().expect("an id"));
        equal("the file in the volume", fs::read_to_string(file).unwrap_or_default(), started_with.clone())?;
    }
    Ok(())
}
