//! Tests that errors are clear and leave nothing behind.

use std::net::TcpListener;

use pannier_kit::namespace::ip;
use pannier_network::NetworkError;

use crate::machine::{on_machine, output, request};

#[test]
fn a_machine_where_it_works_is_not_changed_by_the_check() {
    on_machine(|machine| async move {
        machine.manager.check().await.unwrap();
        assert_eq!(output("nft", "list ruleset"), "");
        assert!(!output("ip", "-o link").contains("pannier"));
        assert!(!machine.config.state_dir.exists());
    });
}

#[test]
fn a_port_in_use_is_named() {
    on_machine(|machine| async move {
        machine.create("web", &[(8080, 80)]).await;
        let error = machine.manager.create(&request("other", &[(8080, 80)])).await.unwrap_err();
        assert_eq!(error.to_string(), "port 8080 is published by allocation web already");

        let listener = TcpListener::bind("127.0.0.1:9000").unwrap();
        let error = machine.manager.create(&request("other", &[(9000, 80)])).await.unwrap_err();
        assert!(error.to_string().starts_with("port 9000 of this node is in use by "), "{error}");
        drop(listener);
        machine.create("other", &[(9000, 80)]).await;
        for alloc in ["web", "other"] {
            machine.manager.remove(alloc).await.unwrap();
        }
        assert_eq!(machine.remains(), [""; 0]);
    });
}

#[test]
fn a_subnet_within_a_network_of_the_node_is_refused() {
    on_machine(|machine| async move {
        ip("address add 172.26.0.1/16 dev wan0");
        let error = machine.manager.create(&request("web", &[])).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "the bridge's subnet 172.26.64.0/20 overlaps the route to 172.26.0.0/16 by wan0; set another bridge_network_subnet"
        );
        assert!(!output("ip", "-o link").contains("pannier"));
        assert_eq!(machine.remains(), [""; 0]);
    });
}

#[test]
fn a_bridge_of_somebody_else_is_left_alone() {
    on_machine(|machine| async move {
        ip("link add pannier type bridge");
        let error = machine.manager.create(&request("web", &[])).await.unwrap_err();
        assert!(matches!(error, NetworkError::BridgeNotOurs { .. }), "{error}");
        assert_eq!(machine.remains(), [""; 0]);
    });
}

#[test]
fn the_subnet_changes_when_no_allocation_is_left() {
    on_machine(|mut machine| async move {
        machine.create("web", &[]).await;
        machine.config.subnet = "10.9.0.0/24".parse().unwrap();
        machine.restart_agent();
        let error = machine.manager.create(&request("other", &[])).await.unwrap_err();
        assert!(matches!(error, NetworkError::SubnetChanged { .. }), "{error}");
        machine.manager.remove("web").await.unwrap();
        assert_eq!(machine.create("other", &[]).await.interface.unwrap().address.to_string(), "10.9.0.2");
        assert!(!output("ip", "-o address").contains("172.26.64.1"));
    });
}
