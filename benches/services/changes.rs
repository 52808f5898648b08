//! Measures the time from the end of an instance, as known to the servers, until DNS and a rendered template reflect it.

use std::net::UdpSocket;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{dns, percentile, report};
use pannier_kit::TestAgent;

pub const INSTANCES: usize = 3;
const ROUNDS: usize = 40;
const TIMEOUT: Duration = Duration::from_secs(20);

/// A job with a service. Another job has a template that follows it.
pub fn service() -> Value {
    json!({"Job": {"ID": "web", "Type": "service", "Datacenters": ["*"], "TaskGroups": [{
        "Name": "g", "Count": INSTANCES, "Networks": [{"DynamicPorts": [{"Label": "http"}]}],
        "Services": [{"Name": "web", "PortLabel": "http", "Provider": "nomad"}],
        "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["100000"]},
            "Resources": {"CPU": 20, "MemoryMB": 32}}],
    }]}})
}

fn follower() -> Value {
    json!({"Job": {"ID": "follower", "Type": "service", "Datacenters": ["*"], "TaskGroups": [{
        "Name": "g", "Count": 1,
        "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["100000"]},
            "Templates": [{"DestPath": "local/ports", "ChangeMode": "noop",
                "EmbeddedTmpl": "{{ range nomadService \"web\" }}{{ .Port }}\n{{ end }}"}],
            "Resources": {"CPU": 20, "MemoryMB": 32}}],
    }]}})
}

/// The port and allocation of each instance in the API.
fn listed(agent: &TestAgent) -> Vec<(u16, String)> {
    let rows = agent.get("/v1/service/web");
    let row = |row: &Value| Some((u16::try_from(row["Port"].as_u64()?).ok()?, row["AllocID"].as_str()?.to_owned()));
    rows.as_array().into_iter().flatten().filter_map(row).collect()
}

pub fn measure(agent: &TestAgent) {
    agent.put("/v1/jobs", &follower());
    agent.wait_count("follower", "running", 1);
    let alloc = agent.allocations("follower")[0]["ID"].as_str().expect("an id").to_owned();
    let file = agent.data_dir().join("alloc").join(alloc).join("t/local/ports");
    let socket = dns::socket();
    let (mut names, mut templates) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        agent.wait("all instances to be listed", || listed(agent).len() == INSTANCES);
        agent.wait("the template to have them", || ports_in(&file).len() == INSTANCES);
        let (port, alloc) = listed(agent).swap_remove(0);
        let (known, in_dns, in_file) = std::thread::scope(|scope| {
            let in_dns = scope.spawn(|| until(&|| !ports_in_dns(&socket).contains(&port)));
            let in_file = scope.spawn(|| until(&|| !ports_in(&file).contains(&port)));
            agent.put(&format!("/v1/allocation/{alloc}/stop"), &json!({}));
            let known = until(&|| listed(agent).iter().all(|(other, _)| *other != port));
            (known, in_dns.join().expect("DNS answers"), in_file.join().expect("the file is read"))
        });
        names.push(in_dns.saturating_duration_since(known));
        templates.push(in_file.saturating_duration_since(known));
    }
    report("an instance stops: from the API's answer to that of DNS, p99", percentile(&mut names, 99), "ms");
    report("the same to the file of a rendered template, p99", percentile(&mut templates, 99), "ms");
}

/// Waits until `is_gone` returns true. Returns that time.
#[allow(clippy::disallowed_methods)] // Accurate enough for the measurement, without using a core that the agent needs.
fn until(is_gone: &dyn Fn() -> bool) -> Instant {
    let begin = Instant::now();
    while !is_gone() {
        assert!(begin.elapsed() < TIMEOUT, "a stopped instance is still listed");
        std::thread::sleep(Duration::from_micros(200));
    }
    Instant::now()
}

fn ports_in(file: &Path) -> Vec<u16> {
    std::fs::read_to_string(file).unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect()
}

fn ports_in_dns(socket: &UdpSocket) -> Vec<u16> {
    let query = dns::query("web.service.consul", 33, 7);
    let mut response = [0; 1500];
    let Ok(length) = socket.send_to(&query, ("127.0.0.1", dns::AGENT)).and_then(|_| socket.recv(&mut response)) else { return Vec::new() };
    // Each record begins with a name pointer, type, class, TTL and length. Priority, weight and port follow.
    let (mut ports, mut at) = (Vec::new(), query.len());
    while ports.len() < usize::from(response[7]) && at + 18 <= length {
        ports.push(u16::from_be_bytes([response[at + 16], response[at + 17]]));
        at += 12 + usize::from(u16::from_be_bytes([response[at + 10], response[at + 11]]));
    }
    ports
}
