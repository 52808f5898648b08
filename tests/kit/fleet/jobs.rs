//! Jobs for the simulated nodes, as requests of the HTTP API.

use serde_json::{Value, json};

pub fn job(id: &str, count: u64) -> Value {
    job_of(id, count, 20)
}

pub fn job_of(id: &str, count: u64, cpu: u64) -> Value {
    let task = json!({"Name": "t", "Driver": "mock_driver", "Config": {"run_for": "1000h"}, "Resources": {"CPU": cpu, "MemoryMB": 32}});
    let group = json!({"Name": "g", "Count": count, "Tasks": [task]});
    json!({"Job": {"ID": id, "Name": id, "Type": "service", "Datacenters": ["*"], "TaskGroups": [group]}})
}
