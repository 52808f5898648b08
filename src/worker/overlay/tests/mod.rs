//! Real tunnels. `scripts/internal/test-cgroup-v2` also runs these tests on a kernel that has WireGuard.

mod machine;

use std::io::{Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::keys::public_key;
use crate::userspace::{PORT_VARIABLE, REPLACE_VARIABLE, TUNNEL};
use crate::{INTERFACE, Overlay};
use machine::{Machine, machines, transfer, wait, wait_for_peer};
use pannier_model::cluster_network::{Path, Peer, ProblemKind, Settings, Table, TunnelKind};
use pannier_model::security::Identity;
use pannier_rpc::relay::RelayHub;
use pannier_rpc::testing::TestAuthority;
use pannier_rpc::{Body, Caller, Channel, Handler, Listener, ListenerConfig};
use pannier_util::skipped::skipped;
use pannier_util::task::OwnedTask;

pannier_util::test_modes!(tunnel);

fn tunnel() -> Option<u8> {
    (std::env::args().nth(1)? == crate::userspace::TUNNEL_MODE).then(crate::userspace::tunnel_main)
}

fn new_table() -> Table {
    Table { settings: Some(Settings::default()), ..Table::default() }
}

/// Does what the servers do: puts the nodes' reports into the table, and sends it to them.
fn exchange(table: &mut Table, nodes: &[(&Machine, &Overlay)]) {
    for _ in 0..2 {
        for (machine, overlay) in nodes {
            let report = overlay.report().borrow().clone();
            let record = Peer { key: report.key, next_key: report.next_key, endpoints: report.endpoints, ..machine.record() };
            table.peers.insert(machine.node(), record);
        }
        for (machine, overlay) in nodes {
            machine.within(|| overlay.configure(table));
        }
    }
}

fn wait_for_direct_path(overlay: &Overlay) {
    wait_for_peer(overlay, |peer| matches!(peer.path, Path::Direct(_)) && peer.round_trip.is_some() && peer.last_handshake.is_some());
}

fn wait_for_problem(overlay: &Overlay, kind: ProblemKind, text: &str) {
    wait(text, || overlay.report().borrow().problems.iter().any(|problem| problem.kind == kind && problem.message.contains(text)));
}

#[test]
fn a_connection_outlasts_the_agent_the_process_and_the_keys() {
    let Some([one, two]) = machines() else { return };
    let (first, second, mut table) = (one.open(Box::new(Vec::new)), two.open(Box::new(Vec::new)), new_table());
    exchange(&mut table, &[(&one, &first)]);
    assert!(!one.ip("link").contains(INTERFACE), "a node without peers has no tunnel");

    let squatter = two.within(|| std::net::UdpSocket::bind("0.0.0.0:4649").unwrap());
    exchange(&mut table, &[(&one, &first), (&two, &second)]);
    wait("the port to be reported", || second.report().borrow().problems.iter().any(|problem| problem.kind == ProblemKind::Tunnel));
    drop(squatter);
    [&first, &second].into_iter().for_each(wait_for_direct_path);
    let has_module = std::path::Path::new("/sys/module/wireguard").exists();
    assert_eq!(first.status().tunnel, Some(if has_module { TunnelKind::Kernel } else { TunnelKind::UserSpace }));
    let connection = one.connect(&two);

    let spawned = two.spawned.lock().unwrap().clone();
    drop((first, second));
    transfer(&connection);
    let (first, second) = (one.open(Box::new(Vec::new)), two.open(Box::new(Vec::new)));
    let nodes = [(&one, &first), (&two, &second)];
    exchange(&mut table, &nodes);
    [&first, &second].into_iter().for_each(wait_for_direct_path);
    assert_eq!(*two.spawned.lock().unwrap(), spawned, "the process is adopted");

    let pid = *spawned.last().unwrap();
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    assert!(status.contains("CapEff:\t0000000000000000") && !status.contains("Uid:\t0"), "{status}");
    kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).unwrap();
    transfer(&connection);

    let before = table.peers.clone();
    table.settings = Some(Settings { key_generation: 1, ..Settings::default() });
    wait("new keys", || {
        exchange(&mut table, &nodes);
        table.peers.iter().all(|(node, peer)| peer.key != before[node].key && peer.next_key.is_none())
    });
    transfer(&connection);

    table.peers.remove(&two.node());
    exchange(&mut table, &nodes[..1]);
    wait("the interface to go", || !one.ip("link").contains(INTERFACE));
}

#[test]
fn the_process_of_another_program_is_replaced_without_losing_a_datagram() {
    let Some([one, two]) = machines() else { return };
    let other = two.directory.path().join("program");
    std::fs::copy(std::env::current_exe().unwrap(), &other).unwrap();
    let (first, second, mut table) = (one.open(Box::new(Vec::new)), two.open(Box::new(Vec::new)), new_table());
    exchange(&mut table, &[(&one, &first), (&two, &second)]);
    [&first, &second].into_iter().for_each(wait_for_direct_path);
    drop(second);
    let [here, there] = [&one, &two].map(|machine| machine.within(|| std::net::UdpSocket::bind((machine.address(), 0)).unwrap()));
    let before = two.spawned.lock().unwrap().len();
    std::thread::scope(|scope| {
        let upgrades = scope.spawn(|| {
            let (directory, variables) = (two.directory.path().join("tunnel"), [(PORT_VARIABLE, "4649"), (REPLACE_VARIABLE, "")]);
            two.within(|| TUNNEL.start(&other, &directory, |command| command.envs(variables)).unwrap());
            one.connect(&two);
            let second = two.open(Box::new(Vec::new));
            exchange(&mut table, &[(&one, &first), (&two, &second)]);
            wait_for_direct_path(&second);
        });
        while !upgrades.is_finished() {
            for (from, to) in [(&here, &there), (&there, &here)] {
                (0..20).for_each(|_| _ = from.send_to(b"x", to.local_addr().unwrap()).unwrap());
                to.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
                (0..20).for_each(|_| _ = to.recv(&mut [0]).expect("no datagram is lost"));
            }
        }
    });
    assert_eq!(two.spawned.lock().unwrap().len(), before + 1);
}

#[test]
fn a_path_that_drops_large_packets_gets_a_smaller_mtu() {
    let Some([one, two]) = machines() else { return };
    two.ip("link set eth0 mtu 1360");
    let (first, second) = (one.open(Box::new(Vec::new)), two.open(Box::new(Vec::new)));
    exchange(&mut new_table(), &[(&one, &first), (&two, &second)]);
    wait_for_problem(&first, ProblemKind::Mtu, "the path to machine-2 has an MTU of 1296 inside the tunnel, not 1420");
    wait_for_peer(&second, |peer| peer.mtu == 1296);
    assert!(one.ip("route").contains("mtu 1296"));
    transfer(&one.connect(&two));
}

struct Server(Arc<RelayHub>);

impl Handler for Server {
    fn handle(self: Arc<Self>, caller: Caller, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        std::future::ready(Arc::clone(&self.0).serve(caller, request, Box::new(|| true))).boxed()
    }
}

#[test]
fn the_relay_works_while_any_server_does() {
    let Some([one, two]) = machines() else { return };
    let authority = TestAuthority::new();
    let serve = |port: u16| {
        let tls = authority.member(Identity::server(port.into()));
        one.within(|| {
            let socket = one.runtime.block_on(tokio::net::TcpListener::bind(("192.0.2.1", port))).unwrap();
            OwnedTask::spawn(Listener::new(socket, tls, ListenerConfig::default()).serve(Arc::new(Server(Arc::default()))))
        })
    };
    let open = |machine: &Machine| {
        let tls = authority.member(Identity::client(machine.node()));
        machine.open(Box::new(move || Vec::from([1, 2].map(|port| Channel::new(format!("192.0.2.1:{port}"), tls.clone(), None)))))
    };
    let (first_server, first, second, mut table) = (serve(1), open(&one), open(&two), new_table());
    for (machine, overlay) in [(&one, &first), (&two, &second)] {
        let unused = Some([192, 0, 2, 9].into());
        table.peers.insert(machine.node(), Peer { key: overlay.report().borrow().key, public_address: unused, ..machine.record() });
    }
    one.within(|| first.configure(&table));
    two.within(|| second.configure(&table));
    wait_for_peer(&second, |peer| peer.path == Path::Relay);
    let connection = one.connect(&two);
    transfer(&connection);
    let _second_server = serve(2);
    drop(first_server);
    transfer(&connection);
    wait_for_problem(&first, ProblemKind::Path, "no peer answers on UDP port 4649");
}

#[test]
fn wireguard_go_is_a_peer_over_ipv6() {
    if Command::new("wireguard-go").arg("--version").output().is_err() || !std::path::Path::new("/proc/net/if_inet6").exists() {
        return skipped("the test with another WireGuard needs wireguard-go and IPv6");
    }
    let Some([one, two]) = machines() else { return };
    for machine in [&one, &two] {
        machine.ip(&format!("address add 2001:db8::{}/64 dev eth0 nodad", machine.number));
    }
    let name = format!("pnwg{}", std::process::id());
    let mut foreign =
        two.within(|| Command::new("wireguard-go").args(["-f", &name]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let socket = format!("/var/run/wireguard/{name}.sock");
    wait("wireguard-go", || UnixStream::connect(&socket).is_ok());

    // It does not know where the other side is.
    let overlay = one.open(Box::new(Vec::new));
    let (private, public) = (hex::encode([8; 32]), hex::encode(overlay.report().borrow().key.unwrap().0));
    let (mut control, mut reply) = (UnixStream::connect(&socket).unwrap(), String::new());
    write!(control, "set=1\nprivate_key={private}\nlisten_port=51820\npublic_key={public}\nallowed_ip=10.72.1.0/24\n\n").unwrap();
    control.shutdown(Shutdown::Write).unwrap();
    control.read_to_string(&mut reply).unwrap();
    assert_eq!(reply.trim(), "errno=0");
    two.ip(&format!("address add 10.72.2.1/13 dev {name}"));
    two.ip(&format!("link set {name} up"));

    let (endpoint, mut table) = ("[2001:db8::2]:51820".parse().unwrap(), new_table());
    table.peers.insert(two.node(), Peer { key: Some(public_key([8; 32])), endpoints: vec![endpoint], ..two.record() });
    exchange(&mut table, &[(&one, &overlay)]);
    wait_for_peer(&overlay, |peer| peer.path == Path::Direct(endpoint) && peer.round_trip.is_some());
    transfer(&one.connect(&two));
    // It ends with its interface, and removes its socket.
    two.ip(&format!("link delete {name}"));
    foreign.wait().unwrap();
}
