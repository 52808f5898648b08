//! The current addresses of all servers.
//!
//! The log contains every server's address, but only a leader can update it. When all servers start with new addresses, for example after a
//! power cut with addresses from DHCP, they tell each other directly. They can then elect a leader.

use pannier_util::sync::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The addresses by server id.
#[derive(Default)]
pub struct Addresses(Mutex<BTreeMap<u64, ServerAddress>>);

#[derive(Default)]
struct ServerAddress {
    /// The address in the log, if there is one.
    logged: Option<String>,
    /// The latest known address; empty if none is known yet.
    latest: String,
}

impl Addresses {
    /// Records the address that a server announced.
    pub fn note(&self, server: u64, address: &str) {
        let mut known = lock(&self.0);
        known.entry(server).or_default().latest = address.to_owned();
    }

    /// Reads the addresses in the log. A logged address counts as new only if it differs from the previous one in the log.
    pub fn follow(&self, members: impl Iterator<Item = (u64, String)>) {
        let mut known = lock(&self.0);
        for (server, address) in members {
            let row = known.entry(server).or_default();
            let before = row.logged.replace(address.clone());
            // An announcement that arrived before the log was first read is newer than the log.
            if row.latest.is_empty() || before.is_some_and(|before| before != address) {
                row.latest = address;
            }
        }
    }

    /// The address for connecting to a server. `address` is used if no other one is known.
    pub fn of(&self, server: u64, address: &str) -> String {
        let known = lock(&self.0);
        known.get(&server).map_or_else(|| address.to_owned(), |row| row.latest.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_news_of_a_server_counts() {
        let addresses = Addresses::default();
        let logged = |address: &str| addresses.follow([(7, address.to_owned())].into_iter());
        let now = || addresses.of(7, "a:1");
        assert_eq!(now(), "a:1");
        addresses.note(7, "b:1");
        logged("a:1");
        assert_eq!(now(), "b:1", "a log that was there before it spoke");
        logged("b:1");
        assert_eq!(now(), "b:1");
        logged("a:1");
        assert_eq!(now(), "a:1", "it went back");
        addresses.note(7, "c:1");
        logged("a:1");
        assert_eq!(now(), "c:1", "no leader has written that yet");
        assert_eq!(addresses.of(8, "x:1"), "x:1");
    }
}
