//! Stores the copies that nodes report, and holds the volumes that these contradict.
//!
//! A replaced copy stays longer than a day while the copy in use is unavailable. After `node reset-identity`, deleting a volume does not
//! remove the copy that the new node reports; `node purge` of the old node frees it for `adopt` or `discard`. After the loss of all
//! servers, jobs get no new volumes until each node of the restored state has joined, is down, or is purged.

use std::sync::Arc;

use tokio::sync::watch;

use crate::controller::{Controller, OnError, RoundError, changed};
use crate::{Server, ServerError};
use pannier_model::volume::VolumeOperation;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::volume_copy::{NodeCopies, VolumeCopy};
use pannier_model::{NodeId, Text, Volume};
use pannier_rpc::volumes::CopyWork;
use pannier_state::objects::Write;
use pannier_state::volume_copies::ListedCopy;
use pannier_state::{Command, State, Table};
use pannier_util::clock::Timestamp;

/// The volume as its node gets it. The node must not act on a restored row before [`VolumeConflicts`] has seen that.
pub(super) fn for_node(state: &State, volume: &Arc<Volume>) -> Arc<Volume> {
    let Some(conflict) = state.volume_conflict(volume) else { return Arc::clone(volume) };
    let operation = volume.operation.filter(|operation| *operation != VolumeOperation::Purge);
    Arc::new(Volume { conflict: Some(conflict.message().into()), is_held: true, operation, ..Volume::clone(volume) })
}

pub(super) fn work(state: &State, node: NodeId) -> Option<CopyWork> {
    let Some(list) = state.object::<NodeCopies>(&node) else { return state.volumes_of_node(node).next().map(|_| CopyWork::default()) };
    let mut work = CopyWork { listed: list.copies.clone(), ..CopyWork::default() };
    for listed in ListedCopy::all_of(list) {
        let (copy, volume) = (listed.copy, state.volume(listed.copy.volume));
        if list.expired.contains(&copy.path) && state.is_expendable(listed) {
            work.to_remove.push(copy.path.clone());
        }
        if volume.is_some_and(|volume| listed.is_named_by(volume)) {
            continue;
        }
        let is_handed_over = volume.is_some_and(|volume| {
            let failover = volume.standby.as_ref().and_then(|standby| standby.failovers.last());
            failover.is_some_and(|failover| (failover.from, failover.from_copy, failover.loss) == (node, copy.number, None))
                && state.volume_conflict(volume).is_none()
        });
        if (listed.is_discarded() || is_handed_over) && copy.retired_at.is_none() {
            work.to_retire.push(copy.key());
        }
        if let Some(volume) =
            volume.filter(|volume| copy.record.is_some() && !copy.is_replaced() && volume.generation() > copy.generation())
        {
            work.replaced.push((copy.key(), volume.generation()));
        }
    }
    Some(work)
}

/// The node repeats its report until its work lists these copies.
pub(super) async fn record(server: &Server, node: NodeId, mut copies: Vec<VolumeCopy>) -> Result<(), ServerError> {
    let state = server.store().load();
    let Some(node_name) = state.node(node).map(|row| row.name.clone()) else { return Ok(()) };
    copies.retain(|copy| copy.recorded().is_none_or(|volume| volume.id == copy.volume));
    copies.sort_by_key(|copy| copy.volume);
    let mut list = state.object::<NodeCopies>(&node).map_or_else(|| NodeCopies::new(node, "".into()), |list| NodeCopies::clone(list));
    if list.copies == copies {
        return Ok(());
    }
    // A restored state may have brought a discarded copy back into use.
    let is_in_use = |copy: &VolumeCopy| state.volume(copy.volume).is_some_and(|volume| (volume.node, volume.copy) == (node, copy.number));
    list.discarded.retain(|key| copies.iter().any(|copy| copy.key() == *key && !is_in_use(copy)));
    list.expired.retain(|path| copies.iter().any(|copy| copy.path == *path));
    let index = list.modify_index;
    let write = if copies.is_empty() { Write::delete(node) } else { Write::put(NodeCopies { node_name, copies, ..list }) };
    server.propose(write.if_index(Some(index)).into()).await.map(drop)
}

/// Removes the row of a purged volume, and gives up the copies that nodes still list, except for an original on another node.
pub(super) fn forget_volume(state: &State, volume: &Volume) -> Command {
    let mut lists: Vec<&NodeCopies> = state.copies_of_volume(volume.id).map(|listed| listed.list).collect();
    lists.dedup_by_key(|list| list.node);
    let mut writes = vec![Write::<Volume>::delete(volume.id).if_index(Some(volume.modify_index)).into()];
    for list in lists {
        let mut changed = list.clone();
        let given_up = list.of_volume(volume.id).filter(|copy| !is_original_elsewhere(ListedCopy { list, copy }, volume));
        changed.discarded.extend(given_up.map(VolumeCopy::key));
        writes.push(Write::put(changed).if_index(Some(list.modify_index)).into());
    }
    Command::WriteObjects { writes }
}

/// Whether another node has the volume's disk, as after a reset of its identity. That may be the only data, also while this node is away.
fn is_original_elsewhere(listed: ListedCopy<'_>, volume: &Volume) -> bool {
    let is_same_copy = listed.copy.number == volume.copy && listed.copy.generation() == volume.generation();
    listed.list.node != volume.node && is_same_copy && listed.is_current() && !listed.copy.is_from_standby()
}

/// Holds each volume while it has a conflict, so that the scheduler stops its users and places none.
pub(crate) struct VolumeConflicts {
    volumes: watch::Receiver<u64>,
    copies: watch::Receiver<u64>,
}

impl Controller for VolumeConflicts {
    const NAME: &'static str = "volume_conflicts";
    const ON_ERROR: OnError = OnError::RETRY_SOON;

    fn new(server: &Server) -> Self {
        let [volumes, copies] = [Table::Volumes, Table::NodeCopies].map(|table| server.store().watch_table(table));
        Self { volumes, copies }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.volumes.mark_unchanged();
        self.copies.mark_unchanged();
        let (state, now) = (server.store().load(), Timestamp::now());
        // What was discarded must stay so if the node returns.
        let gone = state
            .objects::<NodeCopies>()
            .filter(|list| list.discarded.is_empty() && state.node(list.node).is_none() && !state.has_current_copies(list.node));
        let removals = gone.map(|list| Write::<NodeCopies>::delete(list.node).if_index(Some(list.modify_index)).into());
        let commands: Vec<Command> = state.conflict_candidates().filter_map(|volume| hold(&state, volume, now)).chain(removals).collect();
        let mut result = Ok(());
        for command in commands {
            result = result.and(server.propose(command).await.map(drop));
        }
        result.map_err(|error| RoundError::new("cannot record the conflict of a volume yet", error))
    }

    async fn wait(&mut self, _server: &Server) {
        tokio::select! {
            biased;
            () = changed(&mut self.volumes) => {}
            () = changed(&mut self.copies) => {}
        }
    }
}

/// A deleted row is not written, because its index tells when it was deleted. A move ends by itself when there is a conflict.
fn hold(state: &State, volume: &Volume, now: Timestamp) -> Option<Command> {
    if volume.is_deleted() || volume.operation == Some(VolumeOperation::Move) {
        return None;
    }
    let conflict: Option<Text> = state.volume_conflict(volume).map(|conflict| conflict.message().into());
    if conflict == volume.conflict && (conflict.is_none() || volume.is_held) {
        return None;
    }
    let is_held = conflict.is_some() || state.object::<Backups>(&BackupSubject::Volume(volume.id)).is_some_and(|row| row.holds_volume());
    Some(Write::put(Volume { conflict, is_held, modify_time: now, ..volume.clone() }).if_index(Some(volume.modify_index)).into())
}
