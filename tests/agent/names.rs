//! Tests DNS and Consul's API for allocations on the bridge.

use std::fs;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use pannier_kit::containers::{can_run, write_image};
use pannier_kit::hosts::{Host, NEIGHBOUR};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::wait::{comes_true, comes_true_within};
use pannier_kit::{TestAgent, is_alive, shell, signal};
use serde_json::json;

const PROGRAMS: [&str; 5] = ["busybox", "dig", "ip", "nft", "nsenter"];

const BRIDGE: &str = "172.26.64.1";

/// The address that [`enter_own_network`] gives the node.
const NODE: &str = "192.0.2.1";

/// The input chain of ufw's default settings.
const UFW: &str = "table inet ufw { chain input { type filter hook input priority 0; policy drop; iif lo accept; ct state established,related accept; }; }";

/// A node with that firewall, whose only name server is a stub on loopback. Its container `web` listens on port 53.
struct Node {
    agent: TestAgent,
    resolv_conf: PathBuf,
    alloc: String,
}

impl Node {
    fn start() -> Self {
        enter_own_network();
        run(&["nft", UFW]).expect("the firewall is loaded");
        let mut agent = TestAgent::new(&[]);
        let resolv_conf = agent.dir.path().join("resolv.conf");
        fs::write(&resolv_conf, "nameserver 127.0.0.53\noptions edns0 ndots:2\nsearch corp.test\n").expect("written");
        unshare(CloneFlags::CLONE_NEWNS).expect("root makes mount namespaces");
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).expect("private mounts");
        mount(Some(&resolv_conf), "/etc/resolv.conf", None::<&str>, MsFlags::MS_BIND, None::<&str>).expect("mounted");
        agent.launch();
        let image = agent.dir.path().join("box.tar");
        write_image(&image, "box:1", &json!({"Env": ["PATH=/bin"]}));
        agent.cli_ok(&["image", "import", image.to_str().expect("UTF-8")]);
        agent.run_job(
            r#"
job "web" {
  group "g" {
    network {
      mode = "bridge"
      port "http" { to = 53 }
    }
    service {
      name = "web"
      port = "http"
    }
    task "t" {
      driver       = "docker"
      kill_timeout = "100ms"
      config {
        image   = "box:1"
        command = "httpd"
        args    = ["-f", "-p", "0.0.0.0:53", "-h", "/etc"]
      }
    }
  }
}"#,
        );
        agent.wait_count("web", "running", 1);
        let alloc = agent.allocations("web")[0]["ID"].as_str().expect("an id").to_owned();
        let node = Self { agent, resolv_conf, alloc };
        node.agent.wait("the service's name", || node.resolves_service());
        node
    }

    /// Runs a program of the machine in the allocation's network. This works without the agent.
    fn inside(&self, command: &[&str]) -> Option<String> {
        let namespace = format!("--net={}", self.agent.data_dir().join("client/network/netns").join(&self.alloc).display());
        run(&[&["nsenter", &namespace], command].concat())
    }

    fn dig(&self, arguments: &[&str]) -> String {
        self.inside(&[&["dig", &format!("@{BRIDGE}"), "+tries=1", "+time=5"], arguments].concat()).unwrap_or_default()
    }

    fn resolves_service(&self) -> bool {
        self.dig(&["+short", "web.service.consul"]).parse::<Ipv4Addr>().is_ok()
    }

    fn in_container(&self, script: &str) -> String {
        self.agent.cli_ok(&["alloc", "exec", "-task", "t", &self.alloc, "sh", "-c", script])
    }

    /// The processes that answer DNS for this agent.
    fn name_servers(&self) -> Vec<u32> {
        let expected = format!("name-server\0{}", self.agent.data_dir().display());
        let pids = fs::read_dir("/proc").expect("readable").flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.filter(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains(&expected))).collect()
    }

    fn stop(self) {
        self.agent.cli_ok(&["job", "stop", "-detach", "web"]);
        let namespace = self.agent.data_dir().join("client/network/netns").join(&self.alloc);
        self.agent.wait("the name server to end with the last network", || self.name_servers().is_empty() && !namespace.exists());
    }
}

/// The output, if the command succeeds.
fn run(command: &[&str]) -> Option<String> {
    let output = Command::new(command[0]).args(&command[1..]).output().expect("the program runs");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Starts a name server at `address` that answers every query for an A record with 198.51.100.`last`. The format is that of RFC 1035.
fn upstream(address: &str, last: u8) {
    let socket = UdpSocket::bind((address, 53)).expect("the port is free");
    std::thread::spawn(move || {
        let mut query = [0; 1500];
        while let Ok((_, client)) = socket.recv_from(&mut query) {
            let end = 12 + query[12..].iter().position(|byte| *byte == 0).expect("a name") + 5;
            let is_address = query[end - 4..end - 2] == [0, 1];
            let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 198, 51, 100, last];
            let header = [query[0], query[1], 0x81, 0x80, 0, 1, 0, is_address.into(), 0, 0, 0, 0];
            let _ = socket.send_to(&[&header[..], &query[12..end], if is_address { &record[..] } else { &[] }].concat(), client);
        }
    });
}

#[test]
fn a_container_resolves_names_behind_a_firewall_and_port_53_stays_free() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let node = Node::start();
    drop((UdpSocket::bind("0.0.0.0:53").unwrap(), TcpListener::bind("0.0.0.0:53").unwrap()));
    upstream("127.0.0.53", 7);
    // musl asks all servers at once, so a second one would deny the cluster's names.
    let expected = format!("nameserver {BRIDGE}\nsearch default.virtual.pannier corp.test\noptions edns0 ndots:2\n");
    assert_eq!(node.in_container("cat /etc/resolv.conf"), expected);
    assert!(node.in_container("busybox nslookup -type=a example.test").contains("198.51.100.7"));
    assert!(node.dig(&["+short", "+tcp", "web.service.consul", "SRV"]).contains(".consul."));
    let own_port = || node.inside(&["busybox", "wget", "-qO-", "http://127.0.0.1:53/passwd"]);
    node.agent.wait("the container's own port 53", || own_port().is_some_and(|text| text.contains("web:x:1000")));

    upstream("127.0.0.54", 8);
    fs::write(&node.resolv_conf, "nameserver 127.0.0.54\n").unwrap();
    assert_eq!(node.dig(&["+short", "example.test"]), "198.51.100.8");
    assert_eq!(run(&["dig", "@127.0.0.1", "-p", "8600", "+short", "example.test"]).unwrap(), "198.51.100.8");
    node.stop();
}

#[test]
fn the_name_server_has_no_privileges_and_its_errors_are_in_the_agents_log() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let node = Node::start();
    let process = format!("/proc/{}", node.name_servers()[0]);
    assert!(fs::read_to_string(format!("{process}/status")).unwrap().contains("CapPrm:\t0000000000000000"));
    fs::write(format!("{process}/fd/2"), "last words\n").unwrap();
    node.agent.wait("the line", || node.agent.log().contains("last words helper=\"name-server\""));
    node.stop();
}

#[test]
fn outside_names_are_resolved_while_the_agent_is_away() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let mut node = Node::start();
    upstream("127.0.0.53", 7);
    let resolves_outside = |node: &Node| node.dig(&["+short", "example.test"]) == "198.51.100.7";
    for is_killed in [false, true] {
        let former = node.name_servers();
        if is_killed {
            node.agent.kill_agent();
        } else {
            node.agent.interrupt();
        }
        assert!(resolves_outside(&node));
        assert!(node.dig(&["web.service.consul"]).contains("SERVFAIL"));
        node.agent.launch();
        node.agent.wait("a new name server", || matches!(node.name_servers()[..], [new] if !former.contains(&new)));
        node.agent.wait("the service's name", || node.resolves_service());
        assert!(resolves_outside(&node));
    }

    // Earlier releases left neither the process nor the rules, and the same address in `resolv.conf`.
    node.agent.interrupt();
    let former = node.name_servers()[0];
    signal(former, "KILL");
    node.agent.wait("its end", || !is_alive(former));
    node.inside(&["nft", "delete", "table", "ip", "pannier"]).unwrap();
    node.agent.launch();
    node.agent.wait("names in an adopted allocation", || node.resolves_service() && resolves_outside(&node));

    signal(node.name_servers()[0], "KILL");
    node.agent.wait("the name server's replacement", || node.resolves_service() && resolves_outside(&node));
    node.stop();
}

#[test]
fn only_the_allocation_itself_reaches_consuls_api_in_its_network() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let mut node = Node::start();
    let services =
        |node: &Node, host: &str| node.inside(&["busybox", "timeout", "5", "wget", "-qO-", &format!("http://{host}/v1/catalog/services")]);
    for host in [BRIDGE, NODE] {
        assert!(services(&node, &format!("{host}:8500")).is_some_and(|list| list.contains("\"web\"")), "{host}");
    }
    assert!(node.in_container("busybox nslookup -type=a consul.service.consul | grep -v :53 | grep Address").contains(BRIDGE));
    assert!(std::net::TcpStream::connect((NODE, 8500)).is_err(), "the node's address has no listener");
    let inner = "10.72.0.2:1005";
    assert!(services(&node, inner).is_some());
    assert!(std::net::TcpStream::connect_timeout(&inner.parse().unwrap(), std::time::Duration::from_millis(300)).is_err());
    node.agent.kill_agent();
    node.agent.launch();
    node.agent.wait("the API after a restart", || services(&node, &format!("{BRIDGE}:8500")).is_some());
    node.stop();
}

#[test]
fn the_dns_block_applies_on_the_nodes_network() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let node = Node::start();
    for (driver, config) in [("exec", ""), ("docker", "image = \"box:1\"\nnetwork_mode = \"host\"")] {
        node.agent.run_job(&format!(
            r#"
job "{driver}" {{
  type = "batch"
  group "g" {{
    network {{
      dns {{ searches = ["other.test"] }}
    }}
    task "t" {{
      driver = "{driver}"
      config {{
        command = "/bin/cat"
        args    = ["/etc/resolv.conf"]
        {config}
      }}
    }}
  }}
}}"#
        ));
        node.agent.wait_count(driver, "complete", 1);
        let logs = node.agent.cli_ok(&["alloc", "logs", node.agent.allocations(driver)[0]["ID"].as_str().unwrap()]);
        assert_eq!(logs, "nameserver 127.0.0.53\nsearch other.test\noptions edns0 ndots:2\n", "{driver}");
    }
    node.stop();
}

#[test]
fn a_query_of_systemd_resolved_is_not_sent_back_to_it() {
    let Some(_host) = Host::enter().filter(|_| can_run(&PROGRAMS)) else { return };
    shell(&format!("echo nameserver 127.0.0.53 >/etc/resolv.conf; echo nameserver {NEIGHBOUR} >/run/systemd/resolve/resolv.conf"));
    upstream("127.0.0.53", 7);
    let _agent = TestAgent::start();
    let answer = || run(&["dig", "@127.0.0.1", "-p", "8600", "+short", "example.test"]).unwrap();
    assert_eq!(answer(), "198.51.100.7");

    fs::create_dir_all("/etc/systemd/resolved.conf.d").unwrap();
    fs::write("/etc/systemd/resolved.conf.d/pannier.conf", include_str!("../../src/os/installer/files/resolved.conf")).unwrap();
    assert_eq!(answer(), "203.0.113.9", "the neighbour answers");
}

/// `uninstall -purge` removes the data directory next.
#[test]
fn an_agent_that_ends_with_its_tasks_leaves_no_mount_although_the_name_server_is_slow() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let node = Node::start();
    let (name_server, mut agent) = (node.name_servers()[0], node.agent);
    signal(name_server, "STOP");
    signal(agent.pid(), "USR2");
    signal(agent.pid(), "TERM");
    agent.wait("the task to end", || agent.task_pids().is_empty());
    let has_ended = comes_true_within(Duration::from_secs(2), || agent.ended().is_some());
    signal(name_server, "CONT");
    assert!(has_ended || comes_true(|| agent.ended().is_some()));
    let mounts = fs::read_to_string("/proc/thread-self/mounts").unwrap();
    assert_eq!(mounts.lines().find(|line| line.contains(agent.data_dir().to_str().unwrap())), None);
}
