//! Runs a container on machines that are not clean. It looks up a name, downloads a large file from there, and serves the file at a
//! published port.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use pannier_kit::containers::write_image;
use pannier_kit::firewalls::{Firewall, Iptables};
use pannier_kit::hosts::{DOWNLOAD_SIZE, HOST, Host, ResolvConf};
use pannier_kit::{TestAgent, shell};
use serde_json::{Value, json};

const PORT: &str = r#"port "http" {
        static = 8080
        to     = 80
      }"#;

/// It runs as the image's user, who has to be able to read the files that the agent makes.
const SCRIPT: &str = "httpd -p 0.0.0.0:80 -h /tmp; for try in $(busybox seq 600); do \
                      busybox timeout 3 wget -qO /tmp/part http://files.example.com/ && busybox mv /tmp/part /tmp/index.html && break; \
                      sleep 0.2; done; exec sleep 600";

/// An agent with the job `web`. Dropping this stops the job, so that no mounts are left in the test's namespace.
struct Node(TestAgent);

impl Node {
    fn start() -> Self {
        Self::start_with("", PORT)
    }

    /// `client` and `network`: the contents of these blocks.
    fn start_with(client: &str, network: &str) -> Self {
        Self::run(
            TestAgent::start_persistent(&format!("server {{\n enabled = true\n}}\nclient {{\n enabled = true\n {client}\n}}\n")),
            network,
        )
    }

    fn run(agent: TestAgent, network: &str) -> Self {
        let image = agent.dir.path().join("image.tar");
        write_image(&image, "web:1", &json!({"User": "web"}));
        agent.cli_ok(&["image", "import", image.to_str().expect("UTF-8")]);
        agent.run_job(&format!(
            r#"
job "web" {{
  group "g" {{
    network {{
      {network}
    }}
    task "t" {{
      driver       = "docker"
      kill_timeout = "100ms"
      env {{
        NOMAD_JOB_ID = "other"
      }}
      config {{
        image = "web:1"
        args  = ["sh", "-c", "{SCRIPT}"]
        ports = ["http"]
      }}
    }}
  }}
}}
"#
        ));
        agent.wait_count("web", "running", 1);
        Self(agent)
    }

    fn wait_served(&self, host: &Host) {
        self.wait_served_at(host, &format!("{HOST}:8080"));
    }

    fn wait_served_at(&self, host: &Host, address: &str) {
        self.0.wait("the download at the published port", || host.neighbour.fetch(address).is_some_and(|page| page.len() == DOWNLOAD_SIZE));
    }

    fn problem(&self) -> String {
        self.0.get("/v1/nodes")[0]["StatusDescription"].as_str().unwrap_or_default().to_owned()
    }

    /// What `doctor` finds wrong with the network.
    fn complaints(&self) -> Vec<String> {
        let findings: Vec<Value> = serde_json::from_slice(&self.0.cli(&["doctor", "-json"]).stdout).expect("JSON");
        let is_complaint = |finding: &&Value| {
            finding["Verdict"] != "fine"
                && ["bridge networks", "published ports", "firewall"].iter().any(|subject| finding["Subject"] == *subject)
        };
        findings.iter().filter(is_complaint).map(|finding| finding["Text"].as_str().expect("a text").to_owned()).collect()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.0.cli(&["job", "stop", "web"]);
        if !std::thread::panicking() {
            let namespaces = self.0.data_dir().join("client/network/netns");
            self.0.wait("the network to be removed", || fs::read_dir(&namespaces).map_or(0, Iterator::count) == 0);
        }
    }
}

fn works_without_help(prepare: impl FnOnce(&Host)) {
    let Some(host) = Host::enter() else { return };
    prepare(&host);
    let node = Node::start();
    node.wait_served(&host);
    assert_eq!(node.complaints(), [""; 0]);
}

/// The node's status and `doctor` give the same command. It makes the container work, and ends the complaints.
fn works_after_the_given_command(firewall: Firewall, command_start: &str) {
    let Some(host) = Host::enter() else { return };
    host.load(firewall);
    let node = Node::start();
    node.0.wait("the node to report the firewall", || node.problem().contains("drops forwarded packets"));
    let problem = node.problem();
    assert_eq!(node.complaints(), [problem.as_str()]);
    assert!(node.0.get("/v1/alerts").to_string().contains("port-blocked"));
    assert!(host.neighbour.fetch(&format!("{HOST}:8080")).is_none_or(|page| page.len() != DOWNLOAD_SIZE), "the firewall has no effect");
    let command = problem.split('`').nth(1).expect("a command");
    assert!(command.starts_with(command_start), "{problem}");

    host.operate(command);
    node.wait_served(&host);
    assert_eq!(node.complaints(), [""; 0]);
    node.0.wait("the node to withdraw its report", || !node.problem().contains("forwarded"));
}

#[test]
fn in_the_cluster_network_behind_a_firewall() {
    for firewall in [Firewall::Ufw(Iptables::Nft), Firewall::Firewalld { forward: false }] {
        let Some(host) = Host::enter() else { return };
        host.load(firewall);
        let configuration = "server {\n enabled = true\n cluster_network = true\n}\nclient {\n enabled = true\n}\n";
        let node = Node::run(TestAgent::start_persistent(configuration), PORT);
        node.0.wait("the node to report the firewall", || node.problem().contains("cluster network 10.72.0.0/13"));
        let problem = node.problem();
        host.operate(problem.split('`').find(|command| command.contains("10.72.0.0/13 &&")).expect("a command"));
        node.wait_served(&host);
        node.0.wait("the node to withdraw its report", || !node.problem().contains("cluster network"));
    }
}

#[test]
fn beside_docker() {
    works_without_help(|host| host.load(Firewall::Docker(Iptables::Nft)));
}

#[test]
fn beside_docker_with_legacy_iptables() {
    works_without_help(|host| host.load(Firewall::Docker(Iptables::Legacy)));
}

#[test]
fn behind_ufw() {
    works_after_the_given_command(Firewall::Ufw(Iptables::Nft), "ufw ");
}

#[test]
fn behind_ufw_with_legacy_iptables() {
    works_after_the_given_command(Firewall::Ufw(Iptables::Legacy), "ufw ");
}

#[test]
fn behind_firewalld() {
    works_without_help(|host| host.load(Firewall::Firewalld { forward: true }));
}

#[test]
fn behind_firewalld_without_forwarding() {
    works_after_the_given_command(Firewall::Firewalld { forward: false }, "firewall-cmd ");
}

#[test]
fn behind_rules_for_iptables() {
    works_after_the_given_command(Firewall::Iptables(Iptables::Nft), "iptables");
}

#[test]
fn behind_rules_for_nftables() {
    works_after_the_given_command(Firewall::Nftables, "nft ");
}

#[test]
fn with_a_vpn() {
    works_without_help(Host::connect_vpn);
}

#[test]
fn after_nomad() {
    works_without_help(Host::add_bridge_of_nomad);
}

#[test]
fn with_a_small_mtu() {
    works_without_help(|host| host.set_mtu(1400));
}

#[test]
fn with_a_strict_umask() {
    works_without_help(|host| host.set_umask(0o027));
}

#[test]
fn with_a_link_as_resolv_conf() {
    works_without_help(|host| host.set_resolv_conf(ResolvConf::Link));
}

#[test]
fn with_systemd_resolved() {
    works_without_help(|host| host.set_resolv_conf(ResolvConf::SystemdStub));
}

#[test]
fn through_reloads_of_the_firewall_and_a_restart_of_the_agent() {
    let Some(host) = Host::enter() else { return };
    host.add_bridge_of_nomad();
    let mut node = Node::start();
    node.wait_served(&host);
    shell("nft flush ruleset");
    node.wait_served(&host);
    host.load(Firewall::Docker(Iptables::Nft));
    node.wait_served(&host);

    // The usual subnet becomes free, but the container keeps its address.
    node.0.kill_agent();
    shell("ip link delete nomad; nft flush ruleset");
    node.0.launch();
    node.wait_served(&host);
    shell("nft flush ruleset");
    node.wait_served(&host);
    assert_eq!(node.0.allocations("web").len(), 1);
}

#[test]
fn with_a_port_at_a_private_ipv6_address_and_a_set_mtu() {
    let Some(host) = Host::enter() else { return };
    shell("ip address add fd00:6::1/64 dev eth0 nodad");
    host.neighbour.run(|| shell("ip address add fd00:6::2/64 dev eth0 nodad"));
    let client = "bridge_network_mtu = 1300\n host_network \"six\" {\n cidr = \"fd00:6::/64\"\n }";
    let node = Node::start_with(client, &PORT.replace("static", "host_network = \"six\"\n static"));
    node.wait_served_at(&host, "[fd00:6::1]:8080");
    assert!(shell("ip link show master pannier").contains(" mtu 1300 "));
}

#[test]
fn plugins_get_the_arguments_of_the_cni_block() {
    let Some(_host) = Host::enter() else { return };
    let plugins = tempfile::tempdir().expect("a directory");
    let (dir, plugin) = (plugins.path().display(), plugins.path().join("noted"));
    let result = json!({"cniVersion": "1.0.0", "ips": [{"address": "10.1.0.7/16"}]});
    fs::write(&plugin, format!("#!/bin/sh\necho \"$CNI_ARGS\" >{dir}/args\necho '{result}'\n")).expect("the plugin is written");
    fs::set_permissions(&plugin, fs::Permissions::from_mode(0o755)).expect("the plugin is executable");
    let network = json!({"cniVersion": "1.0.0", "name": "lan", "type": "noted"});
    fs::write(plugins.path().join("lan.conf"), network.to_string()).expect("the network is written");
    let block = r#"mode = "cni/lan"
      port "http" {}
      cni {
        args = { IP = "10.1.0.7", PLACE = "${node.datacenter}", NOMAD_NAMESPACE = "other" }
      }"#;
    let node = Node::start_with(&format!("cni_path = \"{dir}\"\n cni_config_dir = \"{dir}\""), block);
    let alloc = node.0.allocations("web")[0]["ID"].as_str().expect("an id").to_owned();
    assert_eq!(
        fs::read_to_string(plugins.path().join("args")).expect("the plugin has run").trim(),
        format!(
            "IgnoreUnknown=true;IP=10.1.0.7;NOMAD_ALLOC_ID={alloc};NOMAD_GROUP_NAME=g;NOMAD_JOB_ID=web;NOMAD_NAMESPACE=default;\
             NOMAD_REGION=global;PLACE=dc1"
        )
    );
}
