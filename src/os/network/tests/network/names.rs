//! The address of a name leads to each later instance, for a caller that has resolved it once.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};

use pannier_kit::namespace::Namespace;
use pannier_kit::wait::TIMEOUT;
use pannier_network::{Member, Readiness, Segment, Separation, Subnet};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use crate::machine::{Machine, ask, ask_by, connect, is_alive, namespace_of, on_machine, serve, udp_client};

/// Each instance listens at this port, and at one of its own.
const COMMON_PORT: u16 = 80;

fn member(job: &str, groups: &[&str], group: &str, segment: Option<&Segment>) -> Member {
    let mut segments = BTreeMap::new();
    if let Some(segment) = segment {
        segments.extend(groups.iter().map(|group| ((*group).to_owned(), vec![segment.clone()])));
    }
    Member {
        job: job.to_owned(),
        version: 1,
        aliases: groups.iter().map(|group| ((*group).to_owned(), vec![(*group).to_owned()])).collect(),
        group: group.to_owned(),
        index: 0,
        separation: Separation { segments, ..Separation::default() },
        free_groups: Default::default(),
        is_replacement: false,
    }
}

fn plain_segment() -> Segment {
    Segment { name: "default/shop".to_owned(), is_like_docker: true, ..Segment::default() }
}

async fn start(machine: &Machine, name: &str, member: &Member, own_port: u16) -> Namespace {
    machine.manager.join(name, member).await.unwrap();
    let namespace = namespace_of(&machine.create(name, &[]).await);
    serve(&namespace, COMMON_PORT);
    serve(&namespace, own_port);
    machine.manager.set_readiness(name.to_owned(), Readiness::Ready).await.unwrap();
    namespace
}

/// The addresses that the name server gives to the network `asker`.
fn resolve(machine: &Machine, asker: &str, name: &str) -> Vec<IpAddr> {
    let text = std::fs::read_to_string(machine.config.state_dir.join("aliases").join(asker)).unwrap();
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.filter(|(_, named)| *named == name).map(|(address, _)| address.parse().unwrap()).collect()
}

async fn assert_leads_to(caller: &Namespace, addresses: &[IpAddr], port: u16) {
    for address in addresses {
        let to = SocketAddr::new(*address, port);
        let connected = connect(caller, to).await.map(drop);
        assert!(connected.is_ok(), "{to}: {connected:?}");
    }
}

/// Releases three versions, each of which starts beside the one before.
async fn assert_releases_keep_the_address(mut machine: Machine, segment: Option<Segment>) {
    let groups = ["front", "web"];
    let web = |version| Member { version, ..member("shop", &groups, "web", segment.as_ref()) };
    let front = start(&machine, "front", &member("shop", &groups, "front", segment.as_ref()), 1000).await;
    start(&machine, "web1", &web(1), 1001).await;
    let addresses = resolve(&machine, "front", "web");
    let common = SocketAddr::new(addresses[0], COMMON_PORT);
    let datagrams = udp_client(&front, common).await.unwrap();
    for version in 2..=4 {
        let former = format!("web{}", version - 1);
        let own_port = 1000 + version;
        let (mut open, _) = connect(&front, common).await.unwrap();
        ask_by(&datagrams).await.unwrap();

        let instance = start(&machine, &format!("web{version}"), &web(version.into()), own_port).await;
        assert_eq!(resolve(&machine, "front", "web"), addresses);
        assert_leads_to(&front, &addresses, own_port - 1).await;

        machine.manager.set_readiness(former.clone(), Readiness::Draining).await.unwrap();
        assert_leads_to(&front, &addresses, own_port).await;
        assert!(is_alive(&mut open).await, "the former instance finishes its requests");

        machine.manager.remove(&former).await.unwrap();
        assert_eq!(resolve(&machine, "front", "web"), addresses);
        assert_leads_to(&front, &addresses, own_port).await;
        ask_by(&datagrams).await.unwrap();
        let to_front = SocketAddr::new(resolve(&machine, "front", "front")[0], COMMON_PORT);
        assert_eq!(ask(&instance, &to_front.to_string()).await.unwrap(), addresses[0].to_string(), "the source is the name's address");

        let own = resolve(&machine, &format!("web{version}"), "web");
        instance.run(|| std::net::TcpListener::bind((own[0], 0))).expect("a server can bind to its own name");
        machine.restart_agent();
        machine.create("front", &[]).await;
    }
}

#[test]
fn a_name_keeps_its_address_in_a_job_without_named_networks() {
    on_machine(|machine| assert_releases_keep_the_address(machine, None));
}

#[test]
fn a_name_keeps_its_address_in_an_internal_network() {
    on_machine(|machine| assert_releases_keep_the_address(machine, Some(Segment { is_internal: true, ..plain_segment() })));
}

#[test]
fn a_name_keeps_its_addresses_in_subnets() {
    let network = "10.5.0.0/24".parse().unwrap();
    let subnet = Subnet { network, gateway: "10.5.0.1".parse().unwrap(), range: network };
    let segment = Segment { subnet: Some(subnet), subnet_v6: Some("fd00:5::/64".parse().unwrap()), ..plain_segment() };
    on_machine(|machine| assert_releases_keep_the_address(machine, Some(segment)));
}

#[test]
fn the_address_of_a_removed_replica_leads_to_another_one() {
    on_machine(|machine| async move {
        let groups = ["front", "web"];
        let replica = |index| Member { index, ..member("shop", &groups, "web", Some(&plain_segment())) };
        let front = start(&machine, "front", &member("shop", &groups, "front", Some(&plain_segment())), 1000).await;
        start(&machine, "first", &replica(0), 1001).await;
        start(&machine, "second", &replica(1), 1002).await;
        let addresses = resolve(&machine, "front", "web");
        assert_eq!(addresses.len(), 2);
        machine.manager.remove("second").await.unwrap();
        assert_leads_to(&front, &addresses, 1001).await;
    });
}

#[test]
fn the_proxy_of_another_project_reaches_a_project_that_had_no_instance() {
    on_machine(|machine| async move {
        let segment = plain_segment();
        let web = member("shop", &["web"], "web", Some(&segment));
        let proxy = start(&machine, "proxy", &member("edge", &["proxy"], "proxy", Some(&segment)), 1000).await;
        start(&machine, "old", &web, 1001).await;
        let addresses = resolve(&machine, "proxy", "web");
        machine.manager.remove("old").await.unwrap();
        assert!(resolve(&machine, "proxy", "web").is_empty());
        start(&machine, "new", &web, 1002).await;
        assert_eq!(resolve(&machine, "proxy", "web"), addresses);
        assert_leads_to(&proxy, &addresses, 1002).await;
    });
}

#[test]
fn a_connection_waits_for_the_successor_of_the_last_instance() {
    on_machine(|machine| async move {
        let groups = ["front", "web"];
        let web = member("shop", &groups, "web", Some(&plain_segment()));
        let front = start(&machine, "front", &member("shop", &groups, "front", Some(&plain_segment())), 1000).await;
        start(&machine, "old", &web, 1001).await;
        let address = resolve(&machine, "front", "web")[0];
        let error = async |port| connect(&front, SocketAddr::new(address, port)).await.unwrap_err().kind();
        assert_eq!(error(1002).await, ErrorKind::ConnectionRefused, "a first start holds nothing");

        machine.manager.set_readiness("old".to_owned(), Readiness::Draining).await.unwrap();
        let socket = front.run(TcpSocket::new_v4).unwrap();
        let waiting = socket.connect(SocketAddr::new(address, 1002));
        let replacement = async {
            assert_eq!(error(1001).await, ErrorKind::TimedOut, "an instance that stops gets no new connection");
            machine.manager.remove("old").await.unwrap();
            machine.manager.join("new", &web).await.unwrap();
            let new = namespace_of(&machine.create("new", &[]).await);
            machine.manager.set_readiness("new".to_owned(), Readiness::Ready).await.unwrap();
            assert_eq!(error(1002).await, ErrorKind::TimedOut, "an instance that does not listen yet refuses nothing");
            serve(&new, 1002);
        };
        let (connected, ()) = tokio::join!(timeout(TIMEOUT, waiting), replacement);
        connected.unwrap().unwrap();
    });
}

#[test]
fn the_address_of_a_restarting_replica_leads_to_another_one() {
    on_machine(|machine| async move {
        let groups = ["front", "web"];
        let replica = |index| Member { index, ..member("shop", &groups, "web", Some(&plain_segment())) };
        let front = start(&machine, "front", &member("shop", &groups, "front", Some(&plain_segment())), 1000).await;
        let first = start(&machine, "first", &replica(0), 1001).await;
        start(&machine, "second", &replica(1), 1002).await;
        let addresses = resolve(&machine, "front", "web");
        let of_second = &addresses[1..];
        let set = async |readiness| machine.manager.set_readiness("second".to_owned(), readiness).await.unwrap();

        set(Readiness::Open).await;
        assert_leads_to(&front, of_second, 1002).await;
        for readiness in [Readiness::Draining, Readiness::Closed, Readiness::Open] {
            set(readiness).await;
            assert_leads_to(&front, &addresses, 1001).await;
            assert_leads_to(&first, of_second, 1002).await;
        }
        set(Readiness::Ready).await;
        assert_leads_to(&front, of_second, 1002).await;
    });
}

#[test]
fn a_connection_waits_for_a_successor_without_a_check_to_listen() {
    on_machine(|machine| async move {
        let groups = ["front", "web"];
        let web = member("shop", &groups, "web", Some(&plain_segment()));
        let front = start(&machine, "front", &member("shop", &groups, "front", Some(&plain_segment())), 1000).await;
        start(&machine, "old", &web, 1001).await;
        let address = resolve(&machine, "front", "web")[0];
        start(&machine, "new", &Member { version: 2, ..web }, 1002).await;
        machine.manager.set_readiness("old".to_owned(), Readiness::Draining).await.unwrap();
        assert_eq!(connect(&front, SocketAddr::new(address, 1001)).await.unwrap_err().kind(), ErrorKind::TimedOut);
    });
}
