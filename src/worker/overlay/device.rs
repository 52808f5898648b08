//! What encrypts: the kernel's WireGuard where it exists, otherwise a process.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;

use crate::INTERFACE;
use crate::userspace::Process;
use pannier_model::cluster_network::TunnelKind;
use pannier_network::TunnelLink;
use pannier_network::wireguard::{DeviceChange, DeviceState, WireGuard};

/// This file says that the interface belongs to the directory. Another agent on the machine, such as `-dev`, must leave it alone.
const OWNS_INTERFACE: &str = "owns-interface";

/// Dropping it leaves the device working.
pub enum Device {
    Kernel(WireGuard),
    UserSpace(Process),
}

impl Device {
    /// Adopts the device that exists, or creates one.
    pub fn open(directory: &Path, port: u16, on_spawn: &dyn Fn(u32)) -> io::Result<(Self, TunnelLink)> {
        if TunnelLink::find(INTERFACE)?.is_none() {
            // A process whose interface was deleted may not have noticed it yet.
            remove(directory)?;
            TunnelLink::create_wireguard(INTERFACE)?;
        }
        let device = match TunnelLink::find(INTERFACE)? {
            Some(link) if link.is_wireguard => Self::Kernel(WireGuard::open(link.index)?),
            _ => Self::UserSpace(Process::adopt_or_spawn(directory, port, on_spawn)?),
        };
        File::create(directory.join(OWNS_INTERFACE))?;
        Ok((device, TunnelLink::find(INTERFACE)?.ok_or(io::ErrorKind::NotFound)?))
    }

    pub fn kind(&self) -> TunnelKind {
        match self {
            Self::Kernel(_) => TunnelKind::Kernel,
            Self::UserSpace(_) => TunnelKind::UserSpace,
        }
    }

    pub fn apply(&mut self, change: &DeviceChange) -> io::Result<()> {
        match self {
            Self::Kernel(kernel) => kernel.apply(change),
            Self::UserSpace(process) => process.exchange(change).map(drop),
        }
    }

    pub fn state(&mut self) -> io::Result<DeviceState> {
        match self {
            Self::Kernel(kernel) => kernel.state(),
            Self::UserSpace(process) => process.exchange(&DeviceChange::default()).map(|reply| reply.state),
        }
    }

    /// Becomes readable when the process ends.
    pub fn end(&self) -> Option<BorrowedFd<'_>> {
        match self {
            Self::Kernel(_) => None,
            Self::UserSpace(process) => Some(process.as_fd()),
        }
    }
}

pub fn exists(directory: &Path) -> bool {
    directory.join(OWNS_INTERFACE).exists()
}

/// Ends the process, and deletes the interface with its routes.
pub fn remove(directory: &Path) -> io::Result<()> {
    if let Ok(mut process) = Process::connect(directory) {
        process.kill();
    }
    if !exists(directory) {
        return Ok(());
    }
    TunnelLink::delete(INTERFACE)?;
    fs::remove_file(directory.join(OWNS_INTERFACE))
}
