//! Calls of the kernel that have no safe wrapper.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::fs::OpenOptionsExt as _;

use libc::c_int;
use nix::errno::Errno;

const INT: libc::socklen_t = size_of::<c_int>() as libc::socklen_t;

/// Creates or attaches to a tun device that stays when it is closed, so that its routes outlast a crash. Every packet has a header of
/// virtio, and TCP over IPv4 comes in large packets without checksums.
pub fn open_tun(name: &str) -> io::Result<File> {
    let tun = File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun")?;
    // An `ifreq`: the name, and the flags.
    let mut request = [0u8; size_of::<libc::ifreq>()];
    request.iter_mut().zip(name.bytes().take(libc::IFNAMSIZ - 1)).for_each(|(slot, byte)| *slot = byte);
    let flags = (libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_VNET_HDR) as u16;
    request[libc::IFNAMSIZ..][..2].copy_from_slice(&flags.to_ne_bytes());
    // SAFETY: the kernel reads and writes one `ifreq`, and the buffer has its size.
    Errno::result(unsafe { libc::ioctl(tun.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) })?;
    // SAFETY: the argument is a number.
    Errno::result(unsafe { libc::ioctl(tun.as_raw_fd(), libc::TUNSETOFFLOAD, libc::c_ulong::from(libc::TUN_F_CSUM | libc::TUN_F_TSO4)) })?;
    set_persistent(&tun, true)?;
    Ok(tun)
}

pub fn set_persistent(tun: &File, stays: bool) -> io::Result<()> {
    // SAFETY: the argument is a number.
    Errno::result(unsafe { libc::ioctl(tun.as_raw_fd(), libc::TUNSETPERSIST, libc::c_ulong::from(stays)) })?;
    Ok(())
}

/// Lets a socket of IPv4 send whole packets up to the interface's MTU, whatever the route's MTU is.
pub fn ignore_path_mtu(socket: &impl AsFd) -> io::Result<()> {
    let (socket, mode): (c_int, c_int) = (socket.as_fd().as_raw_fd(), libc::IP_PMTUDISC_PROBE);
    // SAFETY: the kernel reads one `c_int`.
    Errno::result(unsafe { libc::setsockopt(socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, (&raw const mode).cast(), INT) })?;
    Ok(())
}

/// The MTU of the path of a connected socket.
pub fn path_mtu(socket: &impl AsFd, is_ipv4: bool) -> io::Result<c_int> {
    let (level, name) = if is_ipv4 { (libc::IPPROTO_IP, libc::IP_MTU) } else { (libc::IPPROTO_IPV6, libc::IPV6_MTU) };
    let (mut mtu, mut length): (c_int, _) = (0, INT);
    // SAFETY: the kernel writes at most `length` bytes, which is the size of `mtu`.
    Errno::result(unsafe { libc::getsockopt(socket.as_fd().as_raw_fd(), level, name, (&raw mut mtu).cast(), &raw mut length) })?;
    Ok(mtu)
}
