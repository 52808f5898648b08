//! A job uses only names that it owns or was given.
//!
//! Owners are derived from the stored jobs, so servers of all releases have the same state. The check needs the submitter's permissions,
//! so the API makes it before the write.

mod holders;
mod index;
mod precedence;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use self::holders::Holder;
pub(crate) use self::index::ClaimIndex;
use self::precedence::Precedence;
use crate::State;
use pannier_model::acl::AclPolicy;
use pannier_model::claim::Claim;
use pannier_model::{Job, JobKey, Text};

/// The owner of a claim that could affect any job in the namespace.
const ALL_JOBS: &str = "*";

/// A job uses or wants a name that its owner has not shared with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crossing {
    pub job: JobKey,
    pub claim: Claim,
    /// A job or a project.
    pub owner: JobKey,
    /// The id of the job, or of its project.
    recipient: Text,
}

impl Crossing {
    pub fn new(job: &Job, claim: Claim, owner: JobKey) -> Self {
        Self { job: job.key.clone(), claim, owner, recipient: job.owner().id }
    }

    /// Names another recipient in the share line.
    #[must_use]
    pub fn with_recipient(self, recipient: &str) -> Self {
        Self { recipient: recipient.into(), ..self }
    }

    /// Whether no owner can share it, so that the submitter needs the permission for all jobs of the namespace.
    pub fn affects_all_jobs(&self) -> bool {
        &*self.owner.id == ALL_JOBS
    }

    /// The line with which the owner allows it.
    pub fn share_line(&self) -> String {
        format!("{} with {}", self.claim, self.recipient)
    }
}

impl State {
    /// The claims that `job` may not make. `may_submit` tells whether its submitter may also submit another job, and so speaks for it.
    pub fn refused_claims(&self, job: &Job, may_submit: &dyn Fn(&JobKey) -> bool) -> Vec<Crossing> {
        let mut refused = Vec::new();
        for claim in self.new_claims(job) {
            if let Some(owner) = self.objecting_owner(job, &claim, may_submit) {
                refused.push(Crossing::new(job, claim, owner));
            }
        }
        refused
    }

    /// The claims of `job` that its stored version lacks, or with which it could now win over longer paths. Only these are checked. So a
    /// job keeps a name whose `share` entry is removed, and the value of a variable in a service name is not checked again. Only the newest
    /// version holds names, even while older instances run.
    pub fn new_claims(&self, job: &Job) -> Vec<Claim> {
        let Some(stored) = self.job(&job.key) else { return job.claims().into_iter().collect() };
        let mut kept = stored.claims();
        kept.retain(|claim| !Precedence::of(job, claim).has_risen_from(&Precedence::of(stored, claim)));
        job.claims().into_iter().filter(|claim| !kept.contains(claim)).collect()
    }

    /// Where running jobs use a name of another running job that has not shared it. Among equals, the oldest job counts as the owner.
    pub fn crossings(&self) -> Vec<Crossing> {
        let mut owners: BTreeMap<(&Text, &Claim), Option<Holder>> = BTreeMap::new();
        let mut crossings = Vec::new();
        for entry in self.claims.all().filter(|entry| entry.claim.computed_prefix().is_none()) {
            let Some(job) = self.job(&entry.job).filter(|job| !job.stop) else { continue };
            let (namespace, claim) = (&job.key.namespace, &entry.claim);
            let first = owners.entry((namespace, claim)).or_insert_with(|| self.oldest_owner(namespace, claim));
            let own = job.owner();
            if let Some(first) = first.as_ref().filter(|first| first.owner != own && !first.gives(claim, &own)) {
                crossings.push(Crossing::new(job, claim.clone(), first.owner.clone()));
            }
        }
        crossings
    }

    /// Without a stored policy, whoever may submit one job may submit all, and owners do not matter.
    pub fn has_limited_submitters(&self) -> bool {
        self.objects::<AclPolicy>().next().is_some()
    }

    /// Whether the removal of this stopped job would let strangers take one of its hosts or ports. Garbage collection then keeps it. A job
    /// that was collected before the first policy has no names left.
    pub fn reserves_routes(&self, job: &Job) -> bool {
        let is_unserved = |claim: &Claim| {
            let holders = self.claim_holders(&job.key.namespace, claim);
            !holders.iter().any(|holder| holder.is_running && holder.claim.covers(claim))
        };
        self.has_limited_submitters() && job.claims().iter().filter(|claim| matches!(claim, Claim::Route { .. })).any(is_unserved)
    }

    /// The first owner whose consent is missing. If several jobs have the name, and none is the guest of another, each must agree. A job
    /// may add paths below its own, except in the path of another job. A host is free for its namespace beside the paths that others have.
    fn objecting_owner(&self, job: &Job, claim: &Claim, may_submit: &dyn Fn(&JobKey) -> bool) -> Option<JobKey> {
        let own = job.owner();
        let all_jobs = JobKey::new(own.namespace.clone(), ALL_JOBS);
        if affects_other_routes(job, claim) && !may_submit(&all_jobs) {
            return Some(all_jobs);
        }
        let mut holders = self.claim_holders(&own.namespace, claim);
        let agrees = |holder: &Holder| holder.owner == own || holder.gives(claim, &own) || may_submit(&holder.owner);
        let objects = |holder: &Holder| !agrees(holder) && !holder.keeps_requests(job, claim);
        // The host of a stopped job may have been given to another one since.
        let has_it = |holder: &Holder| holder.claim == *claim || (holder.is_running && holder.claim.covers(claim));
        let closest = holders.iter().filter(|holder| holder.owner == own && has_it(holder)).max_by_key(|holder| holder.claim.name().len());
        if let Some(Holder { claim: held, .. }) = closest {
            // Anybody can take the free root of a host, so it gives no right to the paths of others.
            let is_below = |holder: &Holder| holder.owner.namespace == own.namespace && holder.claim != *held && held.covers(&holder.claim);
            return holders.iter().find(|holder| is_below(holder) && objects(holder)).map(|holder| holder.owner.clone());
        }
        // A computed service name could become that of another job, unless it begins with the job's own id.
        let own_prefix = format!("{}-", own.id.to_ascii_lowercase());
        if claim.computed_prefix().is_some_and(|prefix| !prefix.starts_with(&own_prefix)) && !may_submit(&all_jobs) {
            return Some(all_jobs);
        }
        // `ingress_clash` refuses these for every submitter.
        holders.retain(|holder| job.stop || !holder.is_running || holder.owner.namespace == own.namespace);
        // A stopped job reserves nothing against the namespace that already serves the host.
        if holders.iter().any(|holder| holder.is_running && holder.owner.namespace == own.namespace && holder.has_address_of(claim)) {
            holders.retain(|holder| holder.is_running || holder.owner.namespace == own.namespace);
        }

        // Shares can form a cycle, in which everybody looks like a guest.
        let has_owner = |guest: &Holder| holders.iter().any(|other| other.claim.covers(&guest.claim) && !other.is_guest(&holders));
        let loses_requests =
            |holder: &Holder| matches!(claim, Claim::Route { .. }) && (holder.claim.covers(claim) || claim.covers(&holder.claim));
        let has_say = |holder: &Holder| !holder.is_guest(&holders) || loses_requests(holder) || !has_owner(holder);
        holders.iter().find(|holder| objects(holder) && has_say(holder)).map(|holder| holder.owner.clone())
    }

    fn oldest_owner(&self, namespace: &Text, claim: &Claim) -> Option<Holder> {
        let mut holders = self.claim_holders(namespace, claim);
        holders.retain(|holder| holder.is_running && !holder.is_beside(namespace, claim));
        holders.sort_by_key(|holder| holder.create_index);
        let was_given =
            |holder: &Holder| holders.iter().any(|other| other.owner != holder.owner && other.gives(&holder.claim, &holder.owner));
        let undisputed = holders.iter().position(|holder| !holder.is_guest(&holders) && !was_given(holder));
        let position = undisputed.or_else(|| holders.iter().position(|holder| !holder.is_guest(&holders)))?;
        Some(holders.swap_remove(position))
    }
}

/// Whether a route has an effect outside of its claim, also on later jobs.
///
/// A rule without a host that restricts access can win over routes with a host. The proxy also reads `/a/..;/b` as `/b`, and then refuses
/// the requests for `/b` that have escapes as ambiguous.
fn affects_other_routes(job: &Job, claim: &Claim) -> bool {
    let Claim::Route { address, path } = claim else { return false };
    path.contains(';') || (address.is_any_host() && Precedence::of(job, claim).restricts_access())
}
