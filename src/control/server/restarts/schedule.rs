//! What holds, stages and windows mean for a restart. It brings new settings or a newer image, so it is treated like a release.
//! None of them delays a restart on nodes that the user has named.
//!
//! A restart passes a stage by the rule of deployments, so it waits while fewer than `min_healthy` nodes have tried the change. If a stage
//! selects no node of the job, the restart asks for the approval of the next one. It stays halted if the node of its failed instance goes
//! away.

use std::collections::{BTreeMap, BTreeSet};

use tracing::debug;

use super::admission::{Member, Queue, Situation};
use pannier_model::fleet::{Stage, Staging};
use pannier_model::restart::{Restart, Wait};
use pannier_model::stage_verdict::{StageCount, StageWait};
use pannier_model::verdict::{Failure, Verdict};
use pannier_model::window::next_opening;
use pannier_model::{Job, Node, NodeId, Text};
use pannier_scheduler::StageMap;
use pannier_util::clock::Timestamp;

/// Why it is not an instance's turn.
#[derive(Clone, Debug)]
pub enum Delay {
    /// Other instances go first.
    Order,
    Wait(Wait),
}

impl Delay {
    pub fn into_wait(self) -> Option<Wait> {
        match self {
            Self::Order => None,
            Self::Wait(wait) => Some(wait),
        }
    }
}

pub struct Schedule<'a> {
    staging: Option<&'a Staging>,
    restart: &'a Restart,
    now: Timestamp,
    stages: Vec<Stage>,
    map: StageMap,
    /// The position of the last stage that has started.
    open: usize,
    /// What the stage after it waits for.
    delay: Delay,
    /// A failure whose node has gone away, or has gone back to a former value. It delays all stages.
    halt: Option<Wait>,
    /// The nodes with a failed instance, by stage.
    failed: BTreeMap<usize, BTreeSet<NodeId>>,
    /// For each site, the node whose instances restart or have failed. The site's other nodes wait for it.
    busy_sites: BTreeMap<String, (NodeId, Delay)>,
    /// The groups of which an instance restarts or has failed, by node. A change of one site has no other budget.
    busy_groups: BTreeMap<(NodeId, Text), Delay>,
}

impl<'a> Schedule<'a> {
    pub fn of(situation: Situation<'a>, restart: &'a Restart, queue: &Queue, members: &[Member<'_>], halt: Option<Wait>) -> Self {
        let staging = situation.job.staging.as_deref();
        let stages = match staging {
            Some(staging) if restart.options.nodes.is_empty() => staging.all_stages(),
            _ => Staging::default().all_stages(),
        };
        let mut schedule = Self {
            staging,
            restart,
            now: situation.now,
            map: StageMap::new(&stages, members.iter().map(|member| member.node)),
            stages,
            open: restart.approved_stage as usize,
            delay: Delay::Order,
            halt,
            failed: BTreeMap::new(),
            busy_sites: BTreeMap::new(),
            busy_groups: BTreeMap::new(),
        };
        for member in members.iter().filter(|member| !member.is_waiting) {
            schedule.note_result(member);
        }
        if schedule.halt.is_none() {
            schedule.halt = members.iter().find(|member| schedule.is_halted_by(member)).and_then(|member| failure_of(member));
        }
        while schedule.open + 1 < schedule.stages.len() && !queue.may_grow && schedule.halt.is_none() {
            if let Err(delay) = schedule.judge_open_stage(situation, members) {
                schedule.delay = delay;
                break;
            }
            schedule.open += 1;
        }
        schedule
    }

    pub fn open_stage(&self) -> u32 {
        u32::try_from(self.open).unwrap_or(u32::MAX)
    }

    pub fn halt(&self) -> Option<&Wait> {
        self.halt.as_ref()
    }

    /// An instance that has gone back works again, so the budget would let the value go on to other nodes.
    fn is_halted_by(&self, member: &Member<'_>) -> bool {
        has_gone_back(member) && self.takes_part(member) && !self.excuses(member)
    }

    /// The end of the node's hold, if that delays this restart.
    fn held_until(&self, node: &Node) -> Option<Timestamp> {
        if self.restart.options.nodes.is_empty() { node.hold_at(self.now).map(|hold| hold.until) } else { None }
    }

    /// Offline and held nodes neither block a stage nor prove it.
    fn takes_part(&self, member: &Member<'_>) -> bool {
        !member.is_away && self.held_until(member.node).is_none() && !member.is_tolerated
    }

    fn note_result(&mut self, member: &Member<'_>) {
        if !self.takes_part(member) {
            return;
        }
        if let Some(failure) = failure_of(member) {
            if !fails_only_its_site(member) {
                self.failed.entry(self.map.stage_of(member.node)).or_default().insert(member.node.id);
            }
            self.busy_groups.insert((member.node.id, member.allocation.group.clone()), Delay::Wait(failure.clone()));
            self.busy_sites.insert(member.node.site_or_name().to_owned(), (member.node.id, Delay::Wait(failure)));
        } else if is_starting(member) {
            self.note_restart(member);
        }
    }

    pub fn note_restart(&mut self, member: &Member<'_>) {
        self.busy_sites.entry(member.node.site_or_name().to_owned()).or_insert((member.node.id, Delay::Order));
        self.busy_groups.entry((member.node.id, member.allocation.group.clone())).or_insert(Delay::Order);
    }

    fn has_excess_failures(&self, stage: usize) -> bool {
        !self.stages[stage].tolerates(self.failed.get(&stage).map_or(0, BTreeSet::len))
    }

    /// Succeeds if the next stage may start.
    fn judge_open_stage(&self, situation: Situation<'_>, members: &[Member<'_>]) -> Result<(), Delay> {
        let stage = &self.stages[self.open];
        let position = self.open_stage() + 1;
        let all: Vec<_> = members.iter().filter(|member| self.map.stage_of(member.node) == self.open).collect();
        let present = || all.iter().filter(|member| self.takes_part(member));
        if self.has_excess_failures(self.open)
            && let Some(failure) = present().find_map(|member| failure_of(member))
        {
            return Err(Delay::Wait(failure));
        }
        if present().any(|member| !member.has_site_change && (member.is_waiting || is_starting(member))) {
            return Err(Delay::Order);
        }
        let next = &self.stages[self.open + 1];
        let count = if all.is_empty() { self.count_unaffected(situation) } else { self.count(&all) };
        let Err(reason) = count.judge(stage, Some(next), self.now) else { return Ok(()) };
        debug!(job = %self.restart.job.id, stage = %stage.name, %reason, "the stage of a restart waits");
        Err(Delay::Wait(match reason {
            StageWait::TooFewNodes { .. } | StageWait::AilingNodes => Wait::Pilot { position, stage: stage.name.clone() },
            StageWait::Observation { until } => {
                let until = Timestamp(until.seconds().saturating_mul(1_000_000_000));
                Wait::Observation { position, stage: stage.name.clone(), until }
            }
            // No node will return to an empty stage, so a person has to decide. This wait raises an alert.
            StageWait::NoNodes | StageWait::Approval { .. } => Wait::Approval { position, stage: next.name.clone() },
        }))
    }

    /// Counts the nodes of the open stage, which has these members.
    fn count(&self, members: &[&Member<'_>]) -> StageCount {
        let none = BTreeSet::new();
        let failed = self.failed.get(&self.open).unwrap_or(&none);
        let mut nodes = BTreeSet::new();
        let mut updated = BTreeSet::new();
        let mut changed_at = Vec::new();
        for member in members.iter().filter(|member| !member.is_tolerated) {
            nodes.insert(member.node.id);
            // An instance that waits for its site's variable may not have the shared change yet.
            if self.takes_part(member) && !member.is_waiting && member.health.is_healthy() && !failed.contains(&member.node.id) {
                updated.insert(member.node.id);
                // A crash starts the observation again.
                changed_at.push(member.allocation.last_start().max(self.restart.started_at));
            }
        }
        // The failures that a user has accepted make the stage smaller, but not empty.
        StageCount { size: nodes.len().max(1), updated: updated.len(), ailing: 0, failed: failed.len(), changed_at }
    }

    /// Counts the nodes of the open stage if they run only other groups. As in a deployment, such a node is up to date.
    fn count_unaffected(&self, Situation { state, job, .. }: Situation<'_>) -> StageCount {
        let instances = state.allocations_of_job(&job.key).filter(|allocation| !allocation.is_terminal());
        let nodes = instances.filter_map(|allocation| state.node(allocation.node_id));
        let in_stage: BTreeSet<NodeId> = nodes.filter(|node| self.map.stage_of(node) == self.open).map(|node| node.id).collect();
        StageCount { size: in_stage.len(), updated: in_stage.len(), ..StageCount::default() }
    }

    /// Whether the failure of this instance is one that its stage allows, or is on a node that the restart has not reached.
    pub fn excuses(&self, member: &Member<'_>) -> bool {
        let stage = self.map.stage_of(member.node);
        let is_allowed = self.stages[stage].max_failures > 0 && !self.has_excess_failures(stage);
        is_allowed || fails_only_its_site(member) || stage > self.open || (member.is_waiting && self.held_until(member.node).is_some())
    }

    /// Judges the instances with templates that have started since `changed_at`. `None` if it need not wait for any of them.
    pub fn unfinished(&self, job: &Job, members: &[Member<'_>], changed_at: Timestamp) -> Option<Delay> {
        let mut delay = None;
        for member in members.iter().filter(|member| !member.is_waiting && self.takes_part(member)) {
            let Some(group) = job.group(&member.allocation.group) else { continue };
            let has_templates = group.tasks.iter().any(|task| !task.templates.is_empty());
            let is_reached = member.is_restarting || member.allocation.last_start() >= changed_at;
            if job.runs_to_end(group) || !has_templates || !is_reached {
                continue;
            }
            if is_starting(member) || matches!(member.health.verdict, Verdict::Failed(Failure::Suspended(_))) {
                delay = Some(Delay::Order);
            } else if let Some(failure) = failure_of(member)
                && !self.excuses(member)
            {
                return Some(Delay::Wait(failure));
            }
        }
        delay
    }

    pub fn allows(&self, member: &Member<'_>) -> Result<(), Delay> {
        if let Some(halt) = &self.halt
            && !member.has_site_change
        {
            return Err(Delay::Wait(halt.clone()));
        }
        let node = member.node;
        if let Some(until) = self.held_until(node) {
            return Err(Delay::Wait(Wait::Hold { node: node.name.clone(), until }));
        }
        if member.has_site_change
            && let Some(delay) = self.busy_groups.get(&(node.id, member.allocation.group.clone()))
        {
            return Err(delay.clone());
        }
        let Some(staging) = self.staging else { return if member.has_site_change { self.site_allows(node) } else { Ok(()) } };
        let stage = self.map.stage_of(node);
        if stage > self.open && !member.has_site_change {
            return Err(self.delay.clone());
        }
        let opens_at = next_opening(staging.windows_of(&self.stages[stage]), node, self.now).ok();
        let skips_windows = self.restart.skips_windows || !self.restart.options.nodes.is_empty();
        if !skips_windows && opens_at.is_none_or(|at| at > self.now) {
            return Err(Delay::Wait(Wait::Window { node: node.name.clone(), opens_at }));
        }
        self.site_allows(node)
    }

    fn site_allows(&self, node: &Node) -> Result<(), Delay> {
        match self.busy_sites.get(node.site_or_name()) {
            Some((busy, delay)) if *busy != node.id => Err(delay.clone()),
            _ => Ok(()),
        }
    }
}

fn failure_of(member: &Member<'_>) -> Option<Wait> {
    Some(Wait::Failure { alloc: member.allocation.id, failure: member.health.verdict.failure()?.clone() })
}

fn has_gone_back(member: &Member<'_>) -> bool {
    matches!(member.health.verdict, Verdict::Failed(Failure::SettingReverted(_)))
}

/// Whether a failure of the instance says nothing about the values that other sites get.
fn fails_only_its_site(member: &Member<'_>) -> bool {
    member.has_site_change && !has_gone_back(member)
}

fn is_starting(member: &Member<'_>) -> bool {
    member.health.verdict == Verdict::Starting || (member.is_restarting && member.health.is_healthy())
}
