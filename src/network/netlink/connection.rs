//! A blocking connection to one of the kernel's netlink services.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

use super::message::{self, Message};

/// The kernel fills at most 32 KiB for each datagram.
const BUFFER: usize = 64 * 1024;

#[derive(Debug)]
pub struct Connection {
    socket: OwnedFd,
    sequence: u32,
    buffer: Vec<u8>,
}

impl Connection {
    /// Opens a connection to the network namespace of the calling thread. Other threads can use it later.
    pub fn open(service: SockProtocol) -> io::Result<Self> {
        let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, service)?;
        Ok(Self { socket, sequence: 0, buffer: vec![0; BUFFER] })
    }

    /// Sends a request, passes the payload of every response to `respond`, and returns when the kernel reports the end.
    pub fn exchange(&mut self, message: Message, mut respond: impl FnMut(&[u8])) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        send(self.socket.as_raw_fd(), &message.finish(self.sequence), MsgFlags::empty())?;
        loop {
            let length = recv(self.socket.as_raw_fd(), &mut self.buffer, MsgFlags::empty())?;
            for reply in message::replies(&self.buffer[..length]).filter(|reply| reply.sequence == self.sequence) {
                match i32::from(reply.kind) {
                    libc::NLMSG_DONE => return Ok(()),
                    libc::NLMSG_ERROR => return outcome(reply.payload),
                    _ => respond(reply.payload),
                }
            }
        }
    }
}

/// An error message with code 0 is an acknowledgement.
fn outcome(payload: &[u8]) -> io::Result<()> {
    let code = message::u32_at(payload, 0).unwrap_or_default().cast_signed();
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(-code)) }
}
