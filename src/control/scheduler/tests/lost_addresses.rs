//! A node whose address changes.

use super::*;
use pannier_model::host_network;
use pannier_model::node::ADDRESSES;
use pannier_model::resources::NodeNetwork;
use pannier_model::{JobType, StopReason};

#[test]
fn an_instance_is_replaced_only_if_its_address_is_gone_and_has_a_successor() {
    for (job_type, addresses, is_replaced) in [
        (JobType::Service, "192.0.2.2", true),
        (JobType::System, "192.0.2.2", true),
        (JobType::Batch, "192.0.2.2", false),
        (JobType::Service, "192.0.2.2,192.0.2.1", false),
        (JobType::Service, "127.0.0.1", false),
        (JobType::Service, "2001:db8::1", false),
    ] {
        let mut state = FakeState::new(1);
        readdress(&mut state, "192.0.2.1");
        let mut wanted = Job { job_type, ..job("j", 1) };
        wanted.groups[0].networks = vec![testing::port("http", None)];
        let registered = state.register(wanted);
        run(&mut state, &registered);
        readdress(&mut state, addresses);
        let plan = run(&mut state, &registered);
        assert_eq!(
            plan.stops.first().map(|stop| &*stop.description),
            is_replaced.then_some(StopReason::AddressChanged.code()),
            "{addresses}"
        );
        assert_eq!(&*first(&state, &registered).ports[0].host_ip, if is_replaced { "192.0.2.2" } else { "192.0.2.1" });
        assert!(run(&mut state, &registered).stops.is_empty());
    }
}

#[test]
fn a_port_at_all_addresses_outlasts_an_address_unless_the_node_limits_it() {
    for (is_limited, address) in [(false, "0.0.0.0"), (true, "192.0.2.2")] {
        let mut state = FakeState::new(1);
        readdress(&mut state, "192.0.2.1");
        state.edit_node(1, |node| {
            if !is_limited {
                node.attributes.insert(host_network::ALL_ADDRESSES_ATTRIBUTE.into(), "true".into());
            }
        });
        let mut wanted = job("j", 1);
        wanted.groups[0].networks = vec![testing::port("http", None)];
        wanted.groups[0].networks[0].ports[0].host_network = host_network::ALL.into();
        let registered = state.register(wanted);
        run(&mut state, &registered);
        readdress(&mut state, "192.0.2.2");
        assert_eq!(run(&mut state, &registered).stops.len(), usize::from(is_limited));
        assert_eq!(&*first(&state, &registered).ports[0].host_ip, address);
    }
}

/// Ports get the first address.
fn readdress(state: &mut FakeState, addresses: &str) {
    state.edit_node(1, |node| {
        node.resources.networks =
            vec![NodeNetwork { device: "eth0".into(), ip: addresses.split(',').next().unwrap().into(), cidr: "".into() }];
        node.attributes.insert(ADDRESSES.into(), addresses.into());
    });
}
