//! Checks that the faults of the lab are real, and that a volume keeps the acknowledged writes through them.

use std::fs;
use std::io::{ErrorKind, Read as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use pannier_kit::client::Client;
use pannier_kit::cluster::{Cluster, can_filter};
use pannier_kit::containers::can_run;
use pannier_kit::http::Endpoint;
use pannier_kit::lab::Lab;
use pannier_kit::ledger::STORE;
use pannier_kit::machine::Machine;
use pannier_kit::{comes_true, is_alive};

fn boot_id(machine: &Machine) -> String {
    machine.shell("cat /proc/sys/kernel/random/boot_id")
}

fn read(machine: &Machine, file: &str) -> String {
    fs::read_to_string(machine.dir().join(file)).unwrap_or_default()
}

/// Whether a datagram arrives. No reply is needed.
fn reaches(from: &Machine, to: &Machine) -> bool {
    let [sender, receiver] = [from, to].map(|machine| machine.inside(|| UdpSocket::bind((&*machine.ip, 0))).expect("a socket"));
    receiver.set_read_timeout(Some(Duration::from_secs(2))).expect("a timeout");
    sender.send_to(b"?", receiver.local_addr().expect("an address")).is_ok() && receiver.recv(&mut [0]).is_ok()
}

#[test]
fn a_power_cut_leaves_only_synced_data_and_closes_no_connection() {
    let Some(lab) = Lab::new("power") else { return };
    let [mut one, mut two] = ["one", "two"].map(|name| lab.add(name));
    [&mut one, &mut two].into_iter().for_each(|machine| machine.start_service("sleep", |command| _ = command.arg("1000")));
    let (pids, boot_ids) = ([&one, &two].map(|machine| machine.service_pid().unwrap()), [&one, &two].map(boot_id));
    let listener = one.inside(|| TcpListener::bind("0.0.0.0:80")).unwrap();
    let mut connection = two.inside(|| TcpStream::connect((&*one.ip, 80))).unwrap();
    let accepted = listener.accept().unwrap();
    one.shell("cd $TMPDIR; echo synced >log; sync log .; echo unsynced >>log; touch /run/file; ip link add extra type bridge");

    one.cut_power();
    drop(accepted);
    one.power_on();
    assert_eq!(read(&one, "log"), "synced\n");
    assert_eq!(pids.map(is_alive), [false, true]);
    assert!(!boot_ids.contains(&boot_id(&one)) && boot_id(&two) == boot_ids[1]);
    assert_eq!(one.shell("test ! -e /run/file; uname -n; ip link show type bridge"), "one\n");
    assert!(comes_true(|| reaches(&one, &two)));
    connection.set_nonblocking(true).unwrap();
    assert_eq!(connection.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn a_shutdown_stops_the_service_first_and_keeps_all_data() {
    let Some(lab) = Lab::new("shutdown") else { return };
    let mut machine = lab.add("one");
    let script = |last: &str| format!("cd $TMPDIR; trap \"{last} >>log; exit\" TERM; echo started >>log; sleep 1000 & wait");
    machine.start_service("sh", |command| _ = command.args(["-c", &script("systemctl is-system-running")]));
    machine.shell(&format!("sh -c '{}' >/dev/null 2>&1 &", script("echo other")));
    assert!(comes_true(|| read(&machine, "log").lines().count() == 2));

    machine.shut_down();
    machine.power_on();
    machine.cut_power();
    assert_eq!(read(&machine, "log"), "started\nstarted\nstopping\nother\n");
}

#[test]
fn a_single_link_stays_broken_after_a_reboot_with_another_address() {
    let Some(mut cluster) = Cluster::new("links", &["a", "b", "c"]).filter(|_| can_filter()) else { return };
    let link = |cluster: &Cluster, from, to| reaches(cluster.agent(from), cluster.agent(to));
    cluster.block("a", "b");
    for (name, address) in [("a", "10.77.0.50"), ("b", "10.77.0.51")] {
        cluster.cut_power(name);
        cluster.readdress(name, address);
        cluster.machine(name).power_on();
        cluster.wait("the other links", |cluster| link(cluster, "b", "a") && link(cluster, "a", "c") && link(cluster, "c", "b"));
        assert!(!link(&cluster, "a", "b"));
    }
    cluster.unblock();
    cluster.wait("the link", |cluster| link(cluster, "a", "b"));
}

#[test]
fn a_volume_keeps_acknowledged_writes_through_a_power_cut_and_a_reboot() {
    let Some(mut cluster) = Cluster::new("writes", &["s1", "c1"]).filter(|_| can_run(&["busybox"])) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let file = cluster.agent("s1").dir().join("store.nomad.hcl");
    fs::write(&file, STORE).unwrap();
    cluster.cli("s1", &["job", "run", "-detach", file.to_str().unwrap()]);
    let store = Endpoint::new(&format!("{}:8080", cluster.agent("c1").ip), Duration::from_secs(5));
    let network = cluster.agent("s1").network();
    let add = move |value: &str| network.run(|| store.request("GET", &format!("/cgi-bin/add?{value}"), ""));
    let client = Client::start("row", add.clone());
    client.wait_acknowledged(10);

    let failed = client.record().failed.len();
    cluster.cut_power("c1");
    cluster.wait("a failed request", |_| client.record().failed.len() > failed);
    cluster.start("c1");
    client.wait_acknowledged(10);
    cluster.reboot("c1");
    client.wait_acknowledged(10);

    let record = client.stop();
    assert_eq!(record.lost(&add("last").text), [""; 0]);
    assert!(record.lost("").len() >= 30);
}
