//! Networks of allocations.
//!
//! [`NetworkManager`] gives an allocation a network namespace, an address on the node's bridge, access to other networks, and its published
//! ports. There is no daemon: the kernel does the work, so the agent may stop and start again.
//!
//! ```text
//!   outside ---- node's interface
//!                      | nftables: published ports in, masquerading out
//!                 bridge "pannier" 172.26.64.1/20
//!                  |             |
//!             pnac1a4002     pnac1a4003
//!                  |             |
//!           eth0 172.26.64.2   eth0 172.26.64.3      one namespace per allocation, shared by its tasks
//! ```
//!
//! To start a task in an allocation's network, open [`AllocNetwork::namespace`] and pass it to `setns` before the program is executed.
//!
//! | module | what |
//! |---|---|
//! | `manager`, `steps` | the steps of each call, and their order |
//! | `lease` | which allocation has which address and ports |
//! | `aliases` | short names and lasting addresses for the groups of one job |
//! | `segments` | named networks, whose members only reach each other |
//! | `subnets`, `visible_names` | the addresses and the names under which those members know each other |
//! | `namespace`, `bridge`, `attach` | namespaces, the bridge, and the veth pairs between them |
//! | `subnet`, `uplink` | the bridge's subnet and MTU |
//! | `firewall`, `udp_flows` | nftables rules and published ports; firewalls of other programs |
//! | `forwarding` | IP forwarding, without making the node a router |
//! | `watch` | when to repair what other programs have changed |
//! | `probe`, `inspect` | whether bridge networks work on this machine |
//! | `proxy` | published ports that nftables cannot translate |
//! | `port_clients` | the machines that reach the ports which are only for the cluster |
//! | `port_filter` | closes the ports that jobs protect to all other machines |
//! | `cluster` | the cluster network: routed addresses, addresses of services, rules for callers |
//! | `cni` | networks of CNI plugins |
//! | `guest`, `tap`, `dhcp` | virtual machines in an allocation's network |
//! | `lan` | virtual machines at a bridge of the node's operator |
//! | `bridge_network` | the agent's sockets inside an allocation's namespace |
//! | `floating` | an address that moves between machines |
//! | `files` | `resolv.conf` and `hosts` of an allocation |
//! | `netlink` | requests to the kernel |

mod aliases;
mod attach;
mod blocked;
mod bridge;
mod bridge_network;
mod closed_ports;
mod cluster;
mod cni;
mod config;
mod connections;
mod dhcp;
mod error;
mod files;
mod firewall;
pub mod floating;
mod forwarding;
mod guest;
mod host_ports;
mod inspect;
mod lan;
mod lease;
mod mac;
mod manager;
mod namespace;
mod netlink;
mod port_clients;
mod port_filter;
mod probe;
mod proxy;
mod remote_groups;
mod request;
mod segments;
mod steps;
mod subnet;
mod subnets;
mod sysctl;
mod tap;
mod udp_flows;
mod uplink;
mod visible_names;
mod watch;

pub use aliases::{Member, Readiness};
pub use attach::port_name;
pub use bridge_network::BridgeNetwork;
pub use closed_ports::{watch_closed_ports, watch_task_ports};
pub use cluster::{Access, AccessRule, ClusterHandle, ClusterHealth, ClusterService, ClusterSettings, Sidecar, service_names_file};
pub use cni::CniError;
pub use config::{MTU_RANGE, NetworkConfig};
pub use connections::{has_clients_at, has_clients_in};
pub use error::NetworkError;
pub use files::{Dns, LOOPBACK_NAME_SERVER, write_host_resolv_conf, write_hosts, write_resolv_conf};
pub use firewall::{ClosedPort, FirewallError, InputFilters, NftSupport, Obstacle, TaskPort};
pub use guest::{Guest, GuestRequest};
pub use inspect::Inspection;
pub use lan::{LanPort, keep_bridge_open};
pub use mac::Mac;
pub use manager::NetworkManager;
pub use netlink::{AddressMonitor, OpenPort, Protocol, Redirect, TcpSocket, TunnelLink, ipv4_addresses, wireguard};
pub use port_filter::{FilterWatch, PortFilter};
pub use proxy::{PROXY_MODE, ProxyError, proxy_main};
pub use remote_groups::RemoteGroup;
pub use request::{AllocNetwork, ClusterRequest, Interface, Mode, NetworkRequest, PortMapping};
pub use segments::{Segment, Separation};
pub use steps::Repaired;
pub use subnets::Subnet;
pub use visible_names::InstanceNames;
