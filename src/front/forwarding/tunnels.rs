//! The tunnels of nodes that are connected to this server.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use pannier_model::NodeId;
use pannier_rpc::Channel;

/// One channel for each node. When a node connects again, the new channel replaces the old one.
#[derive(Default)]
pub struct Tunnels {
    channels: Mutex<BTreeMap<NodeId, Channel>>,
}

impl Tunnels {
    pub fn insert(&self, node: NodeId, channel: Channel) {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        channels.retain(|_, channel| !channel.is_broken());
        channels.insert(node, channel);
    }

    pub fn get(&self, node: NodeId) -> Option<Channel> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if channels.get(&node)?.is_broken() {
            channels.remove(&node);
            return None;
        }
        channels.get(&node).cloned()
    }
}
