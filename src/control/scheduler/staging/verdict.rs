//! Decides whether the current stage of a release fails, waits, or is over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::survey::{FleetInstance, InstanceState, Survey};
use pannier_model::deployment::description;
use pannier_model::fleet::StageState;
use pannier_model::node_revert::site_and_name;
use pannier_model::stage_verdict::{StageCount, StageWait};
use pannier_model::{AllocId, NodeId};
use pannier_util::clock::Timestamp;

/// A check that passes again and a suspect node that answers again cause no evaluation, so the scheduler looks at this interval.
pub const RECHECK: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nodes still have to take their turn. The time is when the wait ends by itself.
    Wait(StageState, Option<Timestamp>),
    Unproved(StageWait),
    NextStage,
    /// Every node has had its turn.
    Finished,
    Fail(String),
}

impl Survey {
    /// A `current` stage after the last one means that the version is proved. Only [`Self::late_failures`] halts it then.
    pub(super) fn verdict(&self, current: usize, now: Timestamp) -> Verdict {
        let Some(stage) = self.stages.get(current) else {
            return self.unfinished_work(current).unwrap_or_else(|| self.excess_failures(current).map_or(Verdict::Finished, Verdict::Fail));
        };
        if let Some(verdict) = self.excess_failures(current).map(Verdict::Fail).or_else(|| self.unfinished_work(current)) {
            return verdict;
        }
        let next = self.stages.get(current + 1);
        // A version must not become stable because all its stages are empty, as they are when a stopped job starts.
        let runs_nowhere = !self.instances.iter().any(|instance| instance.state == InstanceState::Updated);
        match self.count(current).judge(stage, next, now) {
            Ok(()) | Err(StageWait::Approval { .. }) if runs_nowhere => Verdict::Wait(StageState::WaitingForNodes, None),
            Err(wait) => Verdict::Unproved(wait),
            Ok(()) if next.is_some() => Verdict::NextStage,
            Ok(()) => Verdict::Finished,
        }
    }

    fn count(&self, current: usize) -> StageCount {
        let mut nodes: BTreeMap<NodeId, Vec<&FleetInstance>> = BTreeMap::new();
        for instance in self.instances.iter().filter(|instance| instance.stage == current) {
            nodes.entry(instance.node.id).or_default().push(instance);
        }
        let mut count = StageCount { size: nodes.len(), ..StageCount::default() };
        for (node, instances) in nodes {
            count.failed += usize::from(self.failures.contains_key(&node));
            if instances.iter().all(|instance| instance.state == InstanceState::Updated) {
                count.updated += 1;
                count.ailing += usize::from(instances.iter().any(|instance| !instance.works));
                let results = instances.iter().filter_map(|instance| instance.allocation.deployment_health.as_ref());
                count.changed_at.extend(results.map(|health| health.timestamp));
            }
        }
        count
    }

    /// Why a proved version must not replace further working instances: it has broken more nodes than their stage allows.
    pub(super) fn late_failures(&self) -> Option<String> {
        // A task that keeps crashing works for a moment after each start.
        let has_failed = |instance: &FleetInstance| !instance.works || matches!(instance.state, InstanceState::Failed(_));
        let is_broken =
            |instance: &FleetInstance| self.failures.contains_key(&instance.node.id) && !instance.is_outdated && has_failed(instance);
        let is_at_risk = |instance: &FleetInstance| instance.state == InstanceState::Next && instance.works;
        let has_gone_back = self.failures.keys().any(|node| self.reverts.contains_key(node));
        let must_halt = (has_gone_back || self.instances.iter().any(is_broken)) && self.instances.iter().any(is_at_risk);
        if must_halt { self.excess_failures(self.stages.len()) } else { None }
    }

    /// The failed instances that do not count for the budget. The deployment ends if it has too many failures of its own. Those from
    /// before it end nothing, so they are tolerated only within the `max_failures` of their stage.
    pub(super) fn tolerated(&self) -> BTreeSet<AllocId> {
        let failed = || self.instances.iter().filter(|instance| matches!(instance.state, InstanceState::Failed(_)));
        let mut nodes_by_stage = vec![BTreeSet::<NodeId>::new(); self.stages.len()];
        for instance in failed() {
            nodes_by_stage[instance.stage].insert(instance.node.id);
        }
        let is_within_limit = |stage: usize| self.stages[stage].tolerates(nodes_by_stage[stage].len());
        let tolerated = failed().filter(|instance| self.failures.contains_key(&instance.node.id) || is_within_limit(instance.stage));
        tolerated.map(|instance| instance.allocation.id).collect()
    }

    /// A node of an earlier stage that has returned late delays only the end of the release.
    fn unfinished_work(&self, current: usize) -> Option<Verdict> {
        let is_last = current + 1 >= self.stages.len();
        let states = || self.instances.iter().filter(|row| is_last || row.stage == current).map(|row| &row.state);
        let is_changing =
            |row: &FleetInstance| matches!(row.state, InstanceState::Starting | InstanceState::Next | InstanceState::WaitingForSite);
        if self.instances.iter().any(is_changing) {
            return Some(Verdict::Wait(StageState::Updating, None));
        }
        if states().any(|state| *state == InstanceState::Downloading) {
            return Some(Verdict::Wait(StageState::Downloading, None));
        }
        let opening = states().filter_map(|state| if let InstanceState::WaitingForWindow(at) = state { Some(*at) } else { None }).min()?;
        Some(Verdict::Wait(StageState::WaitingForWindow, Some(opening)))
    }

    /// The description of the failure, if a stage has more failed nodes than it allows. Those of later stages count for the current one,
    /// except the nodes without room: they say nothing about the version, and count for their own stage in advance.
    fn excess_failures(&self, current: usize) -> Option<String> {
        self.stages.iter().enumerate().find_map(|(position, stage)| {
            let mut failed: Vec<_> = self.failures.values().filter(|(node, _)| self.map.stage_of(node).min(current) == position).collect();
            let foreseen = self.without_room.values().filter(|(node, _)| !self.failures.contains_key(&node.id));
            failed.extend(foreseen.filter(|(node, _)| self.map.stage_of(node) == position));
            if stage.tolerates(failed.len()) {
                return None;
            }
            let (node, cause) = failed.first()?;
            let others = if failed.len() > 1 { format!(" and {} more", failed.len() - 1) } else { String::new() };
            Some(format!("{} {:?} on {}{others}: {cause}", description::STAGE_FAILED, stage.name, site_and_name(node)))
        })
    }
}
