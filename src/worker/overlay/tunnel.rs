//! An open tunnel: the device, its routes and its peers. After an error it is dropped and opened again, which adopts what still works.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::controller::Context;
use crate::device::Device;
use crate::network::Network;
use crate::path::{PathFinder, Target};
use crate::peer::{Entries, Peer, Work};
use crate::ping::Pinger;
use crate::relay::Relay;
use pannier_model::NodeId;
use pannier_model::cluster_network::{Ipv4Net, NodeNetwork, Problem, ProblemKind};
use pannier_network::TunnelLink;
use pannier_network::wireguard::{DeviceChange, DeviceSettings};
use pannier_util::clock::Timestamp;

/// How often all routes are set again. Another program may have removed them.
const REPAIR_INTERVAL: Duration = Duration::from_secs(10);

/// A report has no more problems than this. The status shows all peers.
const MAX_PROBLEMS: usize = 8;

pub struct Tunnel {
    node: NodeId,
    network: Arc<Network>,
    pub device: Device,
    link: TunnelLink,
    pub pinger: Pinger,
    pub relay: Relay,
    /// By their addresses in the range.
    peers: BTreeMap<Ipv4Addr, Peer>,
    /// The paths of a former tunnel.
    known: Vec<(NodeId, Target)>,
    /// The routes and their MTUs. 0: not known.
    routes: BTreeMap<Ipv4Net, u16>,
    repair_at: Instant,
}

impl Tunnel {
    pub fn open(context: &Context, network: Arc<Network>, private_key: [u8; 32], known: Vec<(NodeId, Target)>) -> io::Result<Self> {
        let (port, mtu) = (network.settings.port, network.settings.mtu);
        let (mut device, mut link) = Device::open(&context.directory, port, &*context.on_spawn)?;
        device.apply(&DeviceChange { settings: Some(DeviceSettings { private_key, port, mtu }), ..DeviceChange::default() })?;
        link.set_up(network.address, mtu)?;
        let mut routes = BTreeMap::new();
        routes.extend(link.routes()?.into_iter().map(|block| (block, 0)));
        let (pinger, relay) = (Pinger::open(network.address)?, Relay::new(context.node, port));
        Ok(Self {
            node: context.node,
            network,
            device,
            link,
            pinger,
            relay,
            peers: BTreeMap::new(),
            known,
            routes,
            repair_at: Instant::now(),
        })
    }

    /// Whether this tunnel can follow the network without being opened again.
    pub fn fits(&self, network: &Network) -> bool {
        let essence = |network: &Network| (network.address, network.settings.port, network.settings.mtu);
        essence(&self.network) == essence(network)
    }

    pub fn paths(&self) -> Vec<(NodeId, Target)> {
        self.peers.values().filter_map(|peer| Some((peer.member.node, peer.path.path()?))).collect()
    }

    pub fn set_key(&mut self, private_key: [u8; 32], now: Instant) -> io::Result<()> {
        let settings = DeviceSettings { private_key, port: self.network.settings.port, mtu: self.network.settings.mtu };
        self.ping_all(now);
        self.device.apply(&DeviceChange { settings: Some(settings), ..DeviceChange::default() })
    }

    pub fn ping_all(&mut self, now: Instant) {
        self.peers.values_mut().for_each(|peer| peer.path.ping_now(now));
    }

    /// Returns when a peer needs the next step.
    pub fn step(&mut self, network: &Arc<Network>, now: Instant) -> io::Result<Option<Instant>> {
        let mut entries = Entries::new();
        entries.extend(self.device.state()?.peers.into_iter().map(|entry| (entry.key, entry)));
        if self.peers.is_empty() || !Arc::ptr_eq(&self.network, network) {
            self.network = Arc::clone(network);
            self.follow_members(&entries, now);
        }
        let mut work = Work::default();
        for peer in self.peers.values_mut() {
            peer.step(&mut entries, &self.relay, now, &mut work)?;
        }
        // What no peer has claimed belongs to removed nodes, or to their former keys.
        work.change.removed.extend(entries.keys());
        if !work.change.removed.is_empty() || !work.change.peers.is_empty() {
            self.device.apply(&work.change)?;
        }
        self.set_routes(now)?;
        for (address, size) in work.pings {
            self.pinger.send(address, size);
        }
        Ok(self.peers.values().filter_map(|peer| peer.deadline(now)).min())
    }

    fn follow_members(&mut self, entries: &Entries, now: Instant) {
        let mut former = std::mem::take(&mut self.peers);
        former.retain(|address, peer| {
            let stays = self.network.peers.iter().any(|member| member.address == *address && member.node == peer.member.node);
            if !stays {
                self.relay.remove_peer(peer.member.node);
            }
            stays
        });
        for member in &self.network.peers {
            let mut peer = former.remove(&member.address).unwrap_or_else(|| {
                self.relay.add_peer(member.node);
                let known = self.known.iter().find(|(node, _)| *node == member.node).map(|(_, path)| *path);
                Peer::new(member.clone(), entries, known, self.node > member.node, self.network.settings.mtu, now)
            });
            peer.update(member, now);
            self.peers.insert(member.address, peer);
        }
        self.known.clear();
    }

    fn set_routes(&mut self, now: Instant) -> io::Result<()> {
        let repairs = now >= self.repair_at;
        if repairs {
            self.repair_at = now + REPAIR_INTERVAL;
        }
        let mut former = std::mem::take(&mut self.routes);
        for peer in self.peers.values() {
            for block in &peer.member.blocks {
                if former.remove(block) != Some(peer.mtu.mtu()) || repairs {
                    self.link.set_route(*block, self.network.address, peer.mtu.mtu())?;
                }
                self.routes.insert(*block, peer.mtu.mtu());
            }
        }
        former.keys().try_for_each(|block| self.link.delete_route(*block))
    }

    /// Reads the answers to pings. Returns whether one came from a peer without a path.
    pub fn receive(&mut self) -> bool {
        let mut is_news = false;
        for answer in self.pinger.receive() {
            if let Some(peer) = self.peers.get_mut(&answer.from) {
                peer.answered(&answer);
                is_news |= peer.path.path().is_none();
            }
        }
        is_news
    }

    pub fn status(&self) -> NodeNetwork {
        let now = Timestamp::now();
        let peers = self.peers.values().map(|peer| peer.status(now)).collect();
        NodeNetwork { tunnel: Some(self.device.kind()), peers, ..NodeNetwork::default() }
    }

    pub fn problems(&self) -> Vec<Problem> {
        let (port, full) = (self.network.settings.port, self.network.settings.mtu);
        let mut problems = Vec::new();
        let mut add = |kind, message: String| problems.push(Problem { kind, message: message.into() });
        let paths = || self.peers.values().map(|peer| &peer.path);
        if paths().any(PathFinder::needs_relay) && !paths().any(|path| matches!(path.path(), Some(Target::Direct(_)))) {
            let advice = "if the nodes are not all behind NAT, open it in their firewalls";
            add(ProblemKind::Path, format!("no peer answers on UDP port {port}, so traffic takes the slower relay of a server; {advice}"));
        }
        for peer in self.peers.values() {
            let (name, mtu) = (&peer.member.name, peer.mtu.mtu());
            if peer.path.is_unreachable() {
                add(ProblemKind::Path, format!("{name} answers neither on UDP port {port} nor through a server; check that it runs"));
            } else if mtu < full {
                let effect = "TCP adapts to that, larger UDP datagrams may be lost; lower the MTU of the cluster network to avoid it";
                add(ProblemKind::Mtu, format!("the path to {name} has an MTU of {mtu} inside the tunnel, not {full}: {effect}"));
            }
        }
        problems.truncate(MAX_PROBLEMS);
        problems
    }
}
