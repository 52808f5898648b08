//! Captures the packets between the machines of a cluster, at the bridge that connects them.

use std::fs::File;
use std::io::Read as _;

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket, sockopt};

use super::Cluster;

/// The kernel keeps the packets until they are read.
pub struct Capture(File);

/// An IPv4 packet.
pub struct Packet {
    pub source: String,
    pub destination: String,
    pub is_udp: bool,
    pub destination_port: u16,
    pub bytes: Vec<u8>,
}

impl Cluster {
    pub fn capture(&self) -> Capture {
        let socket = self.lab.switch.run(|| {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            socket(AddressFamily::Packet, SockType::Datagram, flags, SockProtocol::EthAll).expect("a packet socket")
        });
        setsockopt(&socket, sockopt::RcvBufForce, &(128 << 20)).expect("a large buffer");
        Capture(socket.into())
    }
}

impl Capture {
    /// A packet is seen once at each port that it passes.
    pub fn packets(mut self) -> Vec<Packet> {
        let (mut packets, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
        while let Ok(length) = self.0.read(&mut buffer) {
            let bytes = buffer[..length].to_vec();
            // IPv4 without options.
            if length < 24 || bytes[0] != 0x45 {
                continue;
            }
            let address = |at: usize| std::net::Ipv4Addr::new(bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]).to_string();
            let (source, destination, destination_port) = (address(12), address(16), u16::from_be_bytes([bytes[22], bytes[23]]));
            packets.push(Packet { source, destination, is_udp: bytes[9] == 17, destination_port, bytes });
        }
        packets
    }
}
