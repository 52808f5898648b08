//! Measures the rate and latency of DNS answers on one processor.

use std::net::UdpSocket;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::{percentile, report};
use pannier_kit::TestAgent;

pub const AGENT: u16 = 8600;
const DNSMASQ: u16 = 8653;

/// The number of parallel queries.
const WINDOW: usize = 32;
const TIME: Duration = Duration::from_secs(5);

/// A socket with a short timeout.
pub fn socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket.set_read_timeout(Some(Duration::from_secs(1))).expect("a time-out");
    socket
}

pub fn query(name: &str, record_type: u8, id: u16) -> Vec<u8> {
    let [high, low] = id.to_be_bytes();
    let mut query = vec![high, low, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len()).expect("a short label"));
        query.extend(label.bytes());
    }
    query.extend([0, 0, record_type, 0, 1]);
    query
}

pub fn measure(agent: &TestAgent) {
    pin(agent.pid());
    ask("pannier", AGENT);
    let Some(dnsmasq) = dnsmasq() else {
        println!("dnsmasq is not installed: nothing to compare with");
        return;
    };
    ask("dnsmasq", DNSMASQ);
    drop(dnsmasq);
}

/// Moves all threads of a process to the first processor.
fn pin(pid: u32) {
    let status = Command::new("taskset").args(["-a", "-c", "-p", "0", &pid.to_string()]).stdout(Stdio::null()).status();
    assert!(status.is_ok_and(|status| status.success()), "taskset is needed");
}

struct Dnsmasq(Child);

impl Drop for Dnsmasq {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts dnsmasq with the same three addresses for the same name.
fn dnsmasq() -> Option<Dnsmasq> {
    let port = format!("--port={DNSMASQ}");
    let records = ["192.0.2.1", "192.0.2.2", "192.0.2.3"].map(|address| format!("--host-record=web.service.consul,{address}"));
    let child = Command::new("dnsmasq")
        .args(["--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--user=root", "--pid-file="])
        .args(["--listen-address=127.0.0.1", "--bind-interfaces", &port])
        .args(records)
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    let server = Dnsmasq(child);
    pin(server.0.id());
    let socket = socket();
    let is_up =
        || socket.send_to(&query("web.service.consul", 1, 1), ("127.0.0.1", DNSMASQ)).and_then(|_| socket.recv(&mut [0; 512])).is_ok();
    (0..20).any(|_| is_up()).then_some(server)
}

fn ask(server: &str, port: u16) {
    let socket = socket();
    socket.connect(("127.0.0.1", port)).expect("an address");
    let mut sent = vec![Instant::now(); usize::from(u16::MAX) + 1];
    let mut next = 0u16;
    let mut send = |sent: &mut Vec<Instant>| {
        sent[usize::from(next)] = Instant::now();
        socket.send(&query("web.service.consul", 1, next)).expect("the query leaves");
        next = next.wrapping_add(1);
    };
    let mut times = Vec::new();
    let begin = Instant::now();
    (0..WINDOW).for_each(|_| send(&mut sent));
    let mut response = [0; 1500];
    while begin.elapsed() < TIME {
        match socket.recv(&mut response) {
            Ok(_) => times.push(sent[usize::from(u16::from_be_bytes([response[0], response[1]]))].elapsed()),
            // The answers are lost, so a full set of queries is sent again.
            Err(_) => (1..WINDOW).for_each(|_| send(&mut sent)),
        }
        send(&mut sent);
    }
    let rate = times.len() as f64 / begin.elapsed().as_secs_f64();
    report(&format!("DNS answers of {server} on one processor"), rate, "per second");
    report(&format!("the same with {WINDOW} queries at a time, p99"), percentile(&mut times, 99), "ms");
}
