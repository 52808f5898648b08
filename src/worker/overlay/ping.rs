//! Pings inside the tunnel. The peer's kernel answers them, also while its agent is away.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Protocol, Socket, Type};

use crate::userspace::checksum;
use crate::{INTERFACE, sys};
use pannier_util::random::random_u128;

/// The size of a ping that only checks the path, with the IP header.
pub const SMALL: u16 = (IP_HEADER + MESSAGE) as u16;

const IP_HEADER: usize = 20;

/// The header of ICMP, a mark of this socket, and the time of sending.
const MESSAGE: usize = 24;

const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;

/// The pings of a check of the MTU leave and return at once, for many peers.
const SOCKET_BUFFER: usize = 2 << 20;

/// A peer is silent if it answers none of this many pings, which are sent at this interval.
const TRIES: u32 = 4;
const TRY_INTERVAL: Duration = Duration::from_millis(250);

pub struct Answer {
    pub from: Ipv4Addr,
    pub size: u16,
    pub round_trip: Duration,
}

pub struct Pinger {
    socket: Socket,
    mark: [u8; 8],
    epoch: Instant,
}

impl Pinger {
    pub fn open(source: Ipv4Addr) -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(Protocol::ICMPV4))?;
        socket.bind_device(Some(INTERFACE.as_bytes()))?;
        socket.bind(&SocketAddrV4::new(source, 0).into())?;
        sys::ignore_path_mtu(&socket)?;
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BUFFER);
        let _ = setsockopt(&socket, sockopt::SndBufForce, &SOCKET_BUFFER);
        Ok(Self { socket, mark: (random_u128() as u64).to_ne_bytes(), epoch: Instant::now() })
    }

    /// A ping that cannot be sent counts as lost.
    pub fn send(&self, to: Ipv4Addr, size: u16) {
        let mut message = vec![0; usize::from(size.max(SMALL)) - IP_HEADER];
        message[0] = ECHO_REQUEST;
        message[8..16].copy_from_slice(&self.mark);
        message[16..24].copy_from_slice(&(self.epoch.elapsed().as_micros() as u64).to_ne_bytes());
        let sum = !checksum::sum(&[&message]);
        message[2..4].copy_from_slice(&sum.to_ne_bytes());
        let _ = self.socket.send_to(&message, &SocketAddrV4::new(to, 0).into());
    }

    /// The answers that have arrived. A flood of other ICMP messages cannot keep the caller here.
    pub fn receive(&self) -> Vec<Answer> {
        let (mut answers, mut packet) = (Vec::new(), [0; IP_HEADER + MESSAGE]);
        for _ in 0..1024 {
            let Ok(length) = (&self.socket).read(&mut packet) else { break };
            if length == packet.len() {
                answers.extend(self.parse(&packet));
            }
        }
        answers
    }

    /// Pings the addresses, and returns those that do not answer. Blocks for up to a second.
    pub fn silent(&self, mut waiting: Vec<Ipv4Addr>) -> Vec<Ipv4Addr> {
        for _ in 0..TRIES {
            waiting.iter().for_each(|address| self.send(*address, SMALL));
            let deadline = Instant::now() + TRY_INTERVAL;
            while let Some(left) = deadline.checked_duration_since(Instant::now()).filter(|_| !waiting.is_empty()) {
                let _ = poll(&mut [PollFd::new(self.as_fd(), PollFlags::POLLIN)], u16::try_from(left.as_millis() + 1).unwrap_or(u16::MAX));
                for answer in self.receive() {
                    waiting.retain(|address| *address != answer.from);
                }
            }
        }
        waiting
    }

    fn parse(&self, packet: &[u8; IP_HEADER + MESSAGE]) -> Option<Answer> {
        let message = &packet[IP_HEADER..];
        if message[0] != ECHO_REPLY || message[8..16] != self.mark {
            return None;
        }
        let sent_at = Duration::from_micros(u64::from_ne_bytes(*message.last_chunk()?));
        Some(Answer {
            from: Ipv4Addr::new(packet[12], packet[13], packet[14], packet[15]),
            size: u16::from_be_bytes([packet[2], packet[3]]),
            round_trip: self.epoch.elapsed().checked_sub(sent_at)?,
        })
    }
}

impl AsFd for Pinger {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
