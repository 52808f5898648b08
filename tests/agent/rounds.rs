//! Starts and stops tasks in many rounds, while the agent and shims are killed. The tasks must leave nothing behind on the machine.
//!
//! `PANNIER_ROUNDS` sets the number of rounds (15 by default), and `PANNIER_SEED` sets the seed of the random events.

use std::collections::BTreeMap;
use std::fs;

use pannier_kit::containers::{can_run, write_image};
use pannier_kit::leftovers::leftovers;
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, comes_true, signal};
use serde_json::{Value, json};

/// The random number generator xorshift64.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % bound as u64).expect("it is below a usize")
    }
}

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Two instances, each with an isolated process and a container on a bridge network with a port.
fn job(id: &str) -> Value {
    let task = |name: &str, driver: &str, config: Value| json!({"Name": name, "Driver": driver, "Config": config, "KillTimeout": 2_000_000_000_u64, "Resources": {"CPU": 20, "MemoryMB": 32}});
    json!({"Job": {"ID": id, "Type": "service", "Datacenters": ["*"], "TaskGroups": [{
        "Name": "g", "Count": 2,
        "Networks": [{"Mode": "bridge", "DynamicPorts": [{"Label": "http", "To": 8080}]}],
        "RestartPolicy": {"Attempts": 5, "Interval": 600_000_000_000_u64, "Delay": 1_000_000, "Mode": "fail"},
        "Tasks": [
            task("process", "exec", json!({"command": "/bin/sleep", "args": ["100000"]})),
            task("container", "docker", json!({"image": "example/tool:1", "command": "sleep", "args": ["100000"]})),
        ],
    }]}})
}

/// The pids of the shims for the agent's tasks.
fn shims(agent: &TestAgent) -> Vec<u32> {
    let all = leftovers(agent).remove("processes").unwrap_or_default();
    let shims = all.iter().filter(|line| line.contains("task-shim"));
    shims.filter_map(|line| line.split(' ').next()?.parse().ok()).collect()
}

#[test]
fn nothing_stays_behind_after_many_rounds() {
    if !can_run(&["busybox", "ip", "nft"]) {
        return;
    }
    enter_own_network();
    let mut agent = TestAgent::start();
    let archive = agent.dir.path().join("image.tar");
    write_image(&archive, "example/tool:1", &json!({}));
    agent.cli_ok(&["image", "import", archive.to_str().expect("UTF-8")]);
    fs::remove_file(&archive).expect("the archive is removed");

    let seed = number("PANNIER_SEED", 20).max(1);
    let mut dice = Dice(seed);
    let before = leftovers(&agent);
    for round in 0..number("PANNIER_ROUNDS", 15) {
        let id = format!("round-{round}");
        agent.put("/v1/jobs", &job(&id));
        let waits = dice.below(3) > 0;
        if waits {
            agent.wait_count(&id, "running", 2);
        }
        let fault = dice.below(4);
        if fault & 1 > 0 {
            let shims = shims(&agent);
            if !shims.is_empty() {
                signal(shims[dice.below(shims.len())], "KILL");
            }
        }
        if fault & 2 > 0 {
            agent.kill_agent();
            agent.launch();
        }
        agent.cli_ok(&["job", "stop", "-purge", "-detach", &id]);
        let mut found = BTreeMap::new();
        let is_clean = || {
            found = leftovers(&agent);
            found == before
        };
        let clean = comes_true(is_clean);
        assert!(clean, "seed {seed}, round {round} (waits: {waits}, fault: {fault}): {found:#?}\ninstead of {before:#?}\n{}", agent.log());
    }
}
