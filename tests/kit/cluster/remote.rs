//! Sends requests to an agent in another network namespace, over its loopback interface.

use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrStorage, connect, socket};
use serde_json::{Value, json};

use crate::http::{Endpoint, HttpResponse};
use crate::machine::Namespaces;

/// An agent's API, accessed from the agent's own machine.
#[derive(Clone, Debug)]
pub struct Remote(pub(super) Arc<Mutex<Namespaces>>);

impl Remote {
    pub fn request(&self, method: &str, path: &str, body: Option<&Value>) -> HttpResponse {
        let api = Endpoint::new("127.0.0.1:4646", Duration::from_secs(20));
        let (machine, mut owner) = (self.0.lock().expect("not poisoned").clone(), None);
        let open = || {
            let socket = machine.network.run(|| socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None))?;
            // The agent only trusts a connection without a token if a process of its machine has the socket.
            owner = Some(machine.spawn(Command::new("/bin/sleep").arg("600").env_clear().stdin(socket.try_clone()?))?);
            connect(socket.as_raw_fd(), &SockaddrStorage::from(api.address))?;
            Ok(socket.into())
        };
        let response = api.request_by(open, method, path, &body.map(Value::to_string).unwrap_or_default());
        let _ = owner.map(|mut owner| owner.kill().and_then(|()| owner.wait()));
        response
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
