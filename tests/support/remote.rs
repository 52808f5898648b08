//! Sends requests to an agent in another network namespace, over its loopback interface.

use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

/// A command that runs in a network namespace. Does not use `ip netns exec`, which hides /sys/fs/cgroup.
pub fn within(namespace: &str, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{namespace}")).arg(program).stdin(Stdio::null());
    command
}

/// An agent's API, accessed from the agent's own machine.
#[derive(Clone, Debug)]
pub struct Remote {
    namespace: String,
}

/// The result of a request. The status is 0 if there was no response.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub text: String,
    pub took: Duration,
    pub retry_after: Option<String>,
}

impl Remote {
    pub fn new(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned() }
    }

    pub fn request(&self, method: &str, path: &str, body: Option<&Value>) -> HttpResponse {
        let url = format!("http://127.0.0.1:4646{path}");
        let mut command = within(&self.namespace, "curl");
        command.args(["-s", "-m", "20", "-X", method, "-w", "\n%{http_code} %{time_total} %header{retry-after}", &url]);
        if let Some(body) = body {
            command.args(["-d", &body.to_string()]);
        }
        let output = command.output().expect("curl runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let (body, facts) = text.rsplit_once('\n').unwrap_or(("", ""));
        let mut facts = facts.split(' ');
        let mut next = || facts.next().filter(|fact| !fact.is_empty());
        HttpResponse {
            status: next().and_then(|status| status.parse().ok()).unwrap_or(0),
            text: body.to_owned(),
            took: Duration::from_secs_f64(next().and_then(|seconds| seconds.parse().ok()).unwrap_or(0.0)),
            retry_after: next().map(str::to_owned),
        }
    }

    /// Registers a service whose `count` instances print a greeting and sleep.
    pub fn register(&self, name: &str, count: u32) -> HttpResponse {
        let task = json!({
            "Name": "t", "Driver": "raw_exec",
            "Config": {"command": "/bin/sh", "args": ["-c", format!("echo hello from {name}; exec sleep 100000")]},
            "Resources": {"CPU": 20, "MemoryMB": 16},
        });
        let spread = json!([{"Attribute": "${node.unique.id}", "Weight": 100}]);
        let group =
            json!({"Name": "g", "Count": count, "Spreads": spread, "Tasks": [task], "Disconnect": {"LostAfter": 60_000_000_000_u64}});
        let job = json!({"Job": {"ID": name, "Name": name, "Type": "service", "Datacenters": ["*"], "TaskGroups": [group]}});
        self.request("PUT", "/v1/jobs", Some(&job))
    }
}
