//! Tests who reaches the ports of a Compose project.

use std::fs;

use pannier_kit::TestAgent;
use pannier_kit::containers::write_image;
use pannier_kit::hosts::{HOST, HOST_V6, Host};
use pannier_kit::namespace::Namespace;
use serde_json::json;

const FILE: &str = r#"
name: shop
services:
  open:
    image: web:1
    stop_signal: SIGKILL
    ports: ["8080:81", "0.0.0.0:8081:81"]
  routed:
    image: web:1
    stop_signal: SIGKILL
    x-pannier: {hosts: [shop.internal]}
"#;

#[test]
fn only_published_ports_answer_other_machines() {
    let Some(host) = Host::enter() else { return };
    // Without the subnet, ports are closed to IPv6 visitors from outside.
    let client = "client {\n enabled = true\n bridge_network_subnet_ipv6 = \"fd00:7061::/64\"\n}\n";
    let agent = TestAgent::start_persistent(&format!("server {{\n enabled = true\n}}\n{client}"));
    let directory = tempfile::tempdir().expect("a directory");
    let image = directory.path().join("image.tar");
    let command = ["sh", "-c", "echo page > /tmp/index.html; exec httpd -f -p 81 -h /tmp"];
    write_image(&image, "web:1", &json!({"Cmd": command, "ExposedPorts": {"81/tcp": {}, "53/udp": {}}}));
    agent.cli_ok(&["image", "import", image.to_str().expect("UTF-8")]);
    fs::write(directory.path().join("compose.yaml"), FILE).expect("the file is written");
    agent.cli_ok(&["compose", "--project-directory", directory.path().to_str().expect("UTF-8"), "up", "-d"]);

    for address in [format!("{HOST}:8080"), format!("[{HOST_V6}]:8080"), format!("{HOST}:8081")] {
        agent.wait(&address, || host.neighbour.fetch(&address).is_some());
    }
    assert_eq!(host.neighbour.fetch(&format!("[{HOST_V6}]:8081")), None);

    let routed_port = || agent.get("/v1/service/shop-routed")[0]["Port"].as_u64();
    agent.wait("the service", || routed_port().is_some());
    let routed = format!("{HOST}:{}", routed_port().expect("a port"));
    agent.wait("the port that the image exposes", || Namespace::current().fetch(&routed).is_some());
    assert_eq!(host.neighbour.fetch(&routed), None);
    agent.cli_ok(&["compose", "-p", "shop", "down"]);
}
