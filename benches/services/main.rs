//! Measures service discovery: how soon changes are visible, how many names are resolved, how much memory instances need on a server, and
//! how fast templates are rendered. Prints a table and JSON lines.
//!
//! The agent and dnsmasq answer DNS queries of the same client, one after the other, each on a single processor. Needs root, iproute2 and
//! taskset. dnsmasq is only measured if it is installed.

mod changes;
mod dns;
mod memory;
mod rendering;

use std::time::Duration;

use pannier_kit::TestAgent;
use pannier_kit::namespace::enter_own_network;
use serde_json::json;

/// Prints a measured value.
fn report(case: &str, value: f64, unit: &str) {
    println!("{case:<72} {value:>12.3} {unit}");
    println!("{}", json!({"bench": "services", "case": case, "value": value, "unit": unit}));
}

/// The given percentile of the samples in milliseconds.
fn percentile(samples: &mut [Duration], percent: usize) -> f64 {
    samples.sort_unstable();
    samples.get((samples.len() * percent / 100).min(samples.len().saturating_sub(1))).map_or(0.0, |sample| sample.as_secs_f64() * 1e3)
}

fn main() {
    rendering::measure();
    memory::measure();
    enter_own_network();
    let agent = TestAgent::start();
    agent.put("/v1/jobs", &changes::service());
    agent.wait_count("web", "running", changes::INSTANCES);
    changes::measure(&agent);
    dns::measure(&agent);
}
