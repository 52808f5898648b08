//! Tells a machine from a clone of its disk. Both have the same ids and keys, but each has its own boot.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::security::Identity;
use crate::{Node, Text};

/// The attribute with a node's [`BootId`]. Nodes outside a cluster and those of releases before 0.9 lack it.
pub const BOOT_ATTRIBUTE: &str = "unique.boot.id";

/// One data directory during one boot of one machine. A restart of the agent keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BootId(pub u128);

/// A machine that runs as a member of the cluster, or wants to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootClaim {
    /// That of its node, if it runs one.
    pub identity: Identity,
    pub boot: BootId,
    /// `ip:port` of its HTTP API.
    pub address: Text,
}

/// A machine that was refused because another one runs with its identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedClone {
    pub claim: BootClaim,
    /// The name of the original.
    pub name: Text,
}

impl fmt::Display for BootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Node {
    pub fn boot(&self) -> Option<BootId> {
        u128::from_str_radix(self.attributes.get(BOOT_ATTRIBUTE)?, 16).ok().map(BootId)
    }

    pub fn boot_claim(&self) -> Option<BootClaim> {
        Some(BootClaim { identity: Identity::client(self.id), boot: self.boot()?, address: self.http_address.clone() })
    }
}
