//! Tests which connections are possible.

use std::time::Duration;

use tokio::time::timeout;

use crate::machine::{HOST, OUTSIDE, ask, ask_by, connect, namespace_of, on_machine, output, request, serve, udp_client};

#[test]
fn a_published_port_is_reached_from_everywhere() {
    on_machine(|machine| async move {
        let web = machine.create("web", &[(8080, 80)]).await;
        let other = machine.create("other", &[]).await;
        let address = web.interface.as_ref().unwrap().address.to_string();
        let gateway = web.interface.as_ref().unwrap().gateway.unwrap().to_string();
        serve(&namespace_of(&web), 80);

        // The server sees the real address of outside clients. Clients on the node and in allocations appear with the bridge's address.
        assert_eq!(ask(&machine.outside, &format!("{HOST}:8080")).await.unwrap(), OUTSIDE);
        assert_eq!(ask(&machine.host, "127.0.0.1:8080").await.unwrap(), gateway);
        assert!(ask(&machine.host, &format!("{HOST}:8080")).await.is_ok());
        assert!(ask(&machine.host, &format!("{address}:80")).await.is_ok());
        assert_eq!(ask(&namespace_of(&other), &format!("{HOST}:8080")).await.unwrap(), gateway);
        assert!(ask(&namespace_of(&other), &format!("{address}:80")).await.is_ok());
        // From the allocation to itself: over the node's port, and on its own loopback interface.
        assert_eq!(ask(&namespace_of(&web), &format!("{HOST}:8080")).await.unwrap(), gateway);
        assert_eq!(ask(&namespace_of(&web), "127.0.0.1:80").await.unwrap(), "127.0.0.1");
    });
}

#[test]
fn an_allocation_reaches_the_outside_with_the_address_of_the_node() {
    on_machine(|machine| async move {
        let client = machine.create("client", &[]).await;
        serve(&machine.outside, 53);
        assert_eq!(ask(&namespace_of(&client), &format!("{OUTSIDE}:53")).await.unwrap(), HOST);
    });
}

#[test]
fn what_is_not_published_is_not_reached_from_outside() {
    on_machine(|machine| async move {
        let web = machine.create("web", &[(8080, 80)]).await;
        let address = web.interface.as_ref().unwrap().address;
        serve(&namespace_of(&web), 80);
        serve(&namespace_of(&web), 81);
        // The outside host gets a route to the allocations.
        machine.outside.run(|| output("ip", &format!("route add {} via {HOST}", machine.config.subnet)));
        assert!(ask(&machine.outside, &format!("{address}:81")).await.is_err());
        assert!(ask(&machine.host, &format!("{address}:81")).await.is_ok());

        // A rule of the operator allows it, and repairs keep that rule.
        output("nft", "add rule inet pannier admin tcp dport 81 accept");
        output("nft", "add rule inet pannier admin udp dport 81 accept");
        output("nft", "flush chain inet pannier published");
        assert!(machine.manager.repair(&[request("web", &[(8080, 80)])]).await.unwrap().rules);
        assert!(ask(&machine.outside, &format!("{address}:81")).await.is_ok());
        assert!(ask(&machine.outside, &format!("{HOST}:8080")).await.is_ok());
    });
}

#[test]
fn an_allocation_does_not_reach_the_loopback_interface_of_the_node() {
    on_machine(|machine| async move {
        let client = machine.create("client", &[]).await;
        let gateway = client.interface.as_ref().unwrap().gateway.unwrap();
        serve(&machine.host, 9000);
        // A task that may change routes could do this.
        namespace_of(&client).run(|| {
            std::fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1").unwrap();
            output("ip", "route del local 127.0.0.0/8 dev lo table local");
            output("ip", &format!("route add 127.0.0.9 via {gateway}"));
        });
        let address = "127.0.0.9:9000".parse().unwrap();
        assert!(connect(&namespace_of(&client), address).await.is_err());
        // Without the rule the connection works, so the rule blocked it and not a mistake in the route.
        output("nft", "flush chain inet pannier loopback");
        assert!(connect(&namespace_of(&client), address).await.is_ok());
    });
}

#[test]
fn both_families_work_when_there_is_an_ipv6_subnet() {
    on_machine(|mut machine| async move {
        machine.config.subnet_v6 = Some("fd00:7061::/64".parse().unwrap());
        machine.restart_agent();
        let web = machine.create("web", &[(8080, 80)]).await;
        let client = machine.create("client", &[]).await;
        let address = web.interface.as_ref().unwrap().address_v6.unwrap();
        serve(&namespace_of(&web), 80);
        serve(&machine.outside, 53);
        assert_eq!(ask(&machine.outside, "[2001:db8::1]:8080").await.unwrap(), "2001:db8::2");
        assert_eq!(ask(&machine.outside, &format!("{HOST}:8080")).await.unwrap(), OUTSIDE);
        assert!(ask(&machine.host, "[2001:db8::1]:8080").await.is_ok());
        assert!(ask(&namespace_of(&client), &format!("[{address}]:80")).await.is_ok());
        assert!(ask(&namespace_of(&client), "[2001:db8::1]:8080").await.is_ok());
        assert!(ask(&namespace_of(&web), "[2001:db8::1]:8080").await.is_ok());
        assert_eq!(ask(&namespace_of(&client), "[2001:db8::2]:53").await.unwrap(), "2001:db8::1");
    });
}

#[test]
fn a_udp_client_that_never_stops_follows_its_port_to_the_next_allocation() {
    on_machine(|machine| async move {
        let first = machine.create("first", &[(8125, 8125)]).await;
        serve(&namespace_of(&first), 8125);
        let client = udp_client(&machine.outside, format!("{HOST}:8125").parse().unwrap()).await.unwrap();
        assert!(ask_by(&client).await.is_ok());
        machine.manager.remove("first").await.unwrap();
        // The port has no target now, and the kernel tracks this flow too.
        assert!(ask_by(&client).await.is_err());
        let second = machine.create("second", &[(8125, 8125)]).await;
        serve(&namespace_of(&second), 8125);
        let answered = async { while ask_by(&client).await.is_err() {} };
        timeout(Duration::from_secs(10), answered).await.unwrap();
    });
}
