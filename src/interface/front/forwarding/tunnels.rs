//! The tunnels of nodes that are connected to this server.

use std::collections::BTreeMap;
use std::sync::Mutex;

use pannier_model::NodeId;
use pannier_rpc::Channel;
use pannier_util::sync::lock;

/// One channel for each node. When a node connects again, the new channel replaces the old one.
#[derive(Default)]
pub struct Tunnels {
    channels: Mutex<BTreeMap<NodeId, Channel>>,
}

impl Tunnels {
    pub fn insert(&self, node: NodeId, channel: Channel) {
        let mut channels = lock(&self.channels);
        channels.retain(|_, channel| !channel.is_broken());
        channels.insert(node, channel);
    }

    pub fn get(&self, node: NodeId) -> Option<Channel> {
        let mut channels = lock(&self.channels);
        if channels.get(&node)?.is_broken() {
            channels.remove(&node);
            return None;
        }
        channels.get(&node).cloned()
    }
}
