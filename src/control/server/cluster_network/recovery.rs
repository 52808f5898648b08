//! Gives the nodes of a lost cluster their blocks again, before any of them returns.

use std::collections::{BTreeMap, BTreeSet};

use super::members::new_member;
use crate::{Server, ServerError};
use pannier_model::cluster_network::NetworkMember;
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{Command, State};

/// The members in a backup. Backups of 0.8 have none; the addresses of their allocations show the blocks that are in use.
pub(crate) fn recovered_members(saved: &State) -> Vec<NetworkMember> {
    let Some(settings) = saved.network_settings() else { return Vec::new() };
    if saved.objects::<NetworkMember>().next().is_some() {
        return saved.objects::<NetworkMember>().map(|member| NetworkMember::clone(member)).collect();
    }
    let (mut members, mut taken) = (BTreeMap::new(), BTreeSet::new());
    for row in saved.allocations().filter(|row| !row.is_client_terminal()) {
        let blocks = row.endpoints.cluster_addresses.iter().filter_map(|address| settings.blocks().find(|block| block.contains(address)));
        for block in blocks.filter(|block| taken.insert(block.network())) {
            members.entry(row.node_id).or_insert_with(|| new_member(row.node_id)).blocks.push(block);
        }
    }
    members.into_values().collect()
}

impl Server {
    /// A node of the new cluster that has one of these blocks asks for another one. The restore has stopped its allocations.
    pub(crate) async fn restore_network_members(&self, members: Vec<NetworkMember>) -> Result<(), ServerError> {
        if members.is_empty() {
            return Ok(());
        }
        let _turn = self.network.reporting.lock().await;
        let state = self.store().load();
        let is_in_the_way = |row: &NetworkMember| members.iter().flat_map(|member| &member.blocks).any(|block| row.blocks.contains(block));
        let displaced = state.objects::<NetworkMember>().filter(|row| is_in_the_way(row));
        let mut writes: Vec<AnyWrite> = displaced.map(|row| Write::<NetworkMember>::delete(row.node).into()).collect();
        writes.extend(members.into_iter().map(|member| AnyWrite::from(Write::put(member))));
        self.propose(Command::WriteObjects { writes }).await.map(drop)
    }
}
