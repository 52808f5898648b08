//! Resource limits of processes.
#![allow(unsafe_code)] // nix 0.31 does not know all of the resources.

use nix::libc;
use serde::{Deserialize, Serialize};

/// A resource limit. Child processes inherit it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RlimitPlan {
    pub resource: Resource,
    pub soft: u64,
    pub hard: u64,
}

impl RlimitPlan {
    pub const UNLIMITED: u64 = libc::RLIM_INFINITY;

    /// Lowers the limit to the hard limit of this process, for processes that may not raise their limits.
    pub(crate) fn within_own(self) -> Self {
        let mut own = libc::rlimit64 { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: writes to `own`, which outlives the call.
        if unsafe { libc::getrlimit64(self.resource.number(), &raw mut own) } < 0 {
            return self;
        }
        Self { soft: self.soft.min(own.rlim_max), hard: self.hard.min(own.rlim_max), ..self }
    }
}

/// The names are those of `docker run --ulimit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Resource {
    Core,
    Cpu,
    Data,
    Fsize,
    Locks,
    Memlock,
    Msgqueue,
    Nice,
    Nofile,
    Nproc,
    Rss,
    Rtprio,
    Rttime,
    Sigpending,
    Stack,
}

impl Resource {
    const ALL: [(&'static str, Self, u32); 15] = [
        ("core", Self::Core, libc::RLIMIT_CORE),
        ("cpu", Self::Cpu, libc::RLIMIT_CPU),
        ("data", Self::Data, libc::RLIMIT_DATA),
        ("fsize", Self::Fsize, libc::RLIMIT_FSIZE),
        ("locks", Self::Locks, libc::RLIMIT_LOCKS),
        ("memlock", Self::Memlock, libc::RLIMIT_MEMLOCK),
        ("msgqueue", Self::Msgqueue, libc::RLIMIT_MSGQUEUE),
        ("nice", Self::Nice, libc::RLIMIT_NICE),
        ("nofile", Self::Nofile, libc::RLIMIT_NOFILE),
        ("nproc", Self::Nproc, libc::RLIMIT_NPROC),
        ("rss", Self::Rss, libc::RLIMIT_RSS),
        ("rtprio", Self::Rtprio, libc::RLIMIT_RTPRIO),
        ("rttime", Self::Rttime, libc::RLIMIT_RTTIME),
        ("sigpending", Self::Sigpending, libc::RLIMIT_SIGPENDING),
        ("stack", Self::Stack, libc::RLIMIT_STACK),
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, ..)| *known == name).map(|(_, resource, _)| *resource)
    }

    pub fn name(self) -> &'static str {
        self.entry().0
    }

    /// The kernel's number for the resource.
    pub(crate) fn number(self) -> u32 {
        self.entry().2
    }

    fn entry(self) -> &'static (&'static str, Self, u32) {
        // `ALL` is in the order of the variants; a test checks this.
        &Self::ALL[self as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_belong_together() {
        for (name, resource, number) in Resource::ALL {
            assert_eq!((resource.name(), resource.number(), Resource::from_name(name)), (name, number, Some(resource)));
        }
        assert_eq!(Resource::from_name("files"), None);
    }
}
