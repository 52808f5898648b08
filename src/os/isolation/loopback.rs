//! Sets up the loopback interface of a new network namespace, which is down at first.
#![allow(unsafe_code)] // The request that sets a device's flags has no safe wrapper in nix 0.31.

use std::io;
use std::net::UdpSocket;
use std::os::fd::AsRawFd as _;

use nix::libc;

/// Sets the interface `lo` up in this thread's network namespace.
pub(crate) fn bring_up() -> io::Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    // SAFETY: all fields may be zero.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(*b"lo") {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_UP | libc::IFF_RUNNING) as libc::c_short;
    // SAFETY: the request is of the type that its number names, and outlives the call.
    let done = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS, &raw const request) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
