//! Lets a primary get its lease from its standbys while no server answers.
//!
//! The nodes exchange their ports and keys with each snapshot, and keep them on the disk. Datagrams go in both directions, so a stateful
//! firewall needs no rule for them. Each one has an HMAC, with a key that its sender has given to this receiver alone.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hmac::{Hmac, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use tokio::sync::{oneshot, watch};

use super::super::Known;
use super::StandbyError;
use crate::host::{DatagramSocket, Host};
use crate::shared::Shared;
use pannier_model::standby::{Contact, LEASE_WITH_MARGIN, StandbyNode};
use pannier_model::{NodeId, VolumeId};
use pannier_runtime::lease;
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::random::random_u128;
use pannier_util::sync::lock;

const ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);

/// Linux forgets an unanswered datagram after 30 seconds.
const GREETING_INTERVAL: Duration = Duration::from_secs(5);
const MAC_SIZE: usize = 32;
const MAX_DATAGRAM: usize = 512;

pub struct Peers {
    file: PathBuf,
    stored: Mutex<Stored>,
    socket: watch::Sender<Option<Arc<dyn DatagramSocket>>>,
    /// The open requests of this node, by their receivers and nonces.
    asked: Mutex<BTreeMap<(NodeId, u64), oneshot::Sender<()>>>,
    /// When this node has last renewed the lease of each volume.
    granted: Mutex<BTreeMap<VolumeId, Duration>>,
    /// An earlier run of the agent may have renewed any lease until then.
    started: Duration,
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    secret: [u8; 16],
    port: u16,
    contacts: Vec<(NodeId, Contact)>,
}

/// A datagram has the id of its sender in 16 bytes, this as JSON, and the HMAC of both.
#[derive(Serialize, Deserialize)]
enum Message {
    Request {
        volume: VolumeId,
        number: u32,
        nonce: u64,
    },
    Grant {
        nonce: u64,
    },
    /// It only opens the sender's firewall.
    Greeting,
}

fn mac(key: &[u8], data: &[u8]) -> Option<Hmac<Sha256>> {
    Some(Hmac::<Sha256>::new_from_slice(key).ok()?.chain_update(data))
}

impl Peers {
    pub fn new(file: PathBuf) -> Self {
        let (socket, started) = (watch::Sender::new(None), lease::now());
        Self { file, stored: Mutex::default(), socket, asked: Mutex::default(), granted: Mutex::default(), started }
    }

    fn key_for(&self, peer: NodeId) -> Option<[u8; 32]> {
        Some(mac(&lock(&self.stored).secret, &peer.0.to_be_bytes())?.finalize().into_bytes().into())
    }

    fn contact_of(&self, peer: NodeId) -> Option<Contact> {
        lock(&self.stored).contacts.iter().find(|(node, _)| *node == peer).map(|(_, contact)| contact.clone())
    }

    pub fn remember(&self, peer: NodeId, contact: &Contact) {
        if self.contact_of(peer).as_ref() != Some(contact) {
            self.change(|stored| {
                stored.contacts.retain(|(node, _)| *node != peer);
                stored.contacts.push((peer, contact.clone()));
            });
        }
    }

    fn change(&self, change: impl FnOnce(&mut Stored)) {
        let mut stored = lock(&self.stored);
        change(&mut stored);
        let bytes = serde_json::to_vec(&*stored).unwrap_or_default();
        blocking::in_place(|| atomic_file::write(&self.file, &bytes, Mode::Private, Durability::Synced)).or_log();
    }

    /// The time since this run of the agent has last renewed the lease of a volume.
    pub fn since_grant(&self, volume: VolumeId) -> Option<Duration> {
        lock(&self.granted).get(&volume).map(|at| lease::now().saturating_sub(*at))
    }

    /// How long a lease that this node has granted may still last.
    pub fn remaining(&self, volume: VolumeId) -> Duration {
        (lock(&self.granted).get(&volume).copied().unwrap_or(self.started) + LEASE_WITH_MARGIN).saturating_sub(lease::now())
    }

    /// Uses the port of the last start if that is free.
    async fn bind(&self, host: &dyn Host, address: IpAddr) -> io::Result<Arc<dyn DatagramSocket>> {
        let loaded = std::fs::read(&self.file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let loaded = loaded.unwrap_or_else(|| Stored { secret: random_u128().to_be_bytes(), ..Stored::default() });
        let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = match host.bind_udp((any, loaded.port).into()).await {
            Ok(socket) => socket,
            Err(_) => host.bind_udp((any, 0).into()).await?,
        };
        let port = socket.port()?;
        self.change(|stored| *stored = Stored { port, ..loaded });
        Ok(socket)
    }

    fn send(&self, own: NodeId, peer: NodeId, address: SocketAddr, message: &Message) -> Option<()> {
        let mut datagram = [&own.0.to_be_bytes()[..], &serde_json::to_vec(message).ok()?].concat();
        datagram.extend(mac(&self.key_for(peer)?, &datagram)?.finalize().into_bytes());
        self.socket.borrow().as_ref()?.send(&datagram, address).ok()
    }

    fn open(&self, datagram: &[u8]) -> Option<(NodeId, Message)> {
        let (signed, signature) = datagram.split_last_chunk::<MAC_SIZE>()?;
        let (sender, message) = signed.split_first_chunk()?;
        let sender = NodeId(u128::from_be_bytes(*sender));
        mac(&self.contact_of(sender)?.key, signed)?.verify_slice(signature).ok()?;
        Some((sender, serde_json::from_slice(message).ok()?))
    }
}

fn own_address(shared: &Shared) -> IpAddr {
    let address = shared.node.load().attributes.get("unique.network.ip-address").and_then(|address| address.parse().ok());
    address.unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// What `peer` needs to exchange datagrams with this node.
pub fn own_contact(shared: &Shared, peer: NodeId) -> Result<Contact, StandbyError> {
    let peers = &shared.volumes.peers;
    let port = peers.socket.borrow().as_ref().and_then(|socket| socket.port().ok());
    let (port, key) =
        port.zip(peers.key_for(peer)).ok_or(StandbyError::NotYet("the node has not yet opened the UDP port for its lease"))?;
    Ok(Contact { address: (own_address(shared), port).into(), key })
}

/// Whether the standby has renewed the lease. `None`: it has never asked for a snapshot.
pub async fn ask(shared: &Shared, volume: VolumeId, standby: &StandbyNode) -> Option<bool> {
    let (peers, nonce, (granted, answer)) = (&shared.volumes.peers, random_u128() as u64, oneshot::channel());
    let address = peers.contact_of(standby.node)?.address;
    {
        let mut asked = lock(&peers.asked);
        asked.retain(|_, open| !open.is_closed());
        asked.insert((standby.node, nonce), granted);
    }
    peers.send(shared.node.load().id, standby.node, address, &Message::Request { volume, number: standby.number, nonce });
    Some(matches!(tokio::time::timeout(ANSWER_TIMEOUT, answer).await, Ok(Ok(()))))
}

/// The port is open only while this node has a standby or is one.
pub async fn run(shared: &Shared) {
    let (peers, mut changes) = (&shared.volumes.peers, shared.volumes.known.subscribe());
    let is_needed =
        |known: &Known| !known.standbys.is_empty() || known.volumes.iter().any(|volume| volume.standby_nodes().next().is_some());
    loop {
        drop(changes.wait_for(is_needed).await);
        match peers.bind(&*shared.config.host, own_address(shared)).await {
            Ok(socket) => {
                peers.socket.send_replace(Some(Arc::clone(&socket)));
                tokio::select! {
                    () = serve(shared, &*socket) => {}
                    () = async { drop(changes.wait_for(|known| !is_needed(known)).await) } => {}
                }
                peers.socket.send_replace(None);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot open the UDP port for the leases of volumes");
                tokio::time::sleep(GREETING_INTERVAL).await;
            }
        }
    }
}

async fn serve(shared: &Shared, socket: &dyn DatagramSocket) {
    let (peers, own) = (&shared.volumes.peers, shared.node.load().id);
    let (mut greetings, mut datagram) = (tokio::time::interval(GREETING_INTERVAL), [0; MAX_DATAGRAM]);
    loop {
        tokio::select! {
            _ = greetings.tick() => {
                let primaries: Vec<NodeId> = shared.volumes.known.borrow().standbys.iter().map(|volume| volume.node).collect();
                for (primary, contact) in primaries.into_iter().filter_map(|node| Some((node, peers.contact_of(node)?))) {
                    peers.send(own, primary, contact.address, &Message::Greeting);
                }
            }
            received = socket.receive(&mut datagram) => {
                let Ok((length, address)) = received else { continue };
                match peers.open(&datagram[..length]) {
                    Some((sender, Message::Request { volume, number, nonce })) if grant(shared, sender, volume, number) => {
                        peers.send(own, sender, address, &Message::Grant { nonce });
                    }
                    Some((sender, Message::Grant { nonce })) => drop(lock(&peers.asked).remove(&(sender, nonce)).map(|open| open.send(()))),
                    _ => {}
                }
            }
        }
    }
}

/// Promises not to take over the volume for the time of a lease, unless this node has been chosen for that.
pub fn grant(shared: &Shared, primary: NodeId, id: VolumeId, number: u32) -> bool {
    let (known, own) = (shared.volumes.known.borrow(), shared.node.load().id);
    let is_granted = known.standbys.iter().any(|volume| volume.id == id && volume.is_leased_by(own, number, primary));
    if is_granted {
        // `known` is still borrowed, so whoever sees a takeover later also sees this time.
        lock(&shared.volumes.peers.granted).insert(id, lease::now());
    }
    is_granted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Linux;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_an_unchanged_datagram_of_a_known_peer_is_accepted_also_after_a_restart() {
        let (directory, loopback) = (tempfile::tempdir().unwrap(), IpAddr::from(Ipv4Addr::LOCALHOST));
        let [one, other] = ["one", "other"].map(|name| Peers::new(directory.path().join(name)));
        drop(one.bind(&Linux, loopback).await.unwrap());
        let sending = tokio::net::UdpSocket::bind((loopback, 0)).await.unwrap();
        let receiving = other.bind(&Linux, loopback).await.unwrap();
        let address = SocketAddr::new(loopback, receiving.port().unwrap());
        sending.writable().await.unwrap();
        one.socket.send_replace(Some(Arc::new(sending)));
        one.send(NodeId(1), NodeId(2), address, &Message::Grant { nonce: 7 }).unwrap();
        let mut datagram = vec![0; MAX_DATAGRAM];
        let (length, _) = receiving.receive(&mut datagram).await.unwrap();
        datagram.truncate(length);
        assert!(other.open(&datagram).is_none());
        other.remember(NodeId(1), &Contact { address, key: one.key_for(NodeId(3)).unwrap() });
        assert!(other.open(&datagram).is_none(), "the key of another receiver");
        other.remember(NodeId(1), &Contact { address, key: one.key_for(NodeId(2)).unwrap() });

        let restarted = Peers::new(directory.path().join("other"));
        drop(restarted.bind(&Linux, loopback).await.unwrap());
        assert!(matches!(restarted.open(&datagram), Some((NodeId(1), Message::Grant { nonce: 7 }))));
        for position in 0..length {
            let mut changed = datagram.clone();
            changed[position] ^= 1;
            assert!(restarted.open(&changed).is_none() && restarted.open(&datagram[..position]).is_none(), "{position}");
        }
    }
}
