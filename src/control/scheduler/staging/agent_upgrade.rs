//! Gives an upgrade of the agents its stages, and assigns its nodes to them.

use std::collections::BTreeMap;

use super::StageMap;
use pannier_model::agent_upgrade::{AgentUpgrade, UpgradeStatus, UpgradeStep, UpgradeTarget};
use pannier_model::fleet::{Stage, Staging};
use pannier_model::node::PROCESSOR_ATTRIBUTE;
use pannier_model::{Node, NodeId};
use pannier_util::clock::Timestamp;

/// `nodes` are all nodes of the cluster. Those with an entry in `first_steps` become targets. An entry without a node is ignored, because
/// the node may have been collected since the caller listed it.
pub fn stage_upgrade(upgrade: &mut AgentUpgrade, staging: &Staging, nodes: &[&Node], first_steps: &BTreeMap<NodeId, UpgradeStep>) {
    let with_windows = |stage: &Stage| Stage { windows: Some(staging.windows_of(stage).to_vec()), ..stage.clone() };
    upgrade.stages = staging.all_stages().iter().map(with_windows).collect();
    let map = StageMap::new(&upgrade.stages, nodes.iter().copied());
    for node in nodes {
        let Some(step) = first_steps.get(&node.id) else { continue };
        let mut target = UpgradeTarget::new(node, map.stage_of(node) as u32, *step);
        if let Some(other) = node.attributes.get(PROCESSOR_ATTRIBUTE).filter(|own| **own != upgrade.processor) {
            target.step = UpgradeStep::Skipped;
            target.detail = format!("it needs a program for {other}").into();
        }
        upgrade.targets.insert(node.id, target);
    }
}

/// Makes targets of nodes that have registered after the start of the upgrade, and lets a complete upgrade run again for them.
pub fn add_latecomers<'a>(upgrade: &mut AgentUpgrade, latecomers: &[&Node], all_nodes: impl Iterator<Item = &'a Node>) {
    if latecomers.is_empty() {
        return;
    }
    let map = StageMap::new(&upgrade.stages, all_nodes);
    for node in latecomers {
        upgrade.targets.insert(node.id, UpgradeTarget::new(node, map.stage_of(node) as u32, UpgradeStep::Waiting(Timestamp(0))));
    }
    upgrade.status = UpgradeStatus::Running;
}
