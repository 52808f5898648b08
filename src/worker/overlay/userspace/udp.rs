//! The tunnel's UDP socket. Datagrams of one size and peer pass through the kernel as one packet (GSO and GRO).

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};

use nix::errno::Errno;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt};
use socket2::{Domain, Socket, Type};

use super::engine::{Datagram, Sending};

/// In bytes. The buffers must hold what arrives while the process waits for a processor.
pub const SOCKET_BUFFER: usize = 4 << 20;

/// The kernel's limits for one call.
const MAX_SEGMENTS: usize = 64;
const MAX_BYTES: usize = 65_000;

pub struct Udp {
    socket: Socket,
    /// Such a socket also serves IPv4.
    is_ipv6: bool,
}

impl Udp {
    pub fn bind(port: u16) -> io::Result<Self> {
        let (socket, any): (Socket, IpAddr) = match Socket::new(Domain::IPV6, Type::DGRAM.nonblocking(), None) {
            Ok(socket) => {
                socket.set_only_v6(false)?;
                (socket, Ipv6Addr::UNSPECIFIED.into())
            }
            Err(_) => (Socket::new(Domain::IPV4, Type::DGRAM.nonblocking(), None)?, Ipv4Addr::UNSPECIFIED.into()),
        };
        socket.bind(&SocketAddr::new(any, port).into())?;
        // The tunnel works without these options, only slower.
        let _ = setsockopt(&socket, sockopt::UdpGroSegment, &true);
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BUFFER);
        let _ = setsockopt(&socket, sockopt::SndBufForce, &SOCKET_BUFFER);
        Ok(Self { socket, is_ipv6: any.is_ipv6() })
    }

    pub fn inherit(socket: Socket) -> io::Result<Self> {
        Ok(Self { is_ipv6: socket.local_addr()?.is_ipv6(), socket })
    }

    /// Returns the sender and its datagrams. `None`: nothing has arrived.
    pub fn receive<'a>(&self, buffer: &'a mut [u8]) -> Option<(SocketAddr, std::slice::Chunks<'a, u8>)> {
        let mut control = nix::cmsg_space!(libc::c_int);
        let mut parts = [IoSliceMut::new(buffer)];
        let message = recvmsg::<SockaddrStorage>(self.socket.as_raw_fd(), &mut parts, Some(&mut control[..]), MsgFlags::empty()).ok()?;
        let segment_size = |option| if let ControlMessageOwned::UdpGroSegments(size) = option { usize::try_from(size).ok() } else { None };
        let (length, address) = (message.bytes, message.address?);
        let size = message.cmsgs().ok()?.find_map(segment_size).unwrap_or(length);
        let from = match address.as_sockaddr_in6() {
            Some(address) => SocketAddr::new(address.ip().to_canonical(), address.port()),
            None => address.as_sockaddr_in().map(|address| SocketAddr::new(address.ip().into(), address.port()))?,
        };
        Some((from, buffer[..length].chunks(size.max(1))))
    }

    /// What cannot be sent is lost, as on any network.
    pub fn send(&self, mut datagrams: &[Datagram]) {
        while let Some(Datagram { to, bytes, sending }) = datagrams.first() {
            let (size, mut parts) = (bytes.len(), Vec::new());
            let fitting = datagrams.iter().take((MAX_BYTES / size.max(1)).clamp(1, MAX_SEGMENTS));
            for next in fitting.take_while(|next| next.to == *to && next.sending == *sending && next.bytes.len() <= size) {
                parts.push(IoSlice::new(&next.bytes));
                // Only the last one may be shorter.
                if next.bytes.len() < size || *sending == Sending::Alone {
                    break;
                }
            }
            datagrams = &datagrams[parts.len()..];
            // The kernel refuses segments that need fragments, and some interfaces refuse all.
            if parts.len() == 1 || self.send_to(*to, &parts, Some(size as u16)).is_err_and(|error| error != Errno::EAGAIN) {
                for part in parts.chunks(1) {
                    let _ = self.send_to(*to, part, None);
                }
            }
        }
    }

    fn send_to(&self, to: SocketAddr, parts: &[IoSlice<'_>], segment_size: Option<u16>) -> nix::Result<usize> {
        let to = match to {
            SocketAddr::V4(to) if self.is_ipv6 => SocketAddr::new(to.ip().to_ipv6_mapped().into(), to.port()),
            other => other,
        };
        let option = segment_size.as_ref().map(ControlMessage::UdpGsoSegments);
        sendmsg(self.socket.as_raw_fd(), parts, option.as_slice(), MsgFlags::empty(), Some(&SockaddrStorage::from(to)))
    }
}

impl AsFd for Udp {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
