//! The networks of one node. This implements [`NetworkManager`](crate::NetworkManager), one call at a time, in a thread that may block.

mod members;
mod ports;
mod repair;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;

use self::ports::published;
pub use self::repair::Repaired;
use crate::aliases::WrittenRules;
use crate::attach::{INTERFACE, attach, port_name};
use crate::blocked::BlockedAddresses;
use crate::bridge;
use crate::cluster::{Cluster, ClusterSettings, LINK_GROUP, SharedState, veth};
use crate::config::NetworkConfig;
use crate::dhcp::Offer;
use crate::error::{Attempt as _, NetworkError};
use crate::firewall::{Firewall, Nft, Obstacle, Published};
use crate::forwarding::{self, Forwarding};
use crate::guest::{self, Guest, GuestRequest};
use crate::lease::{Lease, Leases, Pool};
use crate::namespace::{self, Namespace, Spare, namespace_path};
use crate::netlink::{Link, Netlink};
use crate::proxy::{Proxies, Scope};
use crate::request::{AllocNetwork, Interface, Mode, NetworkRequest, PortMapping};
use crate::segments::Filters;
use crate::subnets::NodeRoutes;
use crate::udp_flows;
use crate::uplink::{USUAL_MTU, Uplink};
use pannier_util::errors::OrLog as _;

#[derive(Debug)]
pub struct Node {
    config: NetworkConfig,
    netlink: Netlink,
    /// `None` without the program `nft`.
    firewall: Option<Firewall>,
    proxies: Proxies,
    forwarding: Forwarding,
    leases: Leases,
    spare: Spare,
    filters: Filters,
    name_rules: WrittenRules,
    node_routes: NodeRoutes,
    blocked: BlockedAddresses,
    /// `None`: the node has no part of the cluster network.
    cluster: Option<Cluster>,
    shared: Arc<SharedState>,
    /// The MTU of the allocations' interfaces.
    mtu: u32,
    /// Firewalls that the operator has to open.
    obstacles: Vec<Obstacle>,
    /// Whether this process has already set up the bridge and the rules.
    ready: bool,
    /// Allocations whose networks this process created. `repair` does not remove them, because its list of known allocations may be older.
    made: BTreeSet<String>,
}

impl Node {
    pub fn open(config: NetworkConfig, shared: Arc<SharedState>) -> Result<Self, NetworkError> {
        config.check()?;
        let firewall = Firewall::new(&config);
        let scope = if firewall.is_none() {
            tracing::warn!("the program nft was not found: allocations with a bridge network do not reach the outside; install nftables");
            Scope::All
        } else if firewall.as_ref().is_some_and(|firewall| !firewall.has_maps) {
            tracing::info!("nft is older than 1.0, so proxy processes publish the ports of allocations");
            Scope::All
        } else if config.subnet_v6.is_none() {
            Scope::Ipv6
        } else {
            Scope::Untranslatable
        };
        let mut leases = Leases::load(&config.state_dir)?;
        leases.aliases.bridge = Some(config.subnet);
        Ok(Self {
            netlink: Netlink::open().attempt(|| "open a netlink socket".to_owned())?,
            firewall,
            proxies: Proxies::new(config.proxy.clone(), config.state_dir.clone(), scope, Arc::clone(&shared)),
            forwarding: Forwarding::default(),
            mtu: USUAL_MTU,
            obstacles: Vec::new(),
            leases,
            spare: Spare::new(config.subnet_v6.is_some()),
            node_routes: NodeRoutes::default(),
            filters: Filters::default(),
            name_rules: WrittenRules::default(),
            blocked: BlockedAddresses::load(&config.state_dir),
            cluster: Cluster::load(&config.state_dir),
            shared,
            config,
            ready: false,
            made: BTreeSet::new(),
        })
    }

    pub fn create(&mut self, request: &NetworkRequest) -> Result<AllocNetwork, NetworkError> {
        request.check()?;
        self.made.insert(request.alloc.clone());
        let namespace = namespace_path(&self.config.state_dir, &request.alloc);
        if request.mode != Mode::Bridge {
            // If there is an interface, CNI plugins create it; the caller runs them.
            namespace::open_or_create(&namespace, true)?;
            return Ok(AllocNetwork { namespace, interface: None, cluster_address: None });
        }
        let former = self.leases.get(&request.alloc).cloned();
        let bridge = self.bridge()?;
        let pool = pool(&self.config, self.cluster.as_ref(), self.leases.address_near(&request.alloc, None))?;
        let is_private =
            |mapping: &PortMapping| matches!(pool, Pool::Cluster(_)) && request.cluster.private_ports.contains(&mapping.host_port);
        let ports: Vec<PortMapping> = request.ports.iter().copied().filter(|mapping| !is_private(mapping)).collect();
        self.check_ports(&request.alloc, &ports, former.as_ref())?;
        let lease = self.leases.assign(&request.alloc, &ports, &request.cluster.job_namespace, pool)?;
        let connected = self.connect(&request.alloc, &lease, former.as_ref(), &bridge).and_then(|()| self.separate(Some(&request.alloc)));
        if connected.is_err() && former.is_none() {
            // Removes the incomplete network. If this also fails, `repair` removes it later.
            for error in self.remove(std::slice::from_ref(&request.alloc)).into_iter().filter_map(Result::err) {
                tracing::warn!(alloc = request.alloc, %error, "cannot remove an unfinished network");
            }
        }
        connected?;
        self.spare.refill();
        Ok(AllocNetwork { namespace, interface: Some(self.interface(&lease)), cluster_address: lease.is_routed().then_some(lease.address) })
    }

    /// Connects a virtual machine. Also returns what its DHCP server needs, unless it has one (`is_served`).
    pub fn connect_guest(&mut self, request: &GuestRequest, is_served: bool) -> Result<(Guest, Option<(UdpSocket, Offer)>), NetworkError> {
        let nft = Nft::new(self.config.nft.clone().ok_or(NetworkError::NoGuests)?);
        if request.is_running && !self.leases.get(&request.alloc).is_some_and(|lease| lease.guests.contains_key(&request.name)) {
            return Err(NetworkError::NoGuests);
        }
        let pool = pool(&self.config, self.cluster.as_ref(), self.leases.address_near(&request.alloc, None))?;
        let assigned = self.leases.assign_guest(&request.alloc, &request.name, pool)?;
        let (lease, address) = assigned.ok_or(NetworkError::NoGuests)?;
        let guest = Guest::at(address);
        let namespace = namespace_path(&self.config.state_dir, &request.alloc);
        let socket = guest::connect(&namespace, &guest, request, lease.address, &nft, !is_served)?;
        if lease.is_routed() {
            let bridge = self.bridge()?;
            self.reattach(&request.alloc, &lease, &bridge)?;
            self.follow_leases();
        }
        let cluster = self.cluster.as_ref().filter(|_| lease.is_routed()).map(|cluster| &cluster.settings);
        let asked = socket.map(|socket| (socket, guest.offer(request, &lease, &self.config, cluster)));
        Ok((guest, asked))
    }

    /// Removes the networks of several allocations. This takes hardly longer than for one. The results are in the same order.
    pub fn remove(&mut self, allocs: &[String]) -> Vec<Result<(), NetworkError>> {
        // From now on, `repair` may remove what this call leaves behind.
        self.made.retain(|alloc| !allocs.contains(alloc));
        match self.disconnect(allocs) {
            // A failure for one allocation must not affect the others, so they are removed one by one.
            Err(_) if allocs.len() > 1 => allocs.iter().flat_map(|alloc| self.remove(std::slice::from_ref(alloc))).collect(),
            Err(error) => vec![Err(error)],
            Ok(()) => {
                let results = allocs.iter().map(|alloc| self.forget(alloc)).collect();
                if let Err(error) = self.leases.aliases.publish() {
                    tracing::warn!(%error, "aliases may lead to an instance that has ended");
                }
                self.follow_leases();
                self.separate(None).or_log();
                results
            }
        }
    }

    fn disconnect(&mut self, allocs: &[String]) -> Result<(), NetworkError> {
        let leases: Vec<&Lease> = allocs.iter().filter_map(|alloc| self.leases.get(alloc)).collect();
        let ports: Vec<Published> = leases.iter().flat_map(|lease| published(&self.config, lease)).collect();
        for alloc in allocs {
            self.proxies.withdraw(alloc)?;
        }
        let has_failed = self.firewall.as_mut().is_some_and(|firewall| firewall.remove_ports(&ports).is_err());
        let links: Vec<String> = leases.iter().map(|lease| port_name(lease.address)).collect();
        if !links.is_empty() {
            self.netlink.delete_links(&links).attempt(|| format!("remove the interfaces {}", links.join(", ")))?;
        }
        if has_failed {
            // Another program removed the ports or the whole table.
            self.replace_rules(allocs)?;
        }
        udp_flows::forget_senders(&ports);
        self.forget_flows(ports.iter().map(|port| port.mapping).collect());
        Ok(())
    }

    fn forget(&mut self, alloc: &str) -> Result<(), NetworkError> {
        namespace::remove(&namespace_path(&self.config.state_dir, alloc))?;
        self.leases.release(alloc)
    }

    /// Sets up the cluster network, or changes its settings.
    pub fn enter_cluster(&mut self, settings: &ClusterSettings) -> Result<(), NetworkError> {
        if self.cluster.as_ref().is_some_and(|cluster| cluster.settings.range != settings.range) {
            self.leave_cluster()?;
        }
        match &mut self.cluster {
            Some(cluster) => cluster.change(settings.clone(), &self.config)?,
            missing => *missing = Some(Cluster::new(settings.clone(), &mut self.netlink, &self.config, &self.shared)?),
        }
        let result = self.restore(false);
        // The caller may take a failure to mean that new allocations get the bridge.
        if result.is_err() && self.cluster_addresses().is_empty() {
            self.leave_cluster()?;
        }
        result.map(drop)
    }

    /// The leases stay until their allocations have ended.
    pub fn leave_cluster(&mut self) -> Result<(), NetworkError> {
        let links: Vec<String> =
            self.leases.iter().filter(|(_, lease)| lease.is_routed()).map(|(_, lease)| port_name(lease.address)).collect();
        let Some(cluster) = &self.cluster else { return Ok(()) };
        self.netlink.delete_links(&links).attempt(|| format!("remove the interfaces {}", links.join(", ")))?;
        cluster.remove(&mut self.netlink, &self.config, &self.shared)?;
        self.cluster = None;
        // Their published ports would lead out by the default route.
        if links.is_empty() || !self.ready { Ok(()) } else { self.replace_rules(&[]) }
    }

    pub fn cluster_addresses(&self) -> Vec<(String, Vec<Ipv4Addr>)> {
        self.leases
            .iter()
            .filter(|(_, lease)| lease.is_routed())
            .map(|(alloc, lease)| (alloc.clone(), lease.addresses().collect()))
            .collect()
    }

    /// A failure means that another program has removed the table. The next repair writes these elements too.
    fn follow_leases(&self) {
        if let Some(Err(error)) = self.cluster.as_ref().map(|_| self.shared.follow(&self.leases)) {
            tracing::debug!(%error, "the sets of the cluster network are out of date");
        }
    }

    /// The settings of the cluster network, if a lease with this address is in it.
    fn cluster_of(&self, address: Ipv4Addr) -> Option<&ClusterSettings> {
        self.cluster.as_ref().map(|cluster| &cluster.settings).filter(|settings| settings.range.contains(&address))
    }

    fn attach(&mut self, namespace: &mut Namespace, lease: &Lease, bridge: &Link) -> Result<bool, NetworkError> {
        let mtu = self.routed_mtu();
        let mac = self.mac_of(lease);
        match self.cluster.as_ref().filter(|_| lease.is_routed()) {
            Some(cluster) => veth::attach(&mut self.netlink, namespace, lease, mac, mtu, &cluster.settings, &self.config),
            None => attach(&mut self.netlink, namespace, bridge, lease.address, mac, self.mtu, &self.config),
        }
    }

    /// The MTU of the interfaces in the cluster network. One above the usual is the operator's choice, and the uplink's is not known then.
    fn routed_mtu(&self) -> u32 {
        let of_cluster = self.cluster.as_ref().map_or(self.mtu, |cluster| cluster.settings.mtu);
        if self.mtu < USUAL_MTU { of_cluster.min(self.mtu) } else { of_cluster }
    }

    fn connect(&mut self, alloc: &str, lease: &Lease, former: Option<&Lease>, bridge: &Link) -> Result<(), NetworkError> {
        let ports = published(&self.config, lease);
        let ports_changed = former.is_some_and(|former| former.ports != lease.ports);
        let mut namespace = self.spare.open_or_take(&namespace_path(&self.config.state_dir, alloc))?;
        self.attach(&mut namespace, lease, bridge)?;
        self.follow_leases();
        if ports_changed || self.firewall.as_mut().is_some_and(|firewall| firewall.add_ports(&ports).is_err()) {
            self.replace_rules(&[])?;
        }
        self.proxies.publish(alloc, lease)?;
        let [before, now] = [former, Some(lease)].map(|lease| lease.iter().flat_map(|lease| lease.ports.clone()).collect::<BTreeSet<_>>());
        self.forget_flows(before.symmetric_difference(&now).copied().collect());
        Ok(())
    }

    /// Returns the bridge. It is set up again if this process has not done that yet, or if another program removed it.
    fn bridge(&mut self) -> Result<Link, NetworkError> {
        if self.ready
            && let Some(bridge) = bridge::find(&mut self.netlink, &self.config.bridge)?
        {
            return Ok(bridge);
        }
        Ok(self.set_up()?.0)
    }

    /// Removes the bridge and its rules, unless allocations still use them. These may belong to another agent.
    pub fn remove_bridge(&mut self) -> Result<(), NetworkError> {
        let Some(bridge) = bridge::find(&mut self.netlink, &self.config.bridge)? else { return Ok(()) };
        let links = self.netlink.links().attempt(|| "read the interfaces".to_owned())?;
        if let Some(link) = links.iter().find(|link| link.master == Some(bridge.index) || link.group == LINK_GROUP) {
            tracing::warn!(interface = link.name, "the bridge and its firewall rules stay, because an interface still uses them");
            return Ok(());
        }
        self.ready = false;
        // The rules keep the node from routing, so they go after forwarding. The bridge records who turned that on, so it goes last.
        self.forwarding.turn_off(&bridge, &mut self.netlink, &self.config)?;
        if let Some(firewall) = &self.firewall {
            firewall.remove()?;
        }
        self.netlink.delete_links(std::slice::from_ref(&bridge.name)).attempt(|| format!("remove the bridge {}", bridge.name))
    }

    /// Sets up what all allocations share. Returns the bridge, and whether rules were missing.
    fn set_up(&mut self) -> Result<(Link, bool), NetworkError> {
        if self.leases.iter().any(|(_, lease)| !lease.is_routed() && !self.config.subnet.contains(&lease.address)) {
            return Err(NetworkError::SubnetChanged { subnet: self.config.subnet.into() });
        }
        let settings = self.cluster.as_ref().map(|cluster| cluster.settings.clone());
        let bridge = bridge::ensure(&mut self.netlink, &self.config, settings.as_ref().map(|settings| settings.address))?;
        let uplink = Uplink::find(&mut self.netlink, &self.config, settings.as_ref().map(|settings| settings.tunnel.as_str()))?;
        self.mtu = uplink.mtu;
        let ports = self.published_ports(&[]);
        // These rules come first: without them, nothing limits who connects to the allocations.
        let set_up = |cluster: &mut Cluster| cluster.set_up(&mut self.netlink, &bridge, &self.config, &self.leases, &self.shared);
        let cluster_repaired = self.cluster.as_mut().map_or(Ok(false), set_up)?;
        let mut were_missing = false;
        // Without rules for address translation, forwarding would be of no use.
        if let Some(firewall) = &mut self.firewall {
            self.forwarding.record(&mut self.netlink, &bridge, &self.config)?;
            let has_changed = firewall.set_isolation(self.forwarding.isolation(&mut self.netlink, &bridge, &self.config)?);
            were_missing = !firewall.is_complete(&ports)?;
            // The rules of another agent can differ, even if their number is the same.
            if were_missing || has_changed || !self.ready {
                firewall.replace(&ports)?;
            }
            forwarding::enable(&mut self.netlink, &self.config)?;
            if were_missing && self.leases.iter().next().is_some() {
                udp_flows::forget_untranslated(ports.iter().map(|port| port.mapping).collect(), &self.config);
            }
            // Allocations start even if the rules of other programs cannot be read or changed.
            match firewall.clear_obstacles(&uplink.name, settings.as_ref()) {
                Ok(obstacles) => self.obstacles = obstacles,
                Err(error) => tracing::warn!(%error, "cannot examine the machine's firewall"),
            }
        }
        let of_cluster: Vec<String> = self.obstacles.iter().filter(|found| found.concerns_cluster()).map(ToString::to_string).collect();
        self.shared.health.send_if_modified(|health| std::mem::replace(&mut health.obstacles, of_cluster) != health.obstacles);
        self.ready = true;
        Ok((bridge, were_missing || cluster_repaired))
    }

    fn interface(&self, lease: &Lease) -> Interface {
        Interface {
            name: INTERFACE.to_owned(),
            address: lease.address.into(),
            address_v6: self.config.address_v6(lease.address),
            gateway: Some(self.config.gateway().into()),
            mac: Some(self.mac_of(lease)),
        }
    }
}

/// The pool of the address `near`. Without one, it is the pool for new networks.
fn pool<'a>(config: &NetworkConfig, cluster: Option<&'a Cluster>, near: Option<Ipv4Addr>) -> Result<Pool<'a>, NetworkError> {
    match (cluster.map(|cluster| &cluster.settings), near) {
        (Some(settings), None) if settings.is_open => Ok(Pool::Cluster(&settings.blocks)),
        (Some(settings), Some(near)) if settings.range.contains(&near) => Ok(Pool::Cluster(&settings.blocks)),
        (_, Some(near)) if !config.subnet.contains(&near) => Err(NetworkError::ClusterLeft),
        _ => Ok(Pool::Bridge(config.subnet)),
    }
}
