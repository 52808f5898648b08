//! Ends the day for which a deleted volume or a retired copy is kept.
//!
//! The leader records that in the state, and only then does the node remove the data. So a node with a wrong clock removes nothing early,
//! and nothing is recovered while its data is being removed. The node's report removes the record.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::copies;
use super::grace::GracePeriods;
use crate::Server;
use crate::controller::{Controller, OnError, RoundError, changed};
use pannier_model::volume::{Volume, VolumeOperation};
use pannier_model::volume_copy::NodeCopies;
use pannier_model::{NodeId, Text, VolumeId};
use pannier_state::objects::Write;
use pannier_state::volume_copies::ListedCopy;
use pannier_state::{Command, State, Table, VolumeFeature};
use pannier_util::clock::Timestamp;

/// The time between two rounds while something is kept.
const INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct VolumePurger {
    volumes: watch::Receiver<u64>,
    copies: watch::Receiver<u64>,
    kept: Kept,
}

pub(super) struct Kept {
    deleted: GracePeriods<VolumeId>,
    retired: GracePeriods<(NodeId, Text)>,
}

impl Controller for VolumePurger {
    const NAME: &'static str = "volume_purger";
    const ON_ERROR: OnError = OnError::RetryAfter(Duration::from_secs(5));

    fn new(server: &Server) -> Self {
        let [volumes, copies] = [Table::Volumes, Table::NodeCopies].map(|table| server.store().watch_table(table));
        Self { volumes, copies, kept: Kept::new() }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.volumes.mark_unchanged();
        self.copies.mark_unchanged();
        let due = self.kept.due(&server.store().load(), Timestamp::now());
        for command in due {
            server.propose(command).await.map_err(|error| RoundError::new("cannot purge the old data of a volume", error))?;
        }
        Ok(())
    }

    async fn wait(&mut self, _server: &Server) {
        tokio::select! {
            biased;
            () = changed(&mut self.volumes) => {}
            () = changed(&mut self.copies) => {}
            () = tokio::time::sleep(INTERVAL), if !self.kept.deleted.is_empty() || !self.kept.retired.is_empty() => {}
        }
    }
}

impl Kept {
    pub(super) fn new() -> Self {
        Self { deleted: GracePeriods::new(), retired: GracePeriods::new() }
    }

    pub(super) fn due(&mut self, state: &State, now: Timestamp) -> Vec<Command> {
        let mut deleted: Vec<_> =
            state.volumes_with(VolumeFeature::Deleted).filter(|volume| state.volume_conflict(volume).is_none()).collect();
        deleted.retain(|volume| !is_kept_for_site(state, volume));
        self.deleted.update(deleted.iter().filter_map(|volume| Some((volume.id, volume.deleted_at?))), now);
        let copies = state.lists_with_retired_copies().flat_map(|list| ListedCopy::all_of(list));
        self.retired.update(copies.filter_map(period_of), now);
        let purges = deleted.into_iter().filter_map(|volume| self.purge(state, volume, now));
        purges.chain(state.lists_with_retired_copies().filter_map(|list| self.expire(state, list))).collect()
    }

    fn purge(&self, state: &State, volume: &Volume, now: Timestamp) -> Option<Command> {
        let is_purging = volume.operation == Some(VolumeOperation::Purge);
        if !is_purging && !self.deleted.is_over(volume.id, volume.deleted_at?) {
            return None;
        }
        // No node will report. If it returns, it keeps the data.
        if state.node(volume.node).is_none() {
            return Some(copies::forget_volume(state, volume));
        }
        let purging = Volume { operation: Some(VolumeOperation::Purge), modify_time: now, ..volume.clone() };
        (!is_purging).then(|| Write::put(purging).if_index(Some(volume.modify_index)).into())
    }

    fn expire(&self, state: &State, list: &NodeCopies) -> Option<Command> {
        let is_over = |listed: ListedCopy<'_>| period_of(listed).is_some_and(|(key, retired_at)| self.retired.is_over(key, retired_at));
        // The order is withdrawn if the copy is needed again before its node has removed it.
        let is_due =
            |listed: &ListedCopy<'_>| (is_over(*listed) || list.expired.contains(&listed.copy.path)) && state.is_expendable(*listed);
        let expired: Vec<Text> = ListedCopy::all_of(list).filter(is_due).map(|listed| listed.copy.path.clone()).collect();
        let changed = (expired != list.expired).then(|| NodeCopies { expired, ..list.clone() })?;
        Some(Write::put(changed).if_index(Some(list.modify_index)).into())
    }
}

/// What a replacement has given up stays while its box is retired, waits, or works for another site, unless somebody purges it or the node.
fn is_kept_for_site(state: &State, volume: &Volume) -> bool {
    let Some(node) = state.node(volume.node) else { return false };
    let is_waiting = volume.site.is_some() && state.is_waiting_for_data(node.id);
    state.is_retired(node.id) || is_waiting || (volume.is_replaceable && volume.is_foreign_to(node))
}

fn period_of(listed: ListedCopy<'_>) -> Option<((NodeId, Text), Timestamp)> {
    Some(((listed.list.node, listed.copy.path.clone()), listed.copy.retired_at?))
}
