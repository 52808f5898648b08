use std::net::UdpSocket;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};

use super::*;
use crate::keys::public_key;
use crate::userspace::udp::Udp;
use pannier_util::skipped::skipped;

fn endpoint(node: u8) -> SocketAddr {
    ([192, 0, 2, node], 4649).into()
}

fn key(node: u8) -> Key {
    public_key([node; 32]).0
}

/// Node `n` has the block 10.72.n.0/24.
fn engine(node: u8, peers: &[u8]) -> Engine {
    let block = |peer: u8| Ipv4Net::new(Ipv4Addr::new(10, 72, peer, 0), 24).unwrap();
    let peer = |peer: &u8| PeerChange { key: key(*peer), endpoint: Some(endpoint(*peer)), blocks: Some(vec![block(*peer)]) };
    let settings = Some(DeviceSettings { private_key: [node; 32], port: 4649, mtu: 1420 });
    let mut engine = Engine::default();
    engine.apply(&DeviceChange { settings, removed: Vec::new(), peers: peers.iter().map(peer).collect() });
    engine
}

fn packet(from: u8, to: u8) -> Vec<u8> {
    vec![0x45, 0, 0, 21, 0, 0, 0, 0, 64, 17, 0, 0, 10, 72, from, 2, 10, 72, to, 2, 99]
}

fn send(engine: &mut Engine, packet: &[u8]) -> Vec<u8> {
    let mut output = Output::default();
    engine.send(packet.into(), &mut output);
    output.datagrams.remove(0).bytes.to_vec()
}

/// Returns the replies and the decrypted packets.
fn receive(engine: &mut Engine, from: u8, datagram: &[u8]) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
    let mut output = Output::default();
    engine.receive(endpoint(from), datagram, &mut output);
    (
        output.datagrams.iter().map(|datagram| datagram.bytes.to_vec()).collect(),
        output.packets.iter().map(|packet| packet.to_vec()).collect(),
    )
}

/// Nodes 1 and 2 after a handshake. Node 2 also knows node 3.
fn connected() -> (Engine, Engine) {
    let (mut one, mut two) = (engine(1, &[2]), engine(2, &[1, 3]));
    let response = receive(&mut two, 1, &send(&mut one, &packet(1, 2))).0.remove(0);
    let arrived: Vec<_> = receive(&mut one, 2, &response).0.iter().flat_map(|datagram| receive(&mut two, 1, datagram).1).collect();
    assert_eq!(arrived, [packet(1, 2)], "the packet has waited for the handshake");
    (one, two)
}

#[test]
fn a_peer_is_followed_to_a_new_address_but_not_by_a_replay() {
    let (mut one, mut two) = connected();
    let datagram = send(&mut one, &packet(1, 2));
    assert_eq!(receive(&mut two, 7, &datagram).1, [packet(1, 2)]);
    assert!(receive(&mut two, 8, &datagram).1.is_empty());
    let mut changed = send(&mut one, &packet(1, 2));
    changed[20] ^= 1;
    assert!(receive(&mut two, 9, &changed).1.is_empty());
    assert_eq!(two.peers().iter().find(|peer| peer.key == key(1)).unwrap().endpoint, Some(endpoint(7)));
}

#[test]
fn a_peer_may_send_only_from_its_blocks_and_only_until_it_is_removed() {
    let (mut one, mut two) = connected();
    for source in [2, 3, 4] {
        assert!(receive(&mut two, 1, &send(&mut one, &packet(source, 2))).1.is_empty());
    }
    two.apply(&DeviceChange { removed: vec![key(1)], ..DeviceChange::default() });
    for datagram in [send(&mut one, &packet(1, 2)), send(&mut engine(1, &[2]), &packet(1, 2))] {
        assert_eq!(receive(&mut two, 1, &datagram), (Vec::new(), Vec::new()));
    }
}

#[test]
fn many_handshakes_from_one_address_get_cookies() {
    let (mut two, first) = (engine(2, &[1]), send(&mut engine(1, &[2]), &packet(1, 2)));
    let kinds: Vec<u8> = (0..=HANDSHAKES_PER_SECOND).flat_map(|_| receive(&mut two, 1, &first).0).map(|reply| reply[0]).collect();
    assert_eq!(kinds, [2, 3], "one response, nothing for the replays, and then a cookie");
}

#[test]
fn pings_leave_alone_and_other_packets_in_batches() {
    const UDP: u8 = 17;
    // With this option a batch arrives on the loopback interface in one piece.
    let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
    if setsockopt(&receiver, sockopt::UdpGroSegment, &true).is_err() {
        return skipped("batches of datagrams need Linux 5.0");
    }
    receiver.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let (mut one, mut output) = (connected().0, Output::default());
    let peer = PeerChange { key: key(2), endpoint: receiver.local_addr().ok(), blocks: None };
    one.apply(&DeviceChange { peers: vec![peer], ..DeviceChange::default() });
    for protocol in [UDP, UDP, UDP, ICMP, ICMP, ICMP, UDP, UDP] {
        let mut packet = packet(1, 2);
        packet[9] = protocol;
        one.send(packet.as_slice().into(), &mut output);
    }
    Udp::bind(0).unwrap().send(&output.datagrams);
    for count in [3, 1, 1, 1, 2] {
        assert_eq!(receiver.recv(&mut [0; 1024]).unwrap(), count * output.datagrams[0].bytes.len());
    }
}
