//! The jobs and projects that have a name, and which of them are only guests.

use std::collections::BTreeSet;

use super::precedence::Precedence;
use crate::State;
use pannier_model::claim::{Claim, Share};
use pannier_model::{Job, JobKey, Text};

pub(super) struct Holder {
    /// See [`pannier_model::Job::owner`].
    pub owner: JobKey,
    pub claim: Claim,
    pub is_running: bool,
    pub create_index: u64,
    precedence: Precedence,
    shares: Vec<Share>,
}

impl Holder {
    pub fn gives(&self, claim: &Claim, recipient: &JobKey) -> bool {
        self.owner.namespace == recipient.namespace && self.shares.iter().any(|share| share.gives(claim, &recipient.id))
    }

    /// Whether the holder has the name from one of the `others`, so that it has no say in who else gets it.
    pub fn is_guest(&self, others: &[Self]) -> bool {
        match project_of_network(&self.claim) {
            Some(project) => *self.owner.id != *project,
            None => others.iter().any(|other| other.is_above(self) && !self.is_above(other)),
        }
    }

    pub fn has_address_of(&self, claim: &Claim) -> bool {
        matches!((&self.claim, claim), (Claim::Route { address, .. }, Claim::Route { address: other, .. }) if address == other)
    }

    /// Whether the holder has only a path of the same host, and `claim` is neither that path nor one below it.
    pub fn is_beside(&self, namespace: &Text, claim: &Claim) -> bool {
        let Claim::Route { address, path } = claim else { return false };
        let start = Claim::Route { address: address.clone(), path: path.trim_end_matches('*').into() };
        self.owner.namespace == *namespace && self.has_address_of(claim) && !self.claim.covers(&start)
    }

    /// Whether the holder's path still gets its requests once `job` has `claim`. A shorter path can take them by its `priority`, or by
    /// passing TLS through.
    pub fn keeps_requests(&self, job: &Job, claim: &Claim) -> bool {
        let may_be_outranked = claim.covers(&self.claim) && Precedence::of(job, claim).can_win_over(&self.precedence);
        self.is_beside(&job.key.namespace, claim) && !may_be_outranked
    }

    /// Whether this holder has a shorter path than `other`, or has shared the name with it.
    fn is_above(&self, other: &Self) -> bool {
        let has_shorter_path = self.is_running && self.claim != other.claim;
        self.owner != other.owner && self.claim.covers(&other.claim) && (has_shorter_path || self.gives(&other.claim, &other.owner))
    }
}

impl State {
    /// The holders of the names that overlap with `claim`. Other jobs are not read.
    pub(super) fn claim_holders(&self, namespace: &Text, claim: &Claim) -> Vec<Holder> {
        let entries = self.claims.overlapping(namespace, claim);
        let mut holders: Vec<Holder> = entries.iter().map(|entry| self.claim_holder(&entry.job, &entry.claim)).collect();
        // The project need not exist. Otherwise a job could wait for it in its network.
        if let Some(project) = project_of_network(claim) {
            let owner = JobKey::new(namespace.clone(), project);
            let holder = self.claim_holder(&owner, claim);
            holders.push(Holder { owner, ..holder });
        }
        if let Claim::Service(name) = claim {
            // Only its instances know a computed name.
            let serving: BTreeSet<&JobKey> = self.service_instances(name, Some(namespace)).map(|found| &found.allocation.job.key).collect();
            holders.extend(serving.into_iter().map(|key| self.claim_holder(key, claim)));
            // `allow` does not tell a service from a job of the same name.
            if let Some(job) = self.job(&JobKey::new(namespace.clone(), name.clone())).filter(|_| holders.is_empty()) {
                holders.push(self.claim_holder(&job.key, claim));
            }
        }
        holders
    }

    fn claim_holder(&self, key: &JobKey, claim: &Claim) -> Holder {
        let job = self.job(key);
        let owner = job.map_or_else(|| key.clone(), |job| job.owner());
        // The main job of a project speaks for its other jobs.
        let main = self.job(&owner).filter(|main| !main.stop).or(job);
        Holder {
            claim: claim.clone(),
            is_running: job.is_some_and(|job| !job.stop),
            create_index: job.map_or(0, |job| job.create_index),
            precedence: job.map(|job| Precedence::of(job, claim)).unwrap_or_default(),
            shares: main.map(|job| job.shares().flatten().collect()).unwrap_or_default(),
            owner,
        }
    }
}

/// `shop` for the network `shop_default`.
fn project_of_network(claim: &Claim) -> Option<&str> {
    let Claim::Network(name) = claim else { return None };
    name.strip_suffix("_default")
}
