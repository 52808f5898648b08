//! What the network of an allocation needs to know about the `aliases` and the named networks of its job.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use pannier_model::container::PortProtocol;
use pannier_model::{Allocation, AssignedPort, Job, Task, TaskGroup};
use pannier_network::{InstanceNames, Member, OpenPort, Protocol, Segment, Separation, Subnet};
use pannier_rpc::Assignment;

/// `None` if no group of the job has aliases or named networks.
pub fn member(assignment: &Assignment) -> Option<Member> {
    let Assignment { allocation, job } = assignment;
    let names = |group: &TaskGroup| (group.name.to_string(), group.aliases().map(|alias| alias.to_ascii_lowercase()).collect());
    let named = job.groups.iter().filter(|group| group.count > 0 && group.aliases().next().is_some());
    let aliases: BTreeMap<String, Vec<String>> = named.map(names).collect();
    let (group, mut separation) = (allocation.group.to_string(), separation(assignment));
    let free_groups = job.groups.iter().filter(|group| group.any_node).map(|group| group.name.to_string()).collect();
    if let Some(other) = job.one_off_of() {
        // It joins the other job under a name of its own, and with a version that changes nothing there.
        let own = format!("{}/{group}", job.key.id);
        separation.segments = separation.segments.remove(&group).map(|segments| (own.clone(), segments)).into_iter().collect();
        let job = format!("{}/{other}", job.key.namespace);
        return Some(Member {
            job,
            version: 0,
            aliases: BTreeMap::new(),
            group: own,
            index: allocation.index,
            separation,
            free_groups,
            is_replacement: false,
        });
    }
    (!aliases.is_empty() || !separation.segments.is_empty()).then(|| Member {
        job: format!("{}/{}", job.key.namespace, job.key.id),
        version: job.job_modify_index,
        aliases,
        group,
        index: allocation.index,
        separation,
        free_groups,
        is_replacement: allocation.history.previous.is_some(),
    })
}

fn separation(Assignment { allocation, job }: &Assignment) -> Separation {
    let members = job.groups.iter().filter(|group| group.container_networks().next().is_some());
    let segments = members.map(|group| (group.name.to_string(), segments_of(job, group))).collect();
    let mut open_ports = Vec::new();
    if let Some(group) = job.group(&allocation.group) {
        // A port on the node's loopback interface is for the node, unless a service offers it to the cluster.
        let is_open = |port: &&AssignedPort| {
            !port.host_ip.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
                || group.all_services().any(|service| service.port_label == port.label)
        };
        for port in allocation.ports.iter().filter(is_open) {
            if group.has_port_on(&port.label, pannier_model::host_network::CLUSTER) {
                continue;
            }
            let protocols = protocol(group, port).map_or_else(|| vec![Protocol::Tcp, Protocol::Udp], |protocol| vec![protocol]);
            open_ports
                .extend(protocols.into_iter().map(|protocol| OpenPort { protocol, port: crate::network::alloc_network::mapped(port) }));
        }
    }
    Separation { segments, names: instance_names(job, allocation), open_ports }
}

fn segments_of(job: &Job, group: &TaskGroup) -> Vec<Segment> {
    let mut segments = Vec::new();
    for joined in group.container_networks() {
        let addresses = joined.addresses;
        let subnet = addresses.subnet.zip(addresses.gateway);
        segments.push(Segment {
            name: format!("{}/{}", job.key.namespace, joined.name),
            address: joined.address,
            is_internal: joined.is_internal,
            is_public_only: joined.is_public_only,
            is_like_docker: group.has_docker_network(),
            aliases: joined.aliases.into_iter().map(str::to_ascii_lowercase).collect(),
            subnet: subnet.map(|(network, gateway)| Subnet { network, gateway, range: addresses.range.unwrap_or(network) }),
            has_node_route: joined.has_node_route,
            administers_network: group.tasks.iter().any(administers_network),
            subnet_v6: addresses.subnet_v6,
            address_v6: addresses.address_v6,
            mac: addresses.mac,
        });
    }
    segments
}

/// With `docker_network`, the default host name resolves, and the alias `JOB-GROUP-1` gets the number of each instance.
fn instance_names(job: &Job, allocation: &Allocation) -> InstanceNames {
    let mut names = InstanceNames::default();
    let Some(group) = job.group(&allocation.group).filter(|group| group.has_docker_network()) else { return names };
    names.own.push(pannier_runtime::driver::default_hostname(&allocation.id.to_string()));
    let numbered = |index: u32| format!("{}-{}-{}", job.key.id, group.name, index + 1).to_ascii_lowercase();
    let first = numbered(0);
    if group.aliases().any(|alias| alias.eq_ignore_ascii_case(&first)) {
        names.own.push(numbered(allocation.index));
        names.excluded = (allocation.index > 0).then_some(first);
    }
    names
}

/// The servers that the name server asks from inside the group's network; none: those of the node. `None`: it asks from the node's
/// network, or the tasks ask the `configured` servers themselves.
pub fn forwarders(job: &Job, group: &TaskGroup, configured: &[IpAddr]) -> Option<Vec<Ipv4Addr>> {
    if !group.has_docker_network() {
        return None;
    }
    if configured.is_empty() {
        let may_have_tunnel = job.lends_network(&group.name) || group.tasks.iter().any(administers_network);
        // From such a network, the node's private name servers are out of reach.
        let is_public_only = group.container_networks().any(|network| network.is_public_only);
        return (may_have_tunnel && !is_public_only).then(Vec::new);
    }
    let mut servers = Vec::new();
    for server in configured {
        if let IpAddr::V4(server) = server {
            servers.push(*server);
        }
    }
    (!servers.is_empty()).then_some(servers)
}

fn administers_network(task: &Task) -> bool {
    let mut added = task.config.texts("cap_add").map(str::to_ascii_lowercase);
    task.config.is_true("privileged") || added.any(|name| matches!(name.trim_start_matches("cap_"), "net_admin" | "all"))
}

/// `None`: the port is published for both.
pub fn protocol(group: &TaskGroup, port: &AssignedPort) -> Option<Protocol> {
    group.port_protocol(&port.label).map(|protocol| match protocol {
        PortProtocol::Tcp => Protocol::Tcp,
        PortProtocol::Udp => Protocol::Udp,
    })
}

/// Whether `new` starts only after `old` has ended. Of the instances with one name, only a canary runs beside another.
pub fn starts_after(job: &Job, new: &Allocation, old: &Allocation) -> bool {
    let is_same_instance = (&new.job.key, &new.group, new.index) == (&old.job.key, &old.group, old.index);
    is_same_instance && new.id != old.id && !new.is_canary() && job.group(&new.group).is_some_and(|group| group.aliases().next().is_some())
}
