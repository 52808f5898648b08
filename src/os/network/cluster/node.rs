//! The routes and rules that all allocations in the cluster network share.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use ipnet::IpNet;
use tokio::sync::watch;

use super::sets::Sets;
use super::{ClusterHealth, ClusterSettings, DIRECTORY, LINK_GROUP, fail_closed, ruleset};
use crate::config::NetworkConfig;
use crate::error::{Attempt as _, NetworkError};
use crate::firewall::{self, Nft};
use crate::lease::{Leases, write_atomically};
use crate::netlink::{Link, Netlink, Route, SetTable};
use crate::{subnet, udp_flows};
use pannier_util::sync::lock;

/// The IPv6 address of an allocation ends with its IPv4 address.
const LONGEST_PREFIX_V6: u8 = 96;

/// What is used without the node's lock, so that a change of services never waits for the start of an allocation.
#[derive(Debug, Default)]
pub struct SharedState {
    pub proxy_ended: tokio::sync::Notify,
    pub(super) sets: Mutex<Sets>,
    pub health: watch::Sender<ClusterHealth>,
}

#[derive(Debug)]
pub struct Cluster {
    pub settings: ClusterSettings,
    /// The rules that this process has written.
    rules: String,
}

impl SharedState {
    /// Call this after leases have changed.
    pub fn follow(&self, leases: &Leases) -> Result<(), NetworkError> {
        let mut sets = lock(&self.sets);
        sets.set_leases(&mut leases.iter().map(|(_, lease)| lease));
        sets.write().attempt(writing)
    }
}

impl Cluster {
    /// What an earlier agent has left. New networks get no addresses in it until [`Self::change`].
    pub fn load(state_dir: &Path) -> Option<Self> {
        let settings = serde_json::from_slice(&fs::read(settings_file(state_dir)).ok()?).ok()?;
        Some(Self { settings, rules: String::new() })
    }

    /// Checks that the machine can take part, and stores the settings. [`Self::set_up`] has to follow.
    pub fn new(
        settings: ClusterSettings,
        netlink: &mut Netlink,
        config: &NetworkConfig,
        shared: &SharedState,
    ) -> Result<Self, NetworkError> {
        if let Some(subnet) = config.subnet_v6.filter(|subnet| subnet.prefix_len() > LONGEST_PREFIX_V6) {
            let reason = format!("the cluster network needs a prefix of /{LONGEST_PREFIX_V6} or shorter for the bridge's subnet {subnet}");
            return Err(NetworkError::Config(reason));
        }
        nft(config)?;
        check_overlap(&settings, netlink, config)?;
        claim(&mut lock(&shared.sets))?;
        store(&settings, &config.state_dir)?;
        Ok(Self { settings, rules: String::new() })
    }

    /// The range must be the same. [`Self::set_up`] has to follow.
    pub fn change(&mut self, settings: ClusterSettings, config: &NetworkConfig) -> Result<(), NetworkError> {
        store(&settings, &config.state_dir)?;
        self.settings = settings;
        Ok(())
    }

    /// Writes the routes and rules, or completes them. The bridge must have the node's address. Returns whether rules were missing.
    pub fn set_up(
        &mut self,
        netlink: &mut Netlink,
        bridge: &Link,
        config: &NetworkConfig,
        leases: &Leases,
        shared: &SharedState,
    ) -> Result<bool, NetworkError> {
        let ClusterSettings { range, services, address, .. } = self.settings;
        let mut sets = lock(&shared.sets);
        let rules = ruleset::rules(&self.settings, config);
        let count = claim(&mut sets)?.count_rules().attempt(|| "read the rules of the cluster network".to_owned())?;
        let were_missing = count != rules.lines().count();
        if were_missing || rules != self.rules {
            let (nft, script) = (nft(config)?, ruleset::complete(&rules));
            // A table of another release may have other types of sets.
            nft.start(&script)?.finish().or_else(|_| nft.start(&(ruleset::removal() + &script))?.finish())?;
        }
        sets.set_leases(&mut leases.iter().map(|(_, lease)| lease));
        let were_changed = sets.restore().attempt(writing)?;
        drop(sets);
        let is_repair = !self.rules.is_empty() && (were_missing || were_changed);
        self.rules = rules;
        if were_missing || is_repair {
            udp_flows::forget_untranslated_in(range);
        }
        // A packet for an unused address must not leave by the default route. The node's own connections to services need a route before
        // they are translated, and get the node's address from it.
        let routed = netlink.set_unreachable(range).and_then(|()| netlink.set_route(bridge.index, services.into(), Some(address)));
        routed.attempt(|| format!("add the routes for {range}"))?;
        fail_closed::add_rules(netlink, range, config).attempt(|| format!("add the routing rules for {range}"))?;
        let overlap = check_overlap(&self.settings, netlink, config).err().map(|error| error.to_string());
        shared.health.send_if_modified(|health| {
            health.repairs += u32::from(is_repair);
            std::mem::replace(&mut health.overlap, overlap) != health.overlap || is_repair
        });
        Ok(were_missing || is_repair)
    }

    /// Removes what [`Self::set_up`] has made, and the node's address. Can be repeated.
    pub fn remove(&self, netlink: &mut Netlink, config: &NetworkConfig, shared: &SharedState) -> Result<(), NetworkError> {
        let ClusterSettings { range, services, address, .. } = self.settings;
        let mut sets = lock(&shared.sets);
        // Otherwise, another agent has taken over since this directory was last used.
        if sets.claim().is_ok() {
            let context = || format!("remove the routes and the address for {range}");
            for route in [services, range] {
                netlink.delete_route(route).attempt(context)?;
            }
            fail_closed::delete_rules(netlink, range, config).attempt(context)?;
            for own in netlink.addresses().attempt(context)?.into_iter().filter(|own| own.address == IpNet::V4(address.into())) {
                netlink.delete_address(own.link, own.address).attempt(context)?;
            }
            nft(config)?.start(&ruleset::removal())?.finish()?;
            firewall::close_docker(range);
        }
        *sets = Sets::default();
        shared.health.send_replace(ClusterHealth::default());
        let directory = config.state_dir.join(DIRECTORY);
        pannier_files::removal::remove_tree(&directory).attempt(|| format!("remove {}", directory.display()))
    }
}

pub(super) fn nft(config: &NetworkConfig) -> Result<Nft, NetworkError> {
    config.nft.clone().map(Nft::new).ok_or(NetworkError::ClusterNeedsNft)
}

pub(super) fn writing() -> String {
    "write the sets of the cluster network".to_owned()
}

fn claim(sets: &mut Sets) -> Result<&mut SetTable, NetworkError> {
    match sets.claim() {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(NetworkError::ClusterTaken),
        other => other.attempt(|| "open a netlink socket".to_owned()),
    }
}

fn settings_file(state_dir: &Path) -> PathBuf {
    state_dir.join(DIRECTORY).join("settings.json")
}

fn store(settings: &ClusterSettings, state_dir: &Path) -> Result<(), NetworkError> {
    let file = settings_file(state_dir);
    let written = fs::create_dir_all(state_dir.join(DIRECTORY)).and_then(|()| write_atomically(&file, &serde_json::to_vec(settings)?));
    written.attempt(|| format!("write {}", file.display()))
}

/// The bridge's subnet and the IPv4 routes and addresses that do not belong to the cluster network, each with the name of its interface.
pub(super) fn other_routes(netlink: &mut Netlink, config: &NetworkConfig, tunnel: &str) -> Result<Vec<(Route, String)>, NetworkError> {
    let links = netlink.links().attempt(|| "read the interfaces".to_owned())?;
    let of_bridge = Route { destination: Some(config.subnet.into()), is_main: true, is_connected: true, is_ipv4: true, ..Route::default() };
    let mut routes = vec![(of_bridge, config.bridge.clone())];
    let mut found = netlink.routes().attempt(|| "read the routes".to_owned())?;
    // An address with the prefix /32, as in some clouds, has no route.
    for own in netlink.addresses().attempt(|| "read the addresses".to_owned())?.into_iter().filter(|own| own.address.prefix_len() == 32) {
        let is_ipv4 = own.address.addr().is_ipv4();
        found.push(Route { destination: Some(own.address), link: Some(own.link), is_main: true, is_ipv4, ..Route::default() });
    }
    for route in found.into_iter().filter(|route| route.is_ipv4) {
        match links.iter().find(|link| Some(link.index) == route.link) {
            Some(link) if link.group == LINK_GROUP || link.name == tunnel || link.name == config.bridge => {}
            link => routes.push((route, link.map_or("another host", |link| &link.name).to_owned())),
        }
    }
    Ok(routes)
}

fn check_overlap(settings: &ClusterSettings, netlink: &mut Netlink, config: &NetworkConfig) -> Result<(), NetworkError> {
    let range = settings.range;
    match other_routes(netlink, config, &settings.tunnel)?.into_iter().find(|(route, _)| subnet::conflicts(route, range.into())) {
        Some((Route { destination: Some(route), .. }, link)) => Err(NetworkError::RangeInUse { range, route, link }),
        _ => Ok(()),
    }
}
