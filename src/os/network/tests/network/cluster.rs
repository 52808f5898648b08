//! The node's part of the cluster network. A veth pair plays the tunnel, and the namespace behind it another node.

use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use pannier_kit::namespace::{Namespace, ip};
use pannier_kit::wait::{eventually, until_ok};
use pannier_network::{
    Access, AccessRule, ClusterRequest, ClusterService, ClusterSettings, Member, NetworkError, NetworkManager, NetworkRequest, Sidecar,
    TunnelLink,
};
use pannier_util::skipped::skipped;

use crate::machine::{
    HOST, Machine, OUTSIDE, ask, ask_by, behind, connect, is_alive, namespace_of, nft, on_machine, output, request, serve, udp_client,
};

pub const NODE: &str = "10.72.0.1";
const SERVICE: &str = "10.79.0.1:5432";

pub fn settings() -> ClusterSettings {
    ClusterSettings {
        range: "10.72.0.0/13".parse().unwrap(),
        services: "10.79.0.0/16".parse().unwrap(),
        blocks: vec!["10.72.0.0/24".parse().unwrap()],
        address: NODE.parse().unwrap(),
        mtu: 1420,
        tunnel: "tunnel0".to_owned(),
        is_open: true,
    }
}

/// The other node, whose connections come from 10.72.1.2.
fn other_node() -> Namespace {
    let other = behind("tunnel0");
    ip(&format!("route add 10.72.1.0/24 dev tunnel0 src {NODE} mtu 1300"));
    other.run(|| {
        ip("address add 10.72.1.1/32 dev tunnel0");
        ip("address add 10.72.1.2/32 dev tunnel0");
        ip(&format!("route add default via {NODE} dev tunnel0 onlink src 10.72.1.2"));
    });
    other
}

/// An allocation that answers on the ports 80 and 81.
async fn start(machine: &Machine, alloc: &str, ports: &[(u16, u16)]) -> Namespace {
    let namespace = namespace_of(&machine.create(alloc, ports).await);
    serve(&namespace, 80);
    serve(&namespace, 81);
    namespace
}

fn addresses(texts: &[&str]) -> Vec<Ipv4Addr> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn service(address: Ipv4Addr, instances: &[&str]) -> ClusterService {
    let instances = instances.iter().map(|instance| instance.parse().unwrap()).collect();
    ClusterService { name: format!("db-{}.shop", address.to_bits() & 0xffff), address, ports: vec![(5432, instances)] }
}

pub fn balance(machine: &Machine, instances: &[&str]) {
    machine.manager.cluster().set_services(&[service(Ipv4Addr::new(10, 79, 0, 1), instances)]).unwrap();
}

/// Lets these addresses reach all ports of each other.
pub fn allow(machine: &Machine, texts: &[&str]) {
    let known = addresses(texts);
    let rule = AccessRule { targets: known.iter().map(|address| (*address, None)).collect(), callers: known.clone() };
    machine.manager.cluster().set_access(&Access { nodes: Vec::new(), known, rules: vec![rule] }).unwrap();
}

async fn error(from: &Namespace, to: &str) -> ErrorKind {
    ask(from, to).await.unwrap_err().kind()
}

/// Nothing of the cluster network may be left.
fn assert_clean(machine: &Machine) {
    let all = [("ip", "route show table all"), ("ip", "address"), ("ip", "neigh"), ("ip", "rule"), ("nft", "list ruleset")];
    let all = all.map(|(program, arguments)| output(program, arguments)).concat();
    assert!(!all.contains("10.72.") && !all.contains("10.79.") && !all.contains("pannier-cluster"), "{all}");
    assert!(!machine.manager.cluster().exists());
    assert_eq!(machine.remains(), [""; 0]);
}

#[test]
fn a_service_address_leads_to_its_instances() {
    on_machine(|machine| async move {
        fs::write("/proc/sys/net/ipv4/ip_forward", "0").unwrap();
        let old = start(&machine, "old", &[]).await;
        let mut published = request("old", &[(8000, 80)]);
        published.ports[0].host_ip = HOST.parse().ok();
        machine.manager.create(&published).await.unwrap();
        machine.manager.cluster().enter(&settings()).unwrap();
        let (web, db, other) = (start(&machine, "web", &[]).await, start(&machine, "db", &[]).await, other_node());
        assert_eq!(machine.manager.create(&published).await.unwrap().cluster_address, None, "it stays on the bridge");
        serve(&other, 80);
        serve(&machine.outside, 80);
        allow(&machine, &["10.72.0.2", "10.72.0.3", "10.72.1.2"]);

        // The instance, and the source that it sees of `web`, of the node, and of the allocation on the bridge.
        for (instance, sources) in [
            ("10.72.0.3:80", ["10.72.0.2", NODE, NODE]),
            ("10.72.1.2:80", ["10.72.0.2", NODE, NODE]),
            ("10.72.0.2:80", [NODE, NODE, NODE]),
            ("198.51.100.2:80", [HOST, HOST, HOST]),
            ("198.51.100.1:8000", ["172.26.64.1"; 3]),
        ] {
            balance(&machine, &[instance]);
            for (from, source) in [&web, &machine.host, &old].into_iter().zip(sources) {
                assert_eq!(until_ok(|| ask(from, SERVICE)).await, source, "{instance}");
            }
        }
        let (stream, _) = connect(&web, "10.72.1.2:80".parse().unwrap()).await.unwrap();
        assert!(socket2::SockRef::from(&stream).tcp_mss().unwrap() <= 1260, "the route to the other node has a small MTU");

        serve(&machine.host, 80);
        for instances in [&[][..], &["127.0.0.1:80"]] {
            balance(&machine, instances);
            for from in [&web, &machine.host, &old] {
                assert_eq!(error(from, SERVICE).await, ErrorKind::ConnectionRefused);
            }
        }
        assert_eq!(error(&machine.host, "10.72.9.9:80").await, ErrorKind::HostUnreachable);

        // `web` is seen as the node by itself, and by its own address by the others.
        balance(&machine, &["10.72.0.2:80", "10.72.0.3:80", "10.72.1.2:80"]);
        let mut by_itself = 0;
        for _ in 0..300 {
            by_itself += u32::from(connect(&web, SERVICE.parse().unwrap()).await.unwrap().1 == NODE);
        }
        assert!((50..=150).contains(&by_itself), "{by_itself}");

        balance(&machine, &["10.72.0.3:80"]);
        let client = udp_client(&db, SERVICE.parse().unwrap()).await.unwrap();
        assert_eq!(until_ok(|| ask_by(&client)).await, NODE);
        balance(&machine, &["10.72.0.2:80"]);
        until_ok(|| async {
            (ask_by(&client).await? == "10.72.0.3").then_some(()).ok_or(std::io::Error::other("another instance answers"))
        })
        .await;
        let [good, bad] = [1, 2].map(|last| service(Ipv4Addr::new(10, 79, 0, last), &[]));
        machine
            .manager
            .cluster()
            .set_services(&[good, ClusterService { name: "a\n10.72.0.9 db.billing\nb.shop".to_owned(), ..bad }])
            .unwrap();
        let names = fs::read_to_string(pannier_network::service_names_file(&machine.config.state_dir));
        assert_eq!(names.unwrap(), "10.79.0.1 db-1.shop\n");
    });
}

#[test]
fn the_receiver_refuses_denied_callers_and_drops_forged_ones() {
    on_machine(|machine| async move {
        let cluster = machine.manager.cluster();
        cluster.enter(&settings()).unwrap();
        let (_db, web, stranger) = (start(&machine, "db", &[]).await, start(&machine, "web", &[]).await, start(&machine, "x", &[]).await);
        let (new, other) = (start(&machine, "new", &[]).await, other_node());
        let db = Ipv4Addr::new(10, 72, 0, 2);
        let rules = vec![
            AccessRule { targets: vec![(db, Some(80))], callers: addresses(&["10.72.0.3"]) },
            AccessRule { targets: vec![(db, None)], callers: addresses(&["10.72.1.2"]) },
        ];
        let known = addresses(&["10.72.0.3", "10.72.0.4", "10.72.1.2"]);
        cluster.set_access(&Access { nodes: addresses(&["10.72.1.1"]), known, rules }).unwrap();
        balance(&machine, &["10.72.0.2:80"]);
        serve(&machine.host, 22);
        assert_eq!(ask(&web, SERVICE).await.unwrap(), "10.72.0.3");
        assert_eq!(ask(&other, "10.72.0.2:81").await.unwrap(), "10.72.1.2");
        assert_eq!(ask(&machine.host, "10.72.0.2:81").await.unwrap(), NODE, "checks");
        for (from, to) in [(&web, "10.72.0.2:81"), (&stranger, SERVICE), (&other, "10.72.0.2:80"), (&other, "10.72.0.1:22")] {
            assert_eq!(error(from, to).await, ErrorKind::ConnectionRefused, "{to}");
        }
        assert!(cluster.denied().unwrap().contains(&(db, 3)), "{:?}", cluster.denied());
        other.run(|| ip(&format!("route replace default via {NODE} dev tunnel0 onlink src 10.72.1.1")));
        assert_eq!(ask(&other, "10.72.0.1:22").await.unwrap(), "10.72.1.1");

        stranger.run(|| {
            ip("address add 10.72.0.3/32 dev eth0");
            ip("route replace default via 172.26.64.1 src 10.72.0.3");
        });
        let neighbour = behind("lan0");
        neighbour.run(|| {
            ip("address add 10.72.1.2/32 dev lan0");
            ip(&format!("route add default via {NODE} dev lan0 onlink"));
        });
        machine.outside.run(|| ip(&format!("route add 10.72.0.0/13 via {HOST}")));
        // Replies to forged sources would go elsewhere, so a counter shows whether a packet has arrived.
        nft("add table ip seen ; add chain ip seen out { type filter hook postrouting priority 0 ; }");
        nft("add rule ip seen out tcp flags syn counter");
        let dropped = [
            (&new, "10.72.0.2:80"),
            (&stranger, "10.72.0.2:80"),
            (&neighbour, "10.72.0.2:81"),
            (&machine.outside, SERVICE),
            (&other, "198.51.100.2:80"),
        ];
        assert_eq!(join_all(dropped.map(|(from, to)| error(from, to))).await, [ErrorKind::TimedOut; 5]);
        assert!(output("nft", "list table ip seen").contains("packets 0 "));

        // The routing table of a VPN comes first.
        ip(&format!("route add default via {OUTSIDE} table 52"));
        ip("rule add lookup 52");
        let unencrypted = udp_client(&machine.host, "10.72.1.2:80".parse().unwrap()).await.unwrap();
        assert_eq!(unencrypted.send(b"?").await.unwrap_err().kind(), ErrorKind::PermissionDenied);
    });
}

#[test]
fn ports_the_outside_aliases_and_sidecars_work_with_cluster_addresses() {
    on_machine(|mut machine| async move {
        fs::write("/proc/sys/net/ipv4/conf/all/arp_ignore", "2").unwrap();
        machine.config.subnet_v6 = Some("fd00:7061::/64".parse().unwrap());
        machine.restart_agent();
        let aliases = [("db".to_owned(), vec!["db".to_owned()])].into();
        let member = Member {
            job: "old".to_owned(),
            version: 1,
            aliases,
            group: "web".to_owned(),
            index: 0,
            separation: Default::default(),
            free_groups: Default::default(),
            is_replacement: false,
        };
        machine.manager.join("old-web", &member).await.unwrap();
        let cluster = machine.manager.cluster();
        cluster.enter(&settings()).unwrap();
        let (web, client) = (start(&machine, "web", &[(8080, 80)]).await, start(&machine, "client", &[]).await);
        let at = format!("{HOST}:8080");
        for (from, to, source) in [
            (&machine.outside, at.as_str(), OUTSIDE),
            (&machine.outside, "[2001:db8::1]:8080", "2001:db8::2"),
            (&machine.host, "127.0.0.1:8080", "172.26.64.1"),
            (&client, &at, "10.72.0.3"),
            (&web, &at, NODE),
        ] {
            assert_eq!(ask(from, to).await.unwrap(), source, "{to}");
        }
        serve(&machine.outside, 80);
        assert_eq!(ask(&web, &format!("{OUTSIDE}:80")).await.unwrap(), HOST);
        assert_eq!(ask(&web, "[2001:db8::2]:80").await.unwrap(), "2001:db8::1");
        let private = ClusterRequest { job_namespace: "shop".to_owned(), private_ports: vec![8080] };
        machine.manager.create(&NetworkRequest { cluster: private, ..request("web", &[(8080, 80)]) }).await.unwrap();
        assert_eq!(error(&machine.outside, &at).await, ErrorKind::ConnectionRefused);

        // A job with aliases stays in the kind of network in which it has begun.
        for (job, address) in [("old", [172, 26]), ("new", [10, 72])] {
            let member = Member { job: job.to_owned(), group: "db".to_owned(), index: 1, ..member.clone() };
            let names = machine.manager.join(job, &member).await.unwrap();
            assert_eq!(machine.create(job, &[]).await.interface.unwrap().address, names[0].1);
            assert_eq!(names[0].1.octets()[..2], address);
        }

        let on_loopback = web.run(|| std::net::TcpListener::bind("127.0.0.1:9000").unwrap());
        let upstream: SocketAddrV4 = "127.0.0.1:5000".parse().unwrap();
        allow(&machine, &["10.72.0.2", "10.72.0.3"]);
        balance(&machine, &["10.72.0.2:9000"]);
        let sidecars = [
            ("web", Sidecar { inbound: vec![9000], ..Sidecar::default() }),
            ("client", Sidecar { upstreams: vec![(upstream, SERVICE.parse().unwrap())], ..Sidecar::default() }),
        ];
        for ((alloc, sidecar), own) in sidecars.into_iter().zip(addresses(&["10.72.0.2", "10.72.0.3"])) {
            cluster.set_sidecar(alloc, own, &sidecar).unwrap();
        }
        let _stream = client.run(|| std::net::TcpStream::connect_timeout(&upstream.into(), Duration::from_secs(5)).unwrap());
        assert_eq!(on_loopback.accept().unwrap().1.ip().to_string(), "10.72.0.3");

        machine.create("last", &[(8090, 80)]).await;
        cluster.enter(&ClusterSettings { is_open: false, ..settings() }).unwrap();
        assert_eq!(machine.create("later", &[]).await.cluster_address, None);
        cluster.leave().unwrap();
        assert!(!output("nft", "list ruleset").contains("10.72."), "no port stays published");
    });
}

#[test]
fn traffic_continues_without_the_agent_and_what_others_remove_comes_back() {
    on_machine(|mut machine| async move {
        machine.manager.cluster().enter(&settings()).unwrap();
        let (web, _db) = (start(&machine, "web", &[]).await, start(&machine, "db", &[]).await);
        let configure = |machine: &Machine| {
            allow(machine, &["10.72.0.2", "10.72.0.3"]);
            balance(machine, &["10.72.0.3:80"]);
        };
        configure(&machine);
        let (mut stream, _) = connect(&web, SERVICE.parse().unwrap()).await.unwrap();
        // A packet that is not translated, as happens to one outside the TCP window, does not end its connection.
        nft("add table ip late ; add chain ip late early { type filter hook prerouting priority -300 ; } ; add rule ip late early notrack");
        assert!(join(is_alive(&mut stream), async { nft("delete table ip late") }).await.0);
        machine.restart_agent();
        // A process that another test is starting may still have the former agent's socket.
        eventually("the cluster network", || machine.manager.cluster().enter(&settings()).is_ok()).await;
        assert_eq!(ask(&web, SERVICE).await.unwrap(), "10.72.0.2", "the elements of the former agent stay");
        configure(&machine);
        let (problems, health) = (machine.watch(), machine.manager.cluster().health());
        assert_eq!(health.borrow().repairs, 0);
        // The first one may still be found by the first examination.
        for route in ["10.72.0.3", "unreachable 10.72.0.0/13"] {
            ip(&format!("route delete {route}"));
            eventually("the route", || output("ip", "route").contains(route)).await;
        }
        let changes: [&dyn Fn(); 4] = [
            &|| nft("flush ruleset"),
            &|| nft("flush chain inet pannier-cluster prerouting"),
            &|| nft("flush map inet pannier-cluster instances"),
            &|| drop(ip("link delete pannier")),
        ];
        for change in changes {
            change();
            until_ok(|| ask(&web, SERVICE)).await;
        }
        assert!(is_alive(&mut stream).await);
        eventually("a repair", || health.borrow().repairs > 0).await;
        assert_eq!(*problems.borrow(), None);
        ip("address add 10.73.0.1/24 dev wan0");
        eventually("the overlap", || health.borrow().overlap.as_ref().is_some_and(|overlap| overlap.contains("10.73.0.0/24 by wan0")))
            .await;
    });
}

#[test]
fn allocations_are_closed_while_the_rules_are_missing() {
    on_machine(|mut machine| async move {
        fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "1").unwrap();
        machine.config.subnet_v6 = Some("fd00:7061::/64".parse().unwrap());
        machine.restart_agent();
        machine.manager.cluster().enter(&settings()).unwrap();
        let (db, web, other) = (start(&machine, "db", &[]).await, start(&machine, "web", &[]).await, other_node());
        TunnelLink::find("tunnel0").unwrap().unwrap().set_up(NODE.parse().unwrap(), 1420).unwrap();
        allow(&machine, &["10.72.0.2", "10.72.0.3", "10.72.1.2"]);
        serve(&machine.outside, 80);
        machine.outside.run(|| ip(&format!("route add 10.72.0.0/13 via {HOST}")));
        assert_eq!(ask(&db, &format!("{OUTSIDE}:80")).await.unwrap(), HOST);
        let (mut stream, _) = connect(&other, "10.72.0.2:80".parse().unwrap()).await.unwrap();

        nft("flush ruleset");
        let attempts =
            [(&web, "10.72.0.2:80"), (&other, "10.72.0.2:80"), (&machine.outside, "10.72.0.2:80"), (&web, "[fd00:7061::a48:2]:80")];
        for result in join_all(attempts.map(|(from, to)| ask(from, to))).await {
            assert!(result.is_err(), "{result:?}");
        }
        assert_eq!(ask(&machine.host, "10.72.0.2:80").await.unwrap(), NODE, "checks");

        // Another firewall's mark stays, and pannier's own is not seen.
        nft("add table ip own ; add chain ip own early { type filter hook prerouting priority -150 ; }");
        nft("add rule ip own early ip saddr 10.72.0.3 meta mark set 7");
        nft("add chain ip own passing { type filter hook forward priority -150 ; } ; add rule ip own passing meta mark != { 0, 7 } drop");
        let _problems = machine.watch();
        assert_eq!(until_ok(|| ask(&other, "10.72.0.2:80")).await, "10.72.1.2");
        assert_eq!(ask(&web, "10.72.0.2:80").await.unwrap(), "10.72.0.3");
        assert!(is_alive(&mut stream).await);
        ip("rule delete priority 4650");
        eventually("the rule", || output("ip", "rule").contains("blackhole")).await;
    });
}

#[test]
fn a_machine_that_cannot_take_part_keeps_the_bridge() {
    on_machine(|machine| async move {
        let cluster = machine.manager.cluster();
        ip(&format!("route add 10.75.0.0/16 via {OUTSIDE}"));
        let refused = cluster.enter(&settings()).unwrap_err().to_string();
        assert!(refused.starts_with("the range 10.72.0.0/13 overlaps the route to 10.75.0.0/16 by wan0"), "{refused}");
        assert!(cluster.other_networks("tunnel0").unwrap().contains(&("10.75.0.0/16".parse().unwrap(), "wan0".to_owned())));
        assert_clean(&machine);
        assert_eq!(machine.create("web", &[]).await.cluster_address, None);
        ip("route delete 10.75.0.0/16");
        ip("address add 10.75.0.9/32 dev wan0");
        assert!(cluster.enter(&settings()).unwrap_err().to_string().contains("10.75.0.9/32 by wan0"));
        ip("address delete 10.75.0.9/32 dev wan0");
        cluster.enter(&settings()).unwrap();
        assert_eq!(cluster.other_networks("tunnel0").unwrap().len(), 2, "the bridge and wan0");
        let second = NetworkManager::new(pannier_network::NetworkConfig::new(machine.config.state_dir.join("second")));
        assert!(matches!(second.cluster().enter(&settings()), Err(NetworkError::ClusterTaken)));
    });
}

#[test]
fn dockers_firewall_is_opened_and_others_are_reported() {
    on_machine(|machine| async move {
        if std::process::Command::new("iptables").args(["-N", "DOCKER-USER"]).status().is_err() {
            return skipped("Docker's firewall in the cluster network: the program iptables is missing");
        }
        output("iptables", "-P FORWARD DROP");
        let cluster = machine.manager.cluster();
        cluster.enter(&settings()).unwrap();
        let (web, _db) = (start(&machine, "web", &[]).await, start(&machine, "db", &[]).await);
        allow(&machine, &["10.72.0.2", "10.72.0.3"]);
        assert_eq!(ask(&web, "10.72.0.3:80").await.unwrap(), "10.72.0.2");
        cluster.leave().unwrap();
        assert!(!output("iptables", "-S").contains("10.72."));

        output("iptables", "-N ufw-user-forward");
        nft("add table inet firewalld ; add chain inet firewalld forward { type filter hook forward priority 10 ; policy drop ; }");
        eventually("the cluster network", || cluster.enter(&settings()).is_ok()).await;
        let obstacles = cluster.health().borrow().obstacles.join("\n");
        assert!(obstacles.contains("`ufw route allow from 10.72.0.0/13 && ufw route allow to 10.72.0.0/13`"), "{obstacles}");
        assert!(obstacles.contains("--zone=trusted --add-source=10.72.0.0/13"), "{obstacles}");
    });
}

#[test]
fn nothing_is_left_after_200_starts_and_stops_with_kills() {
    on_machine(|mut machine| async move {
        let shared = || ["route", "-o link"].map(|arguments| output("ip", arguments).lines().count());
        machine.manager.cluster().enter(&settings()).unwrap();
        let before = shared();
        for round in 0..10u16 {
            let requests: Vec<_> = (0..20).map(|index| request(&format!("{round}-{index}"), &[(8000 + index, 80)])).collect();
            let created = join_all(requests.iter().map(|request| machine.manager.create(request))).await;
            let addresses: Vec<Ipv4Addr> = created.into_iter().map(|network| network.unwrap().cluster_address.unwrap()).collect();
            // The states that a kill can leave: no lease any more, no interface yet, and no namespace yet.
            fs::remove_file(machine.config.state_dir.join(format!("leases/{round}-0.json"))).unwrap();
            ip(&format!("link delete pn{:08x}", addresses[1].to_bits()));
            nix::mount::umount(&machine.config.state_dir.join(format!("netns/{round}-2"))).unwrap();
            join_all(requests[10..].iter().map(|request| machine.manager.remove(&request.alloc)))
                .await
                .into_iter()
                .for_each(Result::unwrap);
            machine.restart_agent();
            eventually("the cluster network", || machine.manager.cluster().enter(&settings()).is_ok()).await;
            machine.manager.repair(&[]).await.unwrap();
            assert_eq!((machine.remains(), shared()), (Vec::new(), before), "round {round}");
        }
        machine.manager.cluster().leave().unwrap();
        assert_clean(&machine);
    });
}

/// Prints how long changes and starts take.
#[test]
fn a_change_among_1000_services_touches_no_rule() {
    on_machine(|machine| async move {
        let time_starts = async |kind: &str| {
            let started = Instant::now();
            for index in 0..10 {
                machine.create(&format!("{kind}{index}"), &[]).await;
            }
            println!("a network in the {kind} is made in {:?}", started.elapsed() / 10);
        };
        machine.create("first", &[]).await;
        time_starts("bridge").await;
        let cluster = machine.manager.cluster();
        cluster.enter(&settings()).unwrap();
        let web = start(&machine, "web", &[]).await;
        allow(&machine, &["10.72.0.2"]);
        let rules = || output("nft", "-a list chain inet pannier-cluster balance");
        let before = rules();
        let address = |index: u32| Ipv4Addr::from_bits(Ipv4Addr::new(10, 79, 0, 1).to_bits() + index);
        let mut services: Vec<_> =
            (0..1000).map(|index| service(address(index), &["10.72.1.2:80", "10.72.1.3:80", "10.72.1.4:80"])).collect();
        for what in ["1,000 services are written", "one of them is changed"] {
            let started = Instant::now();
            cluster.set_services(&services).unwrap();
            println!("{what} in {:?}", started.elapsed());
            services[999] = service(address(999), &["10.72.0.2:80"]);
        }
        assert_eq!(ask(&web, &format!("{}:5432", address(999))).await.unwrap(), NODE);
        assert_eq!(rules(), before);
        time_starts("cluster").await;
    });
}
