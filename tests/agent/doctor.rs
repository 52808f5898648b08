//! Tests `pannier doctor` on this machine.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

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
