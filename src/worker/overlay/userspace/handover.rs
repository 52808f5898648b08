//! Replaces the tunnel's process without losing packets.
//!
//! The new process sends [`REQUEST`] to the control socket. The reply is a [`Handover`] with the UDP socket, the tun device and one end of
//! a channel. Sessions cannot be exported, and peers use the old ones until their handshakes with the new process are complete. So the new
//! process passes their datagrams through the channel for a while, and the old one decrypts them.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::socket::{setsockopt, sockopt};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};

use super::udp::{SOCKET_BUFFER, Udp};
use super::{Engine, Joiner, Output, SOCKET, TIMEOUT};
use pannier_helper::message;
use pannier_network::wireguard::{DeviceChange, PeerState};
use pannier_util::unix_socket;

pub const REQUEST: &[u8] = b"\n";

/// This is long enough to repeat a lost handshake twice.
const OVERLAP: Duration = Duration::from_secs(12);

/// The first byte of a WireGuard message with a packet.
const DATA: u8 = 4;

/// Processes of different releases exchange this.
#[derive(Serialize, Deserialize)]
struct Handover {
    configuration: DeviceChange,
    peers: Vec<PeerState>,
}

/// The replaced process. It ends when this is dropped.
pub struct Predecessor {
    channel: Socket,
    pub until: Instant,
}

impl Predecessor {
    pub fn replace(engine: &mut Engine, output: &mut Output) -> io::Result<(Udp, File, Self)> {
        let mut stream = unix_socket::connect(Path::new("."), SOCKET, TIMEOUT)?;
        stream.write_all(REQUEST)?;
        let (Handover { configuration, peers }, descriptors) = message::receive_blocking(&stream)?;
        let [udp, tun, channel] = <[OwnedFd; 3]>::try_from(descriptors).map_err(|_| io::ErrorKind::InvalidData)?;
        // The default size only holds fewer packets.
        let _ = setsockopt(&channel, sockopt::SndBufForce, &SOCKET_BUFFER);
        engine.apply(&configuration);
        engine.resume(peers, output);
        Ok((Udp::inherit(udp.into())?, tun.into(), Self { channel: channel.into(), until: Instant::now() + OVERLAP }))
    }

    pub fn offer(&self, datagram: &[u8]) {
        if datagram.first() == Some(&DATA) {
            // What does not fit is lost, as on any network.
            let _ = self.channel.send_with_flags(datagram, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL);
        }
    }
}

/// The old process answers the request, and decrypts until its successor closes the channel.
pub fn give(successor: &UnixStream, udp: Udp, mut tun: &File, mut engine: Engine, buffer: &mut [u8]) -> io::Result<()> {
    let (mut channel, other_end) = Socket::pair(Domain::UNIX, Type::SEQPACKET, None)?;
    let handover = Handover { configuration: engine.configuration(), peers: engine.peers() };
    message::send_blocking(successor, &handover, &[udp.as_fd(), tun.as_fd(), other_end.as_fd()])?;
    drop((udp, other_end));
    let (mut joiner, mut write) = (Joiner::default(), |frame: &[u8]| drop(tun.write(frame)));
    while let Ok(length @ 1..) = channel.read(buffer) {
        let mut output = Output::default();
        engine.receive((Ipv4Addr::UNSPECIFIED, 0).into(), &buffer[..length], &mut output);
        output.packets.iter().for_each(|packet| joiner.push(packet, &mut write));
        joiner.flush(&mut write);
    }
    Ok(())
}
