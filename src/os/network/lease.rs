//! Records the address and the published ports of each allocation. Each has its own small file, so that a crash loses nothing and a removal
//! leaves nothing behind.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::aliases::{Aliases, Member};
use crate::error::{Attempt as _, NetworkError};
use crate::request::PortMapping;
use pannier_util::atomic_file::{self, Durability, Mode};

/// The directory below the state directory.
pub(crate) const DIRECTORY: &str = "leases";

/// Stores the address that was assigned last. A freed address is reused as late as possible, because peers may still send packets to it.
const LAST: &str = "last-address";

/// The address and the ports of one allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub address: Ipv4Addr,
    pub ports: Vec<PortMapping>,
    /// Addresses of virtual machines, by name.
    #[serde(default)]
    pub guests: BTreeMap<String, Ipv4Addr>,
    /// The namespace of the allocation's job. Set if and only if the addresses are in the cluster network.
    #[serde(default)]
    pub job_namespace: Option<String>,
    /// For an allocation on the bridge: an address of the cluster network that the node translates to and from its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mapped: Option<Ipv4Addr>,
    /// The namespace of the job, also outside the cluster network. Releases before 0.17 did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_namespace: Option<String>,
}

/// Where addresses are taken from.
#[derive(Debug, Clone, Copy)]
pub enum Pool<'a> {
    Bridge(Ipv4Net),
    /// The node's blocks of the cluster network.
    Cluster(&'a [Ipv4Net]),
}

/// The leases of a node, by allocation.
#[derive(Debug)]
pub struct Leases {
    directory: PathBuf,
    by_alloc: BTreeMap<String, Lease>,
    last: Option<Ipv4Addr>,
    pub aliases: Aliases,
}

impl Pool<'_> {
    fn contains(self, address: Ipv4Addr) -> bool {
        match self {
            Self::Bridge(subnet) => subnet.contains(&address),
            Self::Cluster(blocks) => blocks.iter().any(|block| block.contains(&address)),
        }
    }
}

impl Lease {
    pub fn is_routed(&self) -> bool {
        self.job_namespace.is_some()
    }

    /// Its own address, then those of its virtual machines.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        [self.address].into_iter().chain(self.guests.values().copied())
    }
}

impl Leases {
    /// Reads the leases of an earlier agent. An unreadable file was truncated by a power failure, which also ended the allocation's
    /// network, so it is ignored.
    pub fn load(state_dir: &Path) -> Result<Self, NetworkError> {
        let directory = state_dir.join(DIRECTORY);
        let context = || format!("read the leases in {}", directory.display());
        fs::create_dir_all(&directory).attempt(context)?;
        let mut by_alloc = BTreeMap::new();
        for entry in fs::read_dir(&directory).attempt(context)? {
            let path = entry.attempt(context)?.path();
            if atomic_file::is_temporary(&path) {
                fs::remove_file(&path).attempt(context)?;
                continue;
            }
            let Some(alloc) = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(".json")) else { continue };
            match serde_json::from_slice(&fs::read(&path).attempt(context)?) {
                Ok(lease) => {
                    by_alloc.insert(alloc.to_owned(), lease);
                }
                Err(error) => tracing::warn!(path = %path.display(), %error, "ignoring an unreadable lease of an address"),
            }
        }
        let last = fs::read_to_string(directory.join(LAST)).ok().and_then(|text| text.parse().ok());
        let aliases = Aliases::load(state_dir, &|alloc| by_alloc.contains_key(alloc))?;
        Ok(Self { directory, by_alloc, last, aliases })
    }

    /// Reads a single lease, for the proxy process.
    pub fn read(state_dir: &Path, alloc: &str) -> io::Result<Lease> {
        let text = fs::read(state_dir.join(DIRECTORY).join(format!("{alloc}.json")))?;
        Ok(serde_json::from_slice(&text)?)
    }

    /// The addresses in the readable leases. Changes nothing, so another process may be using them.
    pub fn addresses(state_dir: &Path) -> Vec<Ipv4Addr> {
        let files = fs::read_dir(state_dir.join(DIRECTORY)).into_iter().flatten().flatten();
        files.filter_map(|file| serde_json::from_slice::<Lease>(&fs::read(file.path()).ok()?).ok()).map(|lease| lease.address).collect()
    }

    pub fn get(&self, alloc: &str) -> Option<&Lease> {
        self.by_alloc.get(alloc)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &Lease)> {
        self.by_alloc.iter()
    }

    /// The address that `alloc` has or will get. Else one of `job`, whose networks must all be of the same kind.
    pub fn address_near(&self, alloc: &str, job: Option<&str>) -> Option<Ipv4Addr> {
        self.get(alloc).map(|lease| lease.address).or_else(|| self.aliases.address_of(alloc)).or_else(|| self.aliases.address_of_job(job?))
    }

    /// The other allocation that publishes a port which overlaps with `mapping`.
    pub fn publisher(&self, mapping: &PortMapping, alloc: &str) -> Option<&str> {
        let mut others = self.by_alloc.iter().filter(|(other, _)| *other != alloc);
        others.find(|(_, lease)| lease.ports.iter().any(|port| port.overlaps(mapping))).map(|(other, _)| other.as_str())
    }

    /// Assigns an address of `pool` to `alloc`, or keeps its current one, and records its ports. If it has joined a job, the aliases
    /// of all that have joined are published.
    pub fn assign(&mut self, alloc: &str, ports: &[PortMapping], job_namespace: &str, pool: Pool<'_>) -> Result<Lease, NetworkError> {
        // Names that cannot be written must not stop a network that has none.
        if self.aliases.address_of(alloc).is_some() {
            self.aliases.publish()?;
        }
        let (address, guests) = match self.by_alloc.get(alloc) {
            Some(lease) if lease.ports == ports => return Ok(lease.clone()),
            Some(lease) => (lease.address, lease.guests.clone()),
            None => (self.aliases.address_of(alloc).map_or_else(|| self.new_address(pool), Ok)?, BTreeMap::new()),
        };
        let owner_namespace = (!job_namespace.is_empty()).then(|| job_namespace.to_owned());
        let job_namespace = matches!(pool, Pool::Cluster(_)).then(|| job_namespace.to_owned());
        let mapped = self.by_alloc.get(alloc).and_then(|lease| lease.mapped);
        self.note(alloc, Lease { address, ports: ports.to_vec(), guests, job_namespace, mapped, owner_namespace })
    }

    /// Gives addresses of `blocks` to the members of named networks that are on the bridge, so that other nodes reach them without a
    /// restart. Their own rules keep strangers out. Without blocks, they lose those addresses.
    pub fn map_to(&mut self, blocks: &[Ipv4Net]) -> Result<(), NetworkError> {
        let on_bridge = self.by_alloc.iter().filter(|(alloc, lease)| !lease.is_routed() && self.aliases.is_separated(alloc));
        let is_right = |lease: &Lease| lease.mapped.map_or(blocks.is_empty(), |own| blocks.iter().any(|block| block.contains(&own)));
        let outdated: Vec<_> =
            on_bridge.filter(|(_, lease)| !is_right(lease)).map(|(alloc, lease)| (alloc.clone(), lease.clone())).collect();
        for (alloc, lease) in outdated {
            let mapped = (!blocks.is_empty()).then(|| self.new_address(Pool::Cluster(blocks))).transpose()?;
            self.note(&alloc, Lease { mapped, ..lease })?;
        }
        self.aliases.mapped = self.by_alloc.values().filter_map(|lease| Some((lease.address, lease.mapped?))).collect();
        Ok(())
    }

    /// Gives `alloc` an address for [`Self::assign`], and returns the names of its job. That is the address of its name, if it is free.
    pub fn join(&mut self, alloc: &str, member: &Member, pool: Pool<'_>) -> Result<Vec<(String, Ipv4Addr)>, NetworkError> {
        // The cluster network may have been turned on or off since the job's last instance.
        self.aliases.drop_dormant(|job, address| job == member.job && !pool.contains(address));
        let address = match self.address_near(alloc, None).or_else(|| self.aliases.free_reservation(member)) {
            Some(address) => address,
            None => self.new_address(pool)?,
        };
        let groups = self.aliases.join(alloc, member, address);
        for group in &groups {
            let address = self.choose_address(pool)?;
            self.aliases.reserve(&member.job, group, address);
        }
        if !groups.is_empty() {
            self.store_last()?;
        }
        self.aliases.update_addresses();
        Ok(self.aliases.names_of_job(&member.job, alloc))
    }

    /// Returns the lease of `alloc` and the address of one of its virtual machines, which is assigned first if necessary. `None`: `alloc` has no
    /// lease.
    pub fn assign_guest(&mut self, alloc: &str, guest: &str, pool: Pool<'_>) -> Result<Option<(Lease, Ipv4Addr)>, NetworkError> {
        let Some(mut lease) = self.by_alloc.get(alloc).cloned() else { return Ok(None) };
        if let Some(address) = lease.guests.get(guest).copied() {
            return Ok(Some((lease, address)));
        }
        let address = self.new_address(pool)?;
        lease.guests.insert(guest.to_owned(), address);
        Ok(Some((self.note(alloc, lease)?, address)))
    }

    fn note(&mut self, alloc: &str, lease: Lease) -> Result<Lease, NetworkError> {
        let text = serde_json::to_vec(&lease).map_err(io::Error::from);
        let written = text.and_then(|text| write_atomically(&self.file(alloc), &text));
        written.attempt(|| format!("write {}", self.file(alloc).display()))?;
        self.by_alloc.insert(alloc.to_owned(), lease.clone());
        Ok(lease)
    }

    /// Removes the lease of `alloc`. Does nothing if there is none. [`Aliases::publish`] has to follow.
    pub fn release(&mut self, alloc: &str) -> Result<(), NetworkError> {
        match fs::remove_file(self.file(alloc)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(error).attempt(|| format!("remove {}", self.file(alloc).display()));
            }
            _ => {}
        }
        self.by_alloc.remove(alloc);
        self.aliases.leave(alloc);
        Ok(())
    }

    fn new_address(&mut self, pool: Pool<'_>) -> Result<Ipv4Addr, NetworkError> {
        let address = self.choose_address(pool)?;
        self.store_last()?;
        Ok(address)
    }

    fn store_last(&self) -> Result<(), NetworkError> {
        let Some(address) = self.last else { return Ok(()) };
        let path = self.directory.join(LAST);
        write_atomically(&path, address.to_string().as_bytes()).attempt(|| format!("write {}", path.display()))
    }

    fn choose_address(&mut self, pool: Pool<'_>) -> Result<Ipv4Addr, NetworkError> {
        let used = self.by_alloc.values().flat_map(|lease| lease.addresses().chain(lease.mapped)).chain(self.aliases.addresses()).collect();
        let chosen = match pool {
            Pool::Bridge(subnet) => {
                next_address(&[subnet], self.last, &used).ok_or(NetworkError::AddressesExhausted { subnet: subnet.into() })
            }
            Pool::Cluster(blocks) => next_address(blocks, self.last, &used).ok_or(NetworkError::BlocksExhausted),
        };
        if chosen.is_err() && self.aliases.drop_dormant(|_, address| pool.contains(address)) {
            return self.choose_address(pool);
        }
        let address = chosen?;
        self.last = Some(address);
        Ok(address)
    }

    fn file(&self, alloc: &str) -> PathBuf {
        self.directory.join(format!("{alloc}.json"))
    }
}

/// The first free address after `last`, continuing at the start of the subnets. The first address of each belongs to the node.
fn next_address(subnets: &[Ipv4Net], last: Option<Ipv4Addr>, used: &HashSet<Ipv4Addr>) -> Option<Ipv4Addr> {
    let first_free = |start: u32| {
        let candidates = |subnet: &Ipv4Net| (subnet.network().to_bits() + 2).max(start)..subnet.broadcast().to_bits();
        subnets.iter().filter_map(|subnet| candidates(subnet).map(Ipv4Addr::from_bits).find(|address| !used.contains(address))).min()
    };
    last.and_then(|last| first_free(last.to_bits() + 1)).or_else(|| first_free(0))
}

/// Replaces a file atomically. It is not synced, because a network does not survive a power failure anyway.
pub fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    atomic_file::write(path, content, Mode::Default, Durability::Unsynced)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet() -> Pool<'static> {
        Pool::Bridge("10.0.0.0/29".parse().unwrap())
    }

    #[test]
    fn all_blocks_are_used_before_an_address_is_given_again() {
        let directory = tempfile::tempdir().unwrap();
        let mut leases = Leases::load(directory.path()).unwrap();
        let blocks = ["10.72.5.0/30", "10.72.1.0/30"].map(|block| block.parse().unwrap());
        let assign =
            |leases: &mut Leases, alloc: &str| leases.assign(alloc, &[], "shop", Pool::Cluster(&blocks)).map(|lease| lease.address);
        assert_eq!(assign(&mut leases, "a").unwrap(), Ipv4Addr::new(10, 72, 1, 2));
        leases.release("a").unwrap();
        assert_eq!(assign(&mut leases, "b").unwrap(), Ipv4Addr::new(10, 72, 5, 2));
        assert_eq!(assign(&mut leases, "c").unwrap(), Ipv4Addr::new(10, 72, 1, 2));
        assert!(matches!(assign(&mut leases, "d"), Err(NetworkError::BlocksExhausted)));
    }

    #[test]
    fn a_freed_address_is_the_last_to_be_given_again() {
        let directory = tempfile::tempdir().unwrap();
        let mut leases = Leases::load(directory.path()).unwrap();
        let assign = |leases: &mut Leases, alloc: &str| leases.assign(alloc, &[], "", subnet()).map(|lease| lease.address.octets()[3]);
        assert_eq!(assign(&mut leases, "a").unwrap(), 2);
        assert_eq!(assign(&mut leases, "b").unwrap(), 3);
        leases.release("a").unwrap();
        // The addresses are the same after a restart.
        leases = Leases::load(directory.path()).unwrap();
        assert_eq!(assign(&mut leases, "b").unwrap(), 3);
        for (alloc, address) in [("c", 4), ("d", 5), ("e", 6), ("f", 2)] {
            assert_eq!(assign(&mut leases, alloc).unwrap(), address);
        }
        let error = assign(&mut leases, "g").unwrap_err();
        assert!(error.to_string().starts_with("all addresses of 10.0.0.0/29 are in use"), "{error}");
        leases.release("c").unwrap();
        assert_eq!(assign(&mut leases, "g").unwrap(), 4);
    }

    #[test]
    fn a_guest_keeps_its_own_address() {
        let directory = tempfile::tempdir().unwrap();
        let mut leases = Leases::load(directory.path()).unwrap();
        assert_eq!(leases.assign_guest("a", "vm", subnet()).unwrap(), None);
        leases.assign("a", &[], "", subnet()).unwrap();
        let address = |leases: &mut Leases, guest: &str| leases.assign_guest("a", guest, subnet()).unwrap().unwrap().1.octets()[3];
        assert_eq!((address(&mut leases, "vm"), address(&mut leases, "other")), (3, 4));
        leases = Leases::load(directory.path()).unwrap();
        leases
            .assign("a", &[PortMapping { host_ip: None, host_port: 80, port: 8080, protocol: None, is_for_cluster: false }], "", subnet())
            .unwrap();
        assert_eq!((address(&mut leases, "vm"), address(&mut leases, "new")), (3, 5));
    }

    #[test]
    fn a_lease_that_was_cut_off_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join(DIRECTORY)).unwrap();
        fs::write(directory.path().join(DIRECTORY).join("a.json"), "{\"addr").unwrap();
        let mut leases = Leases::load(directory.path()).unwrap();
        assert_eq!(leases.get("a"), None);
        leases.assign("a", &[], "", subnet()).unwrap();
        assert!(Leases::load(directory.path()).unwrap().get("a").is_some());
    }

    #[test]
    fn the_publisher_of_a_port_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let mut leases = Leases::load(directory.path()).unwrap();
        let mapping = PortMapping { host_ip: None, host_port: 80, port: 8080, protocol: None, is_for_cluster: false };
        leases.assign("a", &[mapping], "", subnet()).unwrap();
        assert_eq!(leases.publisher(&mapping, "b"), Some("a"));
        assert_eq!(leases.publisher(&mapping, "a"), None);
    }
}
