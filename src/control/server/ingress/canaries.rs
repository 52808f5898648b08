//! The controller that fails a deployment whose canaries answer too many requests with 5xx. The ingresses keep the counts, so a new leader
//! gets them with their next reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;

use super::reports::Received;
use crate::controller::{Controller, OnError, RoundError, changed};
use crate::{Server, View};
use pannier_model::deployment::description;
use pannier_model::ingress::Canary;
use pannier_model::{Deployment, DeploymentId, NodeId};
use pannier_state::State;

pub(crate) struct CanaryWatcher {
    reports: watch::Receiver<BTreeMap<NodeId, Received>>,
}

impl Controller for CanaryWatcher {
    const NAME: &'static str = "canaries";
    const ON_ERROR: OnError = OnError::RETRY_SOON;

    fn new(server: &Server) -> Self {
        Self { reports: server.ingress_reports.subscribe() }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        let state = server.store().load();
        let failures = failures(&state, &self.reports.borrow_and_update());
        for (deployment, why) in failures.into_values() {
            let update = pannier_scheduler::failure(&View(&state), &deployment, &why);
            let updated = server.update_deployment(&state, &deployment, update).await;
            updated.map_err(|error| RoundError::new("a deployment whose canaries have too many errors could not be failed", error))?;
        }
        Ok(())
    }

    async fn wait(&mut self, _: &Server) {
        changed(&mut self.reports).await;
    }
}

/// The deployments that must fail, each with its description. Errors are added up for each route, over all ingress nodes.
fn failures(state: &State, reports: &BTreeMap<NodeId, Received>) -> BTreeMap<DeploymentId, (Arc<Deployment>, String)> {
    let mut sums: BTreeMap<(DeploymentId, &str), (u64, u64)> = BTreeMap::new();
    for responses in reports.values().flat_map(|received| &received.report.canaries) {
        let Some(id) = state.allocation(responses.allocation).filter(|row| row.is_canary()).and_then(|row| row.deployment) else {
            continue;
        };
        let (total, errors) = sums.entry((id, responses.route.as_str())).or_default();
        (*total, *errors) = (total.saturating_add(responses.total), errors.saturating_add(responses.errors));
    }
    let failure = |((id, route), (total, errors)): ((DeploymentId, &str), (u64, u64))| {
        let deployment = state.deployment(id).filter(|row| row.status.is_active())?;
        let job = state.job(&deployment.job.key).filter(|job| job.reference() == deployment.job)?;
        let (_, routed) = job.routes().into_iter().find(|(other, _)| other == route)?;
        let limit = exceeded_limit(routed.ingress.canary.as_ref()?, total, errors)?;
        let (why, service) = (description::CANARY_ERRORS, &*routed.service.name);
        let why = format!("{why}: {errors} of {total} responses of {service:?} were 5xx, and the limit is {limit}%");
        Some((id, (Arc::clone(deployment), why)))
    };
    sums.into_iter().filter_map(failure).collect()
}

fn exceeded_limit(canary: &Canary, total: u64, errors: u64) -> Option<u8> {
    let is_exceeded = |limit: &u8| errors.saturating_mul(100) > total.saturating_mul(u64::from(*limit));
    canary.max_error_percent.filter(|limit| total >= u64::from(canary.min_requests) && is_exceeded(limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_errors_must_be_above_the_limit_after_enough_responses() {
        let canary = Canary { max_error_percent: Some(10), min_requests: 20, ..Canary::default() };
        let found = [(19, 19), (20, 2), (20, 3), (1_000, 100), (1_000, 101)].map(|(total, errors)| exceeded_limit(&canary, total, errors));
        assert_eq!(found, [None, None, Some(10), None, Some(10)]);
        assert_eq!(exceeded_limit(&Canary::default(), 100, 100), None);
    }
}
