//! Decides which nodes are upgraded next, and when a stage has passed or failed.
//!
//! A node counts towards `max_failures` if its download is refused or its disk is full, if it returns to its earlier binary or is not
//! ready, and if it goes down within `observe`, also after a promotion. One that is silent after its restart blocks its stage until it
//! returns, or until the command is repeated. A node whose version was changed meanwhile is skipped. With windows, a node without a time
//! zone counts as offline. While the upgrade for one CPU architecture waits for a promotion, `-promote` ends no observation for another
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pannier_model::agent_upgrade::{AgentUpgrade, Obstacle, UpgradeStatus, UpgradeStep, UpgradeTarget};
use pannier_model::fleet::StageState;
use pannier_model::node::NodeStatus;
use pannier_model::{Node, NodeId};
use pannier_util::clock::Timestamp;

/// A node that has refused this many uploads has failed. One refusal proves nothing: after a lost link, a node refuses uploads until it has
/// noticed the end of the previous one.
const MAX_REFUSED_UPLOADS: u8 = 3;
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);

/// The number of downloads that the leader follows at a time for one upgrade.
const MAX_DOWNLOADS: usize = 50;

/// How long a node that does not answer counts as away.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

pub type Nodes<'a> = BTreeMap<NodeId, &'a Node>;

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Away,
    Skipped(String),
    /// The node has downloaded the program, or needs an upload. This is not stored: the next leader asks again.
    Prepared,
    UploadRefused(String),
    Installed,
    Interrupted(String),
    NotInstalled,
    Upgraded,
    Failed(String),
}

pub fn record(target: &mut UpgradeTarget, outcome: Outcome, now: Timestamp) {
    target.failed_transfers += u8::from(matches!(outcome, Outcome::UploadRefused(_)));
    let (step, detail) = match outcome {
        Outcome::Prepared => return,
        Outcome::UploadRefused(cause) if target.failed_transfers >= MAX_REFUSED_UPLOADS => (UpgradeStep::Failed, cause),
        Outcome::UploadRefused(cause) => (UpgradeStep::Waiting(now + REFUSAL_PAUSE), cause),
        Outcome::Away | Outcome::NotInstalled => (UpgradeStep::Waiting(now + RETRY_PAUSE), target.detail.to_string()),
        Outcome::Skipped(reason) => (UpgradeStep::Skipped, reason),
        Outcome::Installed => (UpgradeStep::Restarting, String::new()),
        Outcome::Interrupted(error) => (UpgradeStep::Unconfirmed, error),
        Outcome::Upgraded => (UpgradeStep::Done(now), String::new()),
        Outcome::Failed(error) => (UpgradeStep::Failed, error),
    };
    (target.step, target.detail) = (step, detail.into());
}

pub fn busy_sites<'a>(upgrade: &AgentUpgrade, nodes: &Nodes<'a>) -> Vec<&'a str> {
    let active = upgrade.targets.iter().filter(|(_, target)| target.step.is_active());
    active.filter_map(|(id, _)| nodes.get(id).copied()).map(Node::site_or_name).collect()
}

/// The nodes that begin to download now, in or outside of their windows. `running` downloads have not ended yet.
pub fn next_downloads(
    upgrade: &AgentUpgrade,
    nodes: &Nodes<'_>,
    has_begun: impl Fn(NodeId) -> bool,
    running: usize,
    now: Timestamp,
) -> Vec<NodeId> {
    let is_due = |id: NodeId, target: &UpgradeTarget| {
        upgrade.lacking_leader.is_none()
            && matches!(target.step, UpgradeStep::Waiting(_))
            && upgrade.offers_program_to(target)
            && !has_begun(id)
            && !matches!(upgrade.obstacle(target, nodes.get(&id).copied(), now), Some(Obstacle::Away | Obstacle::Held(_)))
    };
    let due = upgrade.targets.iter().filter(|(id, target)| is_due(**id, target));
    due.map(|(id, _)| *id).take(MAX_DOWNLOADS.saturating_sub(running)).collect()
}

/// `busy` are the sites at which other upgrades change a node. Only `prepared` nodes get a turn.
pub fn advance<'a>(
    upgrade: &mut AgentUpgrade,
    nodes: &Nodes<'a>,
    mut busy: BTreeSet<&'a str>,
    prepared: &BTreeSet<NodeId>,
    now: Timestamp,
) {
    if upgrade.status == UpgradeStatus::Running {
        record_failures(upgrade, nodes, now);
    }
    stop_transfers(upgrade, nodes, now);
    if upgrade.status != UpgradeStatus::Running {
        return;
    }
    start_stages(upgrade, nodes, now);
    if upgrade.lacking_leader.is_some() {
        return;
    }
    busy.extend(busy_sites(upgrade, nodes));
    let active = upgrade.targets.values().filter(|target| target.step.is_active()).count();
    let mut starting = Vec::new();
    for (id, target) in &upgrade.targets {
        if active + starting.len() < upgrade.parallel as usize
            && matches!(target.step, UpgradeStep::Waiting(_))
            && target.stage < upgrade.started_stages
            && prepared.contains(id)
            && let Some(node) = nodes.get(id).copied()
            && upgrade.obstacle(target, Some(node), now).is_none()
            && busy.insert(node.site_or_name())
        {
            starting.push(*id);
        }
    }
    for id in starting {
        upgrade.targets.entry(id).and_modify(|target| target.step = UpgradeStep::Sending);
    }
}

fn record_failures(upgrade: &mut AgentUpgrade, nodes: &Nodes<'_>, now: Timestamp) {
    for (id, target) in &mut upgrade.targets {
        if let UpgradeStep::Done(at) = target.step
            && let Some(stage) = upgrade.stages.get(target.stage as usize)
            && let Some(node) = nodes.get(id)
            && matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected)
            && node.status_updated_at > at
            && node.status_updated_at <= at + stage.observe
        {
            record(target, Outcome::Failed("it went silent after its upgrade".to_owned()), now);
        }
    }
    let failures =
        |stage: u32| upgrade.targets.values().filter(|target| target.stage == stage && target.step == UpgradeStep::Failed).count();
    if (0..).zip(&upgrade.stages).any(|(position, stage)| !stage.tolerates(failures(position))) {
        upgrade.status = UpgradeStatus::Failed;
    }
}

/// A node restarts at the end of an upload or installation, so neither may outlast its window. Downloads go on.
fn stop_transfers(upgrade: &mut AgentUpgrade, nodes: &Nodes<'_>, now: Timestamp) {
    let mut stopped = Vec::new();
    for (id, target) in upgrade.targets.iter().filter(|(_, target)| target.step == UpgradeStep::Sending) {
        let reason = match upgrade.obstacle(target, nodes.get(id).copied(), now) {
            _ if upgrade.status == UpgradeStatus::Failed => "the upgrade has failed",
            Some(Obstacle::Away) => "it went away during the transfer",
            Some(Obstacle::Held(_)) => "it was held during the transfer",
            Some(Obstacle::Window(_) | Obstacle::UnusableWindow(_)) => "its window closed during the transfer",
            None => continue,
        };
        stopped.push((*id, reason));
    }
    for (id, reason) in stopped {
        upgrade.targets.entry(id).and_modify(|target| record(target, Outcome::Interrupted(reason.to_owned()), now));
    }
}

fn start_stages(upgrade: &mut AgentUpgrade, nodes: &Nodes<'_>, now: Timestamp) {
    upgrade.state = loop {
        if let Some(state) = unfinished_work(upgrade, nodes, now) {
            break state;
        }
        if let Some(reason) = upgrade.stage_wait(|id| nodes.get(&id).copied(), now) {
            tracing::debug!(started_stages = upgrade.started_stages, %reason, "the stage of an upgrade waits");
            break reason.state();
        }
        if upgrade.started_stages as usize >= upgrade.stages.len() {
            if !upgrade.needs_program() {
                upgrade.status = UpgradeStatus::Complete;
            }
            break StageState::WaitingForNodes;
        }
        upgrade.started_stages += 1;
    };
}

/// What the nodes of the current stage still have to do. Nodes that are away or held do not block it.
fn unfinished_work(upgrade: &AgentUpgrade, nodes: &Nodes<'_>, now: Timestamp) -> Option<StageState> {
    let position = upgrade.started_stages.checked_sub(1)?;
    let mut state = None;
    for (id, target) in upgrade.targets.iter().filter(|(_, target)| target.stage == position && target.step.is_open()) {
        if target.step.is_active() {
            return Some(StageState::Updating);
        }
        match upgrade.obstacle(target, nodes.get(id).copied(), now) {
            None => return Some(StageState::Updating),
            Some(Obstacle::Window(_)) => state = Some(StageState::WaitingForWindow),
            Some(Obstacle::Away | Obstacle::Held(_) | Obstacle::UnusableWindow(_)) => {}
        }
    }
    state
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::fixtures;
    use pannier_model::fleet::{Hold, Stage};
    use pannier_model::stage_examples;

    struct Fleet {
        upgrade: AgentUpgrade,
        nodes: Vec<Node>,
        downloading: BTreeSet<NodeId>,
        now: Timestamp,
    }

    impl Fleet {
        /// Each node has a site and a stage. Its id is its position.
        fn new(nodes: &[(&str, u32)]) -> Self {
            let stages = vec![Stage::named("first".into()), Stage::named("rest".into())];
            let upgrade = AgentUpgrade { stages, parallel: 3, ..AgentUpgrade::default() };
            let mut fleet = Self { upgrade, nodes: Vec::new(), downloading: BTreeSet::new(), now: Timestamp(1) };
            for (id, (site, stage)) in (0..).zip(nodes) {
                let mut node = fixtures::node(id);
                node.meta.insert("site".into(), (*site).into());
                node.meta.insert("timezone".into(), "UTC".into());
                fleet.upgrade.targets.insert(node.id, UpgradeTarget::new(&node, *stage, UpgradeStep::Waiting(Timestamp(0))));
                fleet.nodes.push(node);
            }
            fleet
        }

        /// Returns the nodes that are being sent the program.
        fn after(&mut self, seconds: u64) -> Vec<u128> {
            self.now = self.now + Duration::from_secs(seconds);
            let nodes: Nodes<'_> = self.nodes.iter().map(|node| (node.id, node)).collect();
            let prepared = nodes.keys().copied().filter(|id| !self.downloading.contains(id)).collect();
            advance(&mut self.upgrade, &nodes, BTreeSet::new(), &prepared, self.now);
            self.upgrade.targets.iter().filter(|(_, target)| target.step == UpgradeStep::Sending).map(|(id, _)| id.0).collect()
        }

        fn next_downloads(&self, running: usize) -> Vec<u128> {
            let nodes: Nodes<'_> = self.nodes.iter().map(|node| (node.id, node)).collect();
            next_downloads(&self.upgrade, &nodes, |_| false, running, self.now).into_iter().map(|id| id.0).collect()
        }

        fn report(&mut self, node: u128, outcome: Outcome) {
            record(self.upgrade.targets.get_mut(&NodeId(node)).unwrap(), outcome, self.now);
        }
    }

    #[test]
    fn an_upgrade_follows_the_table_of_stages() {
        let sites = ["a", "b", "c"];
        for example in stage_examples::all(&sites.map(Into::into)) {
            let mut fleet = Fleet::new(&sites.into_iter().zip(example.positions).collect::<Vec<_>>());
            fleet.upgrade.stages = example.stages;
            for node in example.held {
                fleet.nodes[*node].hold = Some(Box::new(Hold::new("sale".into(), fleet.now + Duration::from_secs(3600))));
            }
            let mut reached = Vec::new();
            while let Some(node) = fleet.after(1).first().copied() {
                fleet.report(node, Outcome::Upgraded);
                reached.push(usize::try_from(node).unwrap());
            }
            assert_eq!(reached, example.reached, "{}", example.name);
            assert_eq!((fleet.upgrade.started_stages == 1).then_some(fleet.upgrade.state), example.wait, "{}", example.name);
        }
    }

    #[test]
    fn stages_pass_one_node_of_a_site_at_a_time_and_reach_absent_nodes_later() {
        let mut fleet = Fleet::new(&[("a", 0), ("a", 0), ("b", 0), ("c", 1)]);
        fleet.upgrade.stages[0].observe = Duration::from_secs(60);
        fleet.upgrade.stages[1].approval = true;
        fleet.nodes[2].status = NodeStatus::Down;
        assert_eq!(fleet.after(0), [0]);
        fleet.report(0, Outcome::Upgraded);
        assert_eq!(fleet.after(0), [1]);
        fleet.report(1, Outcome::Upgraded);
        assert!(fleet.after(59).is_empty() && !fleet.upgrade.can_be_approved());
        assert!(fleet.after(1).is_empty() && fleet.upgrade.approve());
        assert_eq!(fleet.after(0), [3]);
        fleet.report(3, Outcome::Upgraded);
        assert!(fleet.after(0).is_empty() && fleet.upgrade.needs_program());
        fleet.nodes[2].status = NodeStatus::Ready;
        assert_eq!(fleet.after(0), [2]);
        fleet.report(2, Outcome::Upgraded);
        fleet.after(0);
        assert_eq!(fleet.upgrade.status, UpgradeStatus::Complete);
    }

    #[test]
    fn a_promotion_ends_the_observation_of_each_stage() {
        let mut fleet = Fleet::new(&[("a", 0), ("b", 1), ("c", 1)]);
        for stage in &mut fleet.upgrade.stages {
            stage.observe = Duration::from_secs(3600);
        }
        fleet.nodes[2].status = NodeStatus::Down;
        for node in [0, 1] {
            assert_eq!(fleet.after(1), [node]);
            assert!(!fleet.upgrade.approve(), "a node is being upgraded");
            fleet.report(node, Outcome::Upgraded);
            assert!(fleet.after(1).is_empty());
            assert_eq!(fleet.upgrade.state, StageState::Observing);
            assert!(fleet.upgrade.approve());
        }
        assert!(fleet.after(1).is_empty());
        assert!(!fleet.upgrade.approve(), "only the absent node is left");
        fleet.nodes[2].status = NodeStatus::Ready;
        assert_eq!(fleet.after(1), [2]);
        fleet.report(2, Outcome::Upgraded);
        fleet.after(1);
        assert_eq!(fleet.upgrade.status, UpgradeStatus::Complete);
    }

    #[test]
    fn a_node_waits_for_its_hold_and_its_window_and_proves_nothing_meanwhile() {
        let mut fleet = Fleet::new(&[("a", 0), ("b", 1)]);
        fleet.upgrade.stages[0].windows = Some(vec!["02:00-03:00".into()]);
        fleet.nodes[0].hold = Some(Box::new(Hold::new("sale".into(), fleet.now + Duration::from_secs(3600))));
        assert!(fleet.after(0).is_empty() && fleet.upgrade.state == StageState::WaitingForNodes);
        assert!(fleet.after(3600).is_empty() && fleet.upgrade.state == StageState::WaitingForWindow);
        assert_eq!(fleet.after(3600), [0]);
        assert!(fleet.after(3600).is_empty(), "the transfer ends with the window");
        fleet.report(0, Outcome::NotInstalled);
        assert!(fleet.after(60).is_empty());
        fleet.upgrade.skips_windows = true;
        assert_eq!(fleet.after(0), [0]);
    }

    #[test]
    fn the_nodes_of_a_started_stage_download_outside_of_their_window_unless_they_are_held() {
        let mut fleet = Fleet::new(&[("a", 0), ("b", 0), ("c", 0), ("d", 1)]);
        fleet.upgrade.stages[0].windows = Some(vec!["02:00-03:00".into()]);
        fleet.nodes[1].hold = Some(Box::new(Hold::new("sale".into(), fleet.now + Duration::from_secs(3600))));
        assert!(fleet.after(0).is_empty());
        assert_eq!(fleet.next_downloads(0), [0, 2]);
        assert_eq!(fleet.next_downloads(MAX_DOWNLOADS - 1), [0]);
    }

    #[test]
    fn a_download_takes_no_turn_from_others_and_a_lost_link_uses_up_nothing() {
        let mut fleet = Fleet::new(&[("a", 0), ("b", 0)]);
        fleet.upgrade.parallel = 1;
        fleet.downloading.insert(NodeId(0));
        for _ in 0..10 {
            assert_eq!(fleet.after(60), [1]);
            fleet.report(1, Outcome::Interrupted("the link is down".to_owned()));
            fleet.report(1, Outcome::NotInstalled);
        }
        assert_eq!(fleet.upgrade.status, UpgradeStatus::Running);
    }

    #[test]
    fn an_empty_stage_that_selects_nodes_waits_for_an_operator() {
        let mut fleet = Fleet::new(&[("a", 1)]);
        fleet.upgrade.stages[0].sites = vec!["mistake".into()];
        assert!(fleet.after(0).is_empty() && fleet.upgrade.approve());
        assert_eq!(fleet.after(0), [0]);
    }

    #[test]
    fn repeated_refusals_and_a_silent_node_fail_the_upgrade() {
        let mut fleet = Fleet::new(&[("a", 0), ("b", 0), ("c", 1)]);
        (fleet.upgrade.stages[0].observe, fleet.upgrade.stages[0].max_failures) = (Duration::from_secs(600), 1);
        fleet.report(1, Outcome::Upgraded);
        for _ in 0..MAX_REFUSED_UPLOADS {
            assert_eq!(fleet.after(60), [0]);
            fleet.report(0, Outcome::UploadRefused("the disk is full".to_owned()));
        }
        assert!(fleet.after(60).is_empty() && fleet.upgrade.state == StageState::Observing);
        (fleet.nodes[1].status, fleet.nodes[1].status_updated_at) = (NodeStatus::Down, fleet.now);
        assert!(fleet.after(600).is_empty() && !fleet.upgrade.needs_program());
        assert_eq!(fleet.upgrade.status, UpgradeStatus::Failed);
    }
}
