//! Ports at all addresses, and ports for the machines of the cluster.

use std::collections::BTreeSet;

use pannier_kit::namespace::ip;
use pannier_network::{NetworkRequest, PortMapping, Repaired};

use crate::machine::{HOST, OUTSIDE, ask, namespace_of, on_machine, request, serve};

fn at_all_addresses(is_for_cluster: bool) -> NetworkRequest {
    let mapping = |address: &str| PortMapping { host_ip: address.parse().ok(), host_port: 8080, port: 80, protocol: None, is_for_cluster };
    NetworkRequest { ports: vec![mapping("0.0.0.0"), mapping("::")], ..request("web", &[]) }
}

#[test]
fn a_port_at_all_addresses_answers_at_a_new_one() {
    on_machine(|mut machine| async move {
        machine.config.proxy = std::env::current_exe().unwrap();
        machine.restart_agent();
        let web = machine.manager.create(&at_all_addresses(false)).await.unwrap();
        serve(&namespace_of(&web), 80);
        ip("address add 198.51.100.9/24 dev wan0");
        assert_eq!(ask(&machine.outside, "198.51.100.9:8080").await.unwrap(), OUTSIDE);
        ask(&machine.host, "127.0.0.1:8080").await.unwrap();
        machine.manager.remove("web").await.unwrap();
        assert_eq!(machine.remains(), [""; 0]);
    });
}

#[test]
fn a_bridge_without_ipv6_refuses_ipv6_visitors_from_outside() {
    on_machine(|mut machine| async move {
        machine.config.proxy = std::env::current_exe().unwrap();
        machine.restart_agent();
        let web = machine.manager.create(&at_all_addresses(false)).await.unwrap();
        serve(&namespace_of(&web), 80);
        let refusal = ask(&machine.outside, "[2001:db8::1]:8080").await.unwrap_err();
        assert_eq!(refusal.kind(), std::io::ErrorKind::ConnectionRefused, "only then does a browser try IPv4");
        ask(&machine.host, "[2001:db8::1]:8080").await.unwrap();
        ask(&machine.host, "[::1]:8080").await.unwrap();

        ip("address add fd00:9::1/64 dev wan0 nodad");
        machine.outside.run(|| ip("address add fd00:9::2/64 dev wan0 nodad"));
        ask(&machine.outside, "[fd00:9::1]:8080").await.unwrap();
        machine.manager.set_port_clients(BTreeSet::from(["2001:db8::2".parse().unwrap()])).await.unwrap();
        ask(&machine.outside, "[2001:db8::1]:8080").await.unwrap();

        machine.restart_agent();
        assert_eq!(machine.manager.repair(&[at_all_addresses(false)]).await.unwrap(), Repaired::default());
        machine.manager.remove("web").await.unwrap();
        assert_eq!(machine.remains(), [""; 0]);
    });
}

#[test]
fn a_port_on_loopback_is_closed_to_neighbours() {
    on_machine(|machine| async move {
        let mut wanted = request("web", &[(8080, 80)]);
        wanted.ports[0].host_ip = "127.0.0.9".parse().ok();
        let web = machine.manager.create(&wanted).await.unwrap();
        serve(&namespace_of(&web), 80);
        machine.outside.run(|| {
            std::fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1").unwrap();
            ip("link set lo up");
            ip("route del local 127.0.0.0/8 dev lo table local");
            ip(&format!("route add 127.0.0.9 via {HOST}"));
        });
        ask(&machine.host, "127.0.0.9:8080").await.unwrap();
        assert!(ask(&machine.outside, "127.0.0.9:8080").await.is_err());
    });
}

#[test]
fn a_port_for_the_cluster_answers_only_its_machines() {
    on_machine(|mut machine| async move {
        machine.config.proxy = std::env::current_exe().unwrap();
        machine.restart_agent();
        let web = machine.manager.create(&at_all_addresses(true)).await.unwrap();
        serve(&namespace_of(&web), 80);
        let addresses = [format!("{HOST}:8080"), "[2001:db8::1]:8080".to_owned()];
        for address in &addresses {
            ask(&machine.host, address).await.unwrap();
            assert!(ask(&machine.outside, address).await.is_err(), "{address}");
        }

        let members = BTreeSet::from([OUTSIDE.parse().unwrap(), "2001:db8::2".parse().unwrap()]);
        machine.manager.set_port_clients(members).await.unwrap();
        machine.restart_agent();
        assert_eq!(machine.manager.repair(&[at_all_addresses(true)]).await.unwrap(), Repaired::default());
        for address in &addresses {
            ask(&machine.outside, address).await.unwrap();
        }

        machine.manager.set_port_clients(BTreeSet::new()).await.unwrap();
        for address in &addresses {
            assert!(ask(&machine.outside, address).await.is_err(), "{address}");
        }
        machine.manager.remove("web").await.unwrap();
        assert_eq!(machine.remains(), [""; 0]);
    });
}
