//! Tap interfaces, which connect virtual machines.
#![allow(unsafe_code)] // Taps are configured by ioctls.

use std::ffi::{c_char, c_short, c_ulong};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;

const DEVICE: &str = "/dev/net/tun";

// Missing in `libc`.
const TUNSETIFF: c_ulong = 0x4004_54ca;
const TUNSETPERSIST: c_ulong = 0x4004_54cb;
const TUNSETOWNER: c_ulong = 0x4004_54cc;

/// Creates a persistent tap in the calling thread's namespace. Processes of the user `owner` can attach to it. An existing tap gets the new owner,
/// unless a process is attached to it.
pub fn create(name: &str, owner: u32) -> io::Result<()> {
    let device = OpenOptions::new().read(true).write(true).open(DEVICE)?;
    // SAFETY: all zeros are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    // The name must end with a zero byte.
    for (target, byte) in request.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(name.bytes()) {
        *target = c_char::from_ne_bytes([byte]);
    }
    request.ifr_ifru.ifru_flags = c_short::try_from(libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR).unwrap_or_default();
    match call(&device, TUNSETIFF, &raw const request as c_ulong) {
        Err(Errno::EBUSY) => return Ok(()),
        other => other?,
    }
    call(&device, TUNSETOWNER, owner.into())?;
    // Without this, closing the descriptor would delete the interface.
    Ok(call(&device, TUNSETPERSIST, 1)?)
}

fn call(device: &File, request: c_ulong, argument: c_ulong) -> Result<(), Errno> {
    // SAFETY: each request takes a number or the address of a structure that outlives the call.
    Errno::result(unsafe { libc::ioctl(device.as_raw_fd(), request, argument) }).map(drop)
}
