//! Tests `pannier doctor` on this machine.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use pannier_kit::firewalls::{Firewall, Iptables};
use pannier_kit::hosts::{HOST, Host};
use pannier_kit::program;
use serde_json::Value;

#[test]
fn the_kernel_and_a_server_are_checked_before_the_installation() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = server.local_addr().expect("an address").to_string();
    let output = Command::new(program()).args(["doctor", "-json", "-join", &address]).output().expect("the CLI runs");
    let findings: Vec<Value> = serde_json::from_slice(&output.stdout).expect("JSON");
    let finding = |subject: &str| findings.iter().find(|finding| finding["Subject"] == subject).expect("the subject is checked");

    assert_eq!(finding("kernel")["Verdict"], "fine", "the other tests run tasks here");
    assert_eq!(finding("git")["Verdict"], "fine", "the tests of sources need it");
    assert_eq!(finding("server")["Text"], format!("{address} can be reached"));
    assert_eq!(finding("namespaces")["Verdict"], finding("driver exec")["Verdict"]);
    assert_eq!(finding("bridge networks")["Verdict"] == "fine", pannier_kit::namespace::Namespace::create().is_some());
}

#[test]
fn no_cgroup_stays_behind() {
    let mut doctor = Command::new(program()).arg("doctor").stdout(Stdio::null()).spawn().expect("the CLI runs");
    let name = format!("pannier-doctor-{}", doctor.id());
    doctor.wait().expect("the CLI ends");

    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path()).chain([root.to_owned()]);
    let left: Vec<PathBuf> = hierarchies.map(|hierarchy| hierarchy.join(&name)).filter(|group| group.exists()).collect();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn a_port_that_a_firewall_closes_is_not_fine_until_it_is_opened() {
    let finding = |subject: &str| {
        let output = Command::new(program()).args(["doctor", "-json"]).output().expect("the CLI runs");
        let findings: Vec<Value> = serde_json::from_slice(&output.stdout).expect("JSON");
        findings.into_iter().find(|finding| finding["Subject"] == subject).expect("the subject is checked")
    };
    let by_nft = "nft insert rule inet filter input tcp dport 4647 accept";
    for (firewall, advice, effect) in [
        (Firewall::Ufw(Iptables::Nft), "ufw allow 4647/tcp", "iptables-nft -A ufw-user-input -p tcp --dport 4647 -j ACCEPT"),
        (Firewall::Ufw(Iptables::Legacy), "ufw allow 4647/tcp", "iptables-legacy -A ufw-user-input -p tcp -s 198.51.100.0/24 -j ACCEPT"),
        (
            Firewall::Firewalld { forward: true },
            "--add-port=4647/tcp",
            "nft insert rule inet firewalld filter_IN_public tcp dport 4640-4650 accept",
        ),
        (Firewall::Nftables, by_nft, by_nft),
    ] {
        let on_new_host = || {
            let Some(host) = Host::enter() else { return };
            host.load(firewall);
            let closed = finding("port 4647");
            assert!(closed["Verdict"] == "limited" && closed["Text"].to_string().contains(advice), "{firewall:?}: {closed}");

            host.operate(effect);
            let verdicts = ["port 4647", "UDP port 4647", "UDP port 4649"].map(|subject| finding(subject)["Verdict"].clone());
            assert_eq!(verdicts, ["fine", "limited", "limited"], "{firewall:?}");
            let listener = TcpListener::bind((HOST, 4647)).unwrap();
            host.neighbour.run(|| TcpStream::connect_timeout(&listener.local_addr()?, Duration::from_secs(10))).unwrap();
        };
        std::thread::scope(|scope| drop(scope.spawn(on_new_host)));
    }
}
