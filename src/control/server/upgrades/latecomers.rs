//! Finds the nodes that have registered with an earlier release since the last upgrade began.
//!
//! The command could not list them: the cluster had forgotten them during a long absence, or they are new.

use pannier_model::Node;
use pannier_model::agent_upgrade::{AgentUpgrade, UpgradeStatus};
use pannier_model::node::PROCESSOR_ATTRIBUTE;
use pannier_model::security::Identity;
use pannier_state::State;
use pannier_util::version::Release;

/// A failed upgrade has none, because its program must not reach further nodes.
pub fn of<'a>(upgrade: &AgentUpgrade, state: &'a State) -> Vec<&'a Node> {
    if upgrade.status == UpgradeStatus::Failed {
        return Vec::new();
    }
    let current = Release::current();
    let is_late = |node: &&Node| {
        node.create_index > upgrade.create_index
            && !upgrade.targets.contains_key(&node.id)
            && node.release().is_some_and(|release| release < current)
            && node.attributes.get(PROCESSOR_ATTRIBUTE) == Some(&upgrade.processor)
            // The node of a server has not joined as a client. Only the command restarts servers, because it watches the quorum.
            && state.security().members.contains_key(&Identity::client(node.id))
    };
    state.nodes().map(|node| &**node).filter(is_late).collect()
}
