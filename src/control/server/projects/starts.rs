//! Starts and restarts containers in place. A step asks for that until the node has reported it, but each must happen only once.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::restarts::{OrderError, RestartOrder};
use crate::{REPORT_TIME, Server, ServerError};
use pannier_model::project_release::ProjectRelease;
use pannier_model::restart::{Cause, Phase, Restart, RestartOptions};
use pannier_model::{AllocId, Allocation, JobKey, Text};
use pannier_state::State;
use pannier_state::requests::restarts::{RestartAction, RestartJob};
use pannier_util::clock::Timestamp;

/// An order is sent again if the node has reported no start for this long.
const ORDER_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Starts {
    leads_since: Instant,
    /// The releases up to this index are from before that.
    first_index: u64,
    /// When each order was sent. The time of the container's end tells one stop from the next.
    sent: BTreeMap<(AllocId, Option<Timestamp>), Instant>,
    calls: JoinSet<()>,
}

impl Starts {
    pub(super) fn new(first_index: u64) -> Self {
        Self { leads_since: Instant::now(), first_index, sent: BTreeMap::new(), calls: JoinSet::new() }
    }

    /// Does not wait for the node.
    pub(super) fn order(&mut self, server: &Server, release: &ProjectRelease, allocation: &Allocation) {
        while self.calls.try_join_next().is_some() {}
        self.sent.retain(|_, at| at.elapsed() < ORDER_TIMEOUT);
        let stop = (allocation.id, allocation.task_states.values().filter_map(|task| task.finished_at).max());
        let may_have_order = release.create_index <= self.first_index && self.leads_since.elapsed() < REPORT_TIME;
        if may_have_order || self.sent.contains_key(&stop) {
            return;
        }
        let Some(nodes) = server.node_restarts.get().and_then(Weak::upgrade) else { return };
        self.sent.insert(stop, Instant::now());
        let namespace = allocation.job.key.namespace.clone();
        let order = RestartOrder {
            node: allocation.node_id,
            allocation: allocation.id,
            namespace,
            task: None,
            all_tasks: false,
            kill_timeout: None,
        };
        self.calls.spawn(async move {
            if let Err(error) = timeout(ORDER_TIMEOUT, nodes.restart(&order)).await.unwrap_or(Err(OrderError::NoResponse)) {
                warn!(alloc = %order.allocation, %error, "a node has not taken the order to start a container; it will be sent again");
            }
        });
    }
}

/// Adds a service to the stored restart of its job, which takes one replica after the other.
pub(super) async fn restart(server: &Server, release: &ProjectRelease, job: Text, service: Text) -> Result<(), ServerError> {
    let key = JobKey::new(release.project.namespace.clone(), job);
    if is_requested(&server.store().load(), release, &key, &service) {
        return Ok(());
    }
    let action = RestartAction::Start(RestartOptions { groups: vec![service], ..RestartOptions::default() });
    Box::pin(server.restart_job(RestartJob { key, action })).await.map(drop)
}

/// A restart that has halted, or that a user has cancelled, counts too.
fn is_requested(state: &State, release: &ProjectRelease, job: &JobKey, service: &Text) -> bool {
    let stored = state.object::<Restart>(&(job.clone(), Cause::Request)).filter(|restart| restart.modify_index > release.create_index);
    let mut instances = stored.into_iter().flat_map(|restart| &restart.instances);
    instances.any(|instance| instance.slot.group == *service && !matches!(instance.phase, Phase::Done | Phase::Skipped))
}
