//! Whether a route can win over others although its path is shorter, or although it has no host. This follows the proxy's router.

use pannier_model::Job;
use pannier_model::claim::{Claim, claimed_path};
use pannier_model::ingress::{Claim as Address, Ingress};
use pannier_util::route_rank::route_rank;

/// Describes all routes of a job that make one claim. The default is that of a claim without routes for hosts.
#[derive(Default)]
pub(super) struct Precedence {
    highest_rank: usize,
    lowest_rank: usize,
    /// The highest rank among the routes that restrict access.
    restricting_rank: Option<usize>,
    /// A route from tags without TLS leaves secure requests to a shorter path that restricts access.
    yields_secure_requests: bool,
}

impl Precedence {
    pub fn of(job: &Job, claim: &Claim) -> Self {
        let Claim::Route { address: address @ Address::Host { .. }, path } = claim else { return Self::default() };
        let mut found = Self { lowest_rank: usize::MAX, ..Self::default() };
        for block in job.ingresses().map(|routed| routed.ingress).filter(|block| claimed_path(block) == *path) {
            let Some(host) = block.hosts.iter().find(|host| Address::host(host) == *address) else { continue };
            let rank = rank(block, host);
            found.highest_rank = found.highest_rank.max(rank);
            found.lowest_rank = found.lowest_rank.min(rank);
            if block.restricts() {
                found.restricting_rank = found.restricting_rank.max(Some(rank));
            }
            found.yields_secure_requests |= block.tagged.is_some() && !block.ends_tls();
        }
        found
    }

    pub fn restricts_access(&self) -> bool {
        self.restricting_rank.is_some()
    }

    /// Whether these routes can win where their `earlier` version could not.
    pub fn has_risen_from(&self, earlier: &Self) -> bool {
        self.highest_rank > earlier.highest_rank || self.restricting_rank > earlier.restricting_rank
    }

    /// Among equal ranks, the longer path wins.
    pub fn can_win_over(&self, longer_path: &Self) -> bool {
        self.highest_rank > longer_path.lowest_rank || (self.restricts_access() && longer_path.yields_secure_requests)
    }
}

/// The rank that the proxy gives the route. A passthrough takes all paths.
fn rank(block: &Ingress, host: &str) -> usize {
    if !block.protocol.is_http() {
        return usize::MAX;
    }
    let priority = block.tagged.as_ref().map_or(0, |tagged| tagged.priority as usize);
    route_rank(priority, host, &block.path)
}
