//! Forms a cluster from servers with the same configuration: `bootstrap_expect`, the addresses of all servers, and a shared secret.
//!
//! The authority is derived from the secret, so each server issues its own certificate, and the servers trust each other from the start.
//! Each server asks all listed addresses. The server with the lowest id creates the cluster as soon as three conditions hold: the expected
//! number of servers has answered, none of them belongs to a cluster, and all of them have found the same servers. The others announce
//! themselves to it like any new server. A server that the others do not list finds one more server than they do, and creates nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use super::messages::{PEER_STATUS, PeerStatus};
use pannier_rpc::{Channel, RpcError};

const TIMEOUT: Duration = Duration::from_secs(2);

/// The results of asking every listed address once.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// The responses of the other servers, by id.
    responses: BTreeMap<u64, PeerStatus>,
    /// The errors of the addresses that did not respond.
    silent: Vec<String>,
}

impl Round {
    pub async fn ask(own: u64, others: &[String], dial: impl Fn(&str) -> Channel) -> Self {
        let mut round = Self::default();
        for address in others {
            let response: Result<PeerStatus, RpcError> = dial(address).call(PEER_STATUS, (), TIMEOUT).await;
            match response {
                // The list contains this server's own address.
                Ok(status) if status.id == own => {}
                Ok(status) => drop(round.responses.insert(status.id, status)),
                Err(error) => round.silent.push(error.to_string()),
            }
        }
        round
    }

    /// The ids of all servers that were found, in ascending order.
    pub fn found(&self, own: u64) -> Vec<u64> {
        let mut found: Vec<u64> = self.responses.keys().copied().chain([own]).collect();
        found.sort();
        found
    }

    /// Whether this server must create the cluster. An address that does not answer prevents this, because there may already be a cluster.
    pub fn must_bootstrap(&self, own: u64, expected: usize) -> bool {
        let found = self.found(own);
        let is_agreed = self.responses.values().all(|status| !status.is_member && status.found == found);
        self.silent.is_empty() && found.len() == expected && found[0] == own && is_agreed
    }

    /// Logs what the server is waiting for.
    pub fn report(&self, expected: usize) {
        let found = self.responses.len() + 1;
        if self.responses.values().any(|status| status.is_member) {
            tracing::info!("waiting to be let into the cluster");
        } else if found > expected {
            tracing::warn!(found, expected, "waiting: bootstrap_expect must be the number of servers that all of them list");
        } else if found == expected && !self.silent.is_empty() {
            let silent = &self.silent;
            tracing::warn!(
                ?silent,
                "waiting: there may be a cluster at these addresses; take them out of the list of servers if there is none"
            );
        } else {
            tracing::info!(found, expected, silent = ?self.silent, "waiting for the other servers");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_all_founds() {
        let status = |id: u64, found: &[u64]| PeerStatus { id, is_member: false, found: found.to_vec() };
        let round =
            |responses: &[PeerStatus]| Round { responses: responses.iter().map(|row| (row.id, row.clone())).collect(), silent: Vec::new() };
        let all = [3, 5, 9];
        for own in all {
            let others: Vec<PeerStatus> = all.into_iter().filter(|id| *id != own).map(|id| status(id, &all)).collect();
            assert_eq!(round(&others).must_bootstrap(own, 3), own == 3);
        }
        let member = PeerStatus { is_member: true, ..status(9, &all) };
        assert!(!round(&[status(5, &all), member]).must_bootstrap(3, 3), "there is a cluster");
        assert!(!round(&[status(5, &all)]).must_bootstrap(3, 3), "one is missing");
        assert!(!round(&[status(5, &[3, 5]), status(9, &all)]).must_bootstrap(3, 3), "one knows less");
        assert!(!round(&all.map(|id| status(id, &all))).must_bootstrap(1, 3), "the others do not list it");
        let silent = Round { silent: vec!["refused".to_owned()], ..round(&[status(5, &all), status(9, &all)]) };
        assert!(!silent.must_bootstrap(3, 3), "one more is listed");
    }
}
