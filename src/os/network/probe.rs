//! Checks whether bridge networks work on this machine. It creates one in a network namespace that disappears with the thread.

use nix::sched::{CloneFlags, unshare};

use crate::bridge;
use crate::config::NetworkConfig;
use crate::error::{Attempt as _, NetworkError};
use crate::firewall::{Firewall, NftSupport};
use crate::namespace::in_thread;
use crate::netlink::Netlink;

pub fn check(config: NetworkConfig) -> Result<NftSupport, NetworkError> {
    config.check()?;
    in_thread(|| {
        match unshare(CloneFlags::CLONE_NEWNET) {
            Err(nix::Error::EPERM) => return Err(NetworkError::NotPermitted),
            other => other.attempt(|| "make a network namespace".to_owned())?,
        }
        let mut netlink = Netlink::open().attempt(|| "open a netlink socket".to_owned())?;
        bridge::ensure(&mut netlink, &config, None)?;
        let Some(firewall) = Firewall::new(&config) else { return Ok(NftSupport::Missing) };
        firewall.replace(&[])?;
        Ok(if firewall.has_maps { NftSupport::Full } else { NftSupport::WithoutMaps })
    })
}
