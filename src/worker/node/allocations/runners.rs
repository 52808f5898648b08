//! The allocations of this node: a runner for each one that has work to do, and a small record for each one that has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::admission::Occupants;
use crate::alloc_runner::{AllocMessage, AllocRunner, AllocRunnerHandle, AllocView, EndedAllocation, RunnerExit};
use crate::machine::reboot;
use crate::offline::offline_restart::was_restarted;
use crate::shared::Shared;
use crate::storage::anonymous_volumes::{self, late};
use crate::storage::ephemeral_disk;
use crate::storage::kept_disks::{KeptDisks, instance};
use crate::storage::left_files;
use pannier_model::event_cause::EventCause;
use pannier_model::{AllocId, Allocation, Node};
use pannier_rpc::Assignment;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::heap;
use pannier_util::sync::lock;

/// The allocations of this node and the background work around them.
pub struct Runners {
    shared: Arc<Shared>,
    table: Mutex<Table>,
    tasks: Mutex<JoinSet<()>>,
    /// Notified when a record has replaced a runner.
    pub retired: Notify,
    /// Notified when a user has started an ended allocation. The servers may have ended it for good, so all assignments are needed.
    pub restarted_offline: Notify,
}

/// An allocation is either in `handles` or in `ended`.
#[derive(Default)]
struct Table {
    handles: BTreeMap<AllocId, AllocRunnerHandle>,
    ended: BTreeMap<AllocId, Box<EndedAllocation>>,
    /// The ended allocations without a sticky disk, by the time of their end.
    removable: BTreeSet<(Timestamp, AllocId)>,
    /// Allocations whose files a successor takes over. Its version of the job decides this, so their own disk need not be sticky.
    inherited: BTreeSet<AllocId>,
    /// See [`Runners::early_removals`].
    early_removals: u64,
    /// See [`Runners::record_removals`].
    recorded_removals: Option<BTreeSet<AllocId>>,
}

impl Table {
    /// Replaces the record of an ended allocation by a runner, whose loop the caller starts.
    fn wake(&mut self, id: AllocId, shared: &Arc<Shared>) -> Option<(AllocRunner, AllocRunnerHandle)> {
        let ended = self.ended.remove(&id)?;
        self.removable.remove(&(ended.ended_at, id));
        let (runner, handle) = ended.into_runner(Arc::clone(shared));
        self.handles.insert(id, handle.clone());
        Some((runner, handle))
    }

    fn note_early_removal(&mut self, id: AllocId) {
        self.early_removals += 1;
        if let Some(recorded) = &mut self.recorded_removals {
            recorded.insert(id);
        }
    }
}

impl Runners {
    pub fn new(shared: Arc<Shared>) -> Arc<Self> {
        Arc::new(Self {
            shared,
            table: Mutex::default(),
            tasks: Mutex::default(),
            retired: Notify::new(),
            restarted_offline: Notify::new(),
        })
    }

    /// Starts the loop of `runner`. Its handle is removed when the loop ends, even by a panic.
    pub fn spawn(self: &Arc<Self>, runner: AllocRunner, handle: AllocRunnerHandle) {
        self.table().handles.insert(runner.id(), handle);
        self.spawn_loop(runner);
    }

    fn spawn_loop(self: &Arc<Self>, mut runner: AllocRunner) {
        let mut entry = Entry { runners: Arc::clone(self), id: runner.id(), is_retired: false };
        // A finished task stays in the set until another one starts or ends. The box frees the runner's memory before that.
        self.spawn_work(Box::pin(async move {
            while !entry.is_retired && runner.run_in_span().await == RunnerExit::Idle {
                if late::was_superseded(runner.assignment()) {
                    let assignment = runner.assignment().clone();
                    entry.runners.pass_on_late_writes(assignment).await;
                } else if left_files::was_removed(runner.assignment()) {
                    let assignment = runner.assignment().clone();
                    entry.runners.set_aside_volumes(assignment).await;
                }
                entry.is_retired = entry.runners.retire(&runner);
            }
            entry.runners.reap_work();
            drop(entry);
            heap::note_freed();
        }));
    }

    /// After a failure, the removal of the allocation tries again.
    async fn set_aside_volumes(&self, removed: Assignment) {
        let id = removed.allocation.id;
        // The node may go back to a version that has the instance.
        if self.shared.reverts.keeps(id) {
            return;
        }
        let shared = Arc::clone(&self.shared);
        if let Err(error) = blocking::run(move || left_files::set_aside_volumes(&shared, &removed)).await.flatten() {
            tracing::warn!(alloc = %id, %error, "cannot set aside the volumes of the image");
        }
    }

    async fn pass_on_late_writes(self: &Arc<Self>, ended: Assignment) {
        let runners = Arc::clone(self);
        let pass_on = move || {
            let runs = |id| runners.view(id).is_some_and(|view| !view.assignment.allocation.is_server_terminal());
            match late::pass_on(&runners.shared, &ended, runs) {
                Ok(warnings) => {
                    for late::Warning { alloc, task, message } in warnings {
                        runners.send(alloc, AllocMessage::Warn { task, cause: EventCause::ImageVolumeDiverged, message });
                    }
                }
                Err(error) => tracing::warn!(alloc = %ended.allocation.id, %error, "cannot set aside the volumes of the image"),
            }
        };
        let _ = blocking::run(pass_on).await;
    }

    /// Replaces an idle runner by its record, unless it has a new message. [`Self::send`] holds the same lock, so no message is lost.
    fn retire(&self, runner: &AllocRunner) -> bool {
        let mut table = self.table();
        let Some(ended) = runner.to_ended() else { return false };
        let id = runner.id();
        if !ended.has_sticky_disk() && !table.inherited.contains(&id) {
            table.removable.insert((ended.ended_at, id));
        }
        table.handles.remove(&id);
        table.ended.insert(id, Box::new(ended));
        self.retired.notify_one();
        true
    }

    fn spawn_work(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.reap_work();
        lock(&self.tasks).spawn(work);
    }

    /// Includes the finished tasks that are not freed yet.
    #[cfg(test)]
    pub(crate) fn work_count(&self) -> usize {
        lock(&self.tasks).len()
    }

    /// Frees the finished tasks.
    fn reap_work(&self) {
        let mut tasks = lock(&self.tasks);
        while tasks.try_join_next().is_some() {}
    }

    /// Sends a message to an allocation's runner. An ended allocation gets a runner for it. Returns `None` if the allocation is unknown.
    pub fn send(self: &Arc<Self>, id: AllocId, message: AllocMessage) -> Option<AllocRunnerHandle> {
        self.send_locked(self.table(), id, message)
    }

    fn send_locked(self: &Arc<Self>, mut table: MutexGuard<'_, Table>, id: AllocId, message: AllocMessage) -> Option<AllocRunnerHandle> {
        if let Some(handle) = table.handles.get(&id) {
            handle.send(message);
            return Some(handle.clone());
        }
        let (runner, handle) = table.wake(id, &self.shared)?;
        handle.send(message);
        // A runtime that shuts down drops the task at once, and its `Entry` takes the lock.
        drop(table);
        self.spawn_loop(runner);
        Some(handle)
    }

    /// Gives an ended allocation a runner that starts its tasks again. Returns `None` if it is unknown, or still has a runner.
    pub fn revive(self: &Arc<Self>, assignment: Assignment, why: &str) -> Option<AllocRunnerHandle> {
        let id = assignment.allocation.id;
        let mut table = self.table();
        let ended = table.ended.remove(&id)?;
        table.removable.remove(&(ended.ended_at, id));
        let (runner, handle) = AllocRunner::revived(Arc::clone(&self.shared), assignment, &ended.view().task_states, why);
        table.handles.insert(id, handle.clone());
        drop(table);
        self.spawn_loop(runner);
        Some(handle)
    }

    /// Passes on the newest assignment of a known allocation.
    pub fn assign(self: &Arc<Self>, assignment: Assignment) {
        let id = assignment.allocation.id;
        let is_unchanged = self.table().ended.get(&id).is_some_and(|ended| ended.is_unchanged_by(&assignment));
        if !is_unchanged {
            self.send(id, AllocMessage::Assign(assignment));
        }
    }

    /// The handle of an allocation that has a runner. Messages that an ended allocation must get go through [`Self::send`].
    pub fn get(&self, id: AllocId) -> Option<AllocRunnerHandle> {
        self.table().handles.get(&id).cloned()
    }

    /// Like [`Self::get`], for all allocations.
    pub fn all(&self) -> Vec<(AllocId, AllocRunnerHandle)> {
        self.table().handles.iter().map(|(id, handle)| (*id, handle.clone())).collect()
    }

    /// Whether an allocation is terminal, but its tasks have not all ended.
    pub fn has_ending(&self) -> bool {
        self.table().handles.values().map(AllocRunnerHandle::shared_view).any(|view| !view.over && view.assignment.allocation.is_terminal())
    }

    pub fn contains(&self, id: AllocId) -> bool {
        let table = self.table();
        table.handles.contains_key(&id) || table.ended.contains_key(&id)
    }

    /// All allocations, including those that have ended.
    pub fn ids(&self) -> BTreeSet<AllocId> {
        let table = self.table();
        table.handles.keys().chain(table.ended.keys()).copied().collect()
    }

    pub fn view(&self, id: AllocId) -> Option<AllocView> {
        let table = self.table();
        table.handles.get(&id).map(AllocRunnerHandle::view).or_else(|| table.ended.get(&id).map(|ended| ended.view()))
    }

    /// The oldest ended allocation that may be removed, if there are more than `kept` of them.
    pub fn oldest_removable(&self, kept: usize) -> Option<AllocId> {
        let table = self.table();
        table.removable.first().filter(|_| table.removable.len() > kept).map(|(_, id)| *id)
    }

    /// The ended allocations that may be removed, the oldest first.
    pub(crate) fn removable(&self) -> Vec<AllocId> {
        self.table().removable.iter().map(|(_, id)| *id).collect()
    }

    /// Removes the files of a result of [`Self::removable`] on this thread, unless it has been claimed since. The servers must have
    /// confirmed its end. Blocks.
    pub(crate) fn remove_now(self: &Arc<Self>, id: AllocId) {
        let mut table = self.table();
        let Some(ended_at) = table.ended.get(&id).map(|ended| ended.ended_at) else { return };
        if !table.removable.contains(&(ended_at, id)) {
            return;
        }
        table.note_early_removal(id);
        let Some((mut runner, handle)) = table.wake(id, &self.shared) else { return };
        handle.send(AllocMessage::Forget);
        drop(table);
        // Other messages wait meanwhile. The runner then completes the removal.
        runner.remove_files_now();
        self.spawn_loop(runner);
    }

    /// Begins to remove an allocation that the servers still know. They must have confirmed its end.
    pub fn remove_early(self: &Arc<Self>, id: AllocId) -> Option<AllocRunnerHandle> {
        self.remove_locked(self.table(), id)
    }

    /// Removes a result of [`Self::oldest_removable`] once the servers have confirmed its end. Returns `None` if a successor has claimed
    /// its files during that wait, or if it has a runner again.
    pub(crate) async fn remove_when_confirmed(self: &Arc<Self>, id: AllocId) -> Option<AllocRunnerHandle> {
        self.shared.reports.confirmed(id).await;
        let table = self.table();
        let ended_at = table.ended.get(&id)?.ended_at;
        if !table.removable.contains(&(ended_at, id)) {
            return None;
        }
        self.remove_locked(table, id)
    }

    fn remove_locked(self: &Arc<Self>, mut table: MutexGuard<'_, Table>, id: AllocId) -> Option<AllocRunnerHandle> {
        table.note_early_removal(id);
        self.send_locked(table, id, AllocMessage::Forget)
    }

    /// Begins a new record of the ids that [`Self::remove_early`] is called with.
    pub fn record_removals(&self) {
        self.table().recorded_removals = Some(BTreeSet::new());
    }

    /// Ends the record, and returns it.
    pub fn take_removals(&self) -> BTreeSet<AllocId> {
        self.table().recorded_removals.take().unwrap_or_default()
    }

    /// Leaves the removal of an allocation to the servers.
    pub fn keep_for_successor(&self, id: AllocId) {
        let mut table = self.table();
        if let Some(ended_at) = table.ended.get(&id).map(|ended| ended.ended_at) {
            table.removable.remove(&(ended_at, id));
        } else if !table.handles.contains_key(&id) {
            return;
        }
        table.inherited.insert(id);
    }

    /// Counts the calls of [`Self::remove_early`]. The number rises before the allocation becomes unknown.
    pub fn early_removals(&self) -> u64 {
        self.table().early_removals
    }

    /// Lets an allocation start: at once, or when ending allocations have freed capacity for it and the predecessor whose data or
    /// address it takes over has ended.
    pub fn admit(self: &Arc<Self>, node: Arc<Node>, occupants: &Occupants, allocation: &Arc<Allocation>, handle: AllocRunnerHandle) {
        let in_the_way = occupants.in_the_way_of(&node, allocation);
        let view = handle.view();
        let predecessor =
            ephemeral_disk::predecessor(&view.assignment).inspect(|id| self.keep_for_successor(*id)).and_then(|id| self.get(id));
        let has_disk = |old: &&Arc<Allocation>| {
            let is_own = ephemeral_disk::is_sticky(&view.assignment) && old.id != allocation.id && instance(old) == instance(allocation);
            is_own && KeptDisks::of(&self.shared.config).has(old.id)
        };
        let job = &view.assignment.job;
        let has_data = |old: &Allocation| {
            let is_removed = old.job.key == job.key && job.group(&old.group).is_none();
            let Some(group) = job.group(&allocation.group).filter(|_| is_removed) else { return false };
            self.get(old.id).is_some_and(|runner| group.takes_data_of(&runner.view().assignment.job, &old.group))
        };
        let kept: Vec<AllocRunnerHandle> = occupants
            .leaving()
            .filter(|old| has_disk(old) || has_data(old) || was_restarted(old))
            .filter_map(|old| self.get(old.id))
            .collect();
        let has_name = |old: &&Arc<Allocation>| crate::network::network_aliases::starts_after(&view.assignment.job, allocation, old);
        let predecessor = predecessor.or_else(|| self.get(occupants.leaving().find(has_name)?.id));
        let views = || self.ids().into_iter().filter_map(|id| self.view(id));
        for older in anonymous_volumes::replaced_by_canary(&view.assignment, views) {
            handle.send(AllocMessage::RunsBeside(older));
        }
        let earlier = if view.has_started() { Vec::new() } else { anonymous_volumes::predecessors(&view.assignment, views) };
        if let Some(origin) =
            anonymous_volumes::remote::origin(&view.assignment, &earlier).filter(|id| Some(*id) != allocation.history.previous)
        {
            handle.send(AllocMessage::FetchVolumesFrom(origin));
        }
        let is_leaving = |view: &&AllocView| occupants.leaving().any(|old| old.id == view.assignment.allocation.id);
        let earlier: Vec<AllocId> =
            earlier.iter().filter(|view| view.over || is_leaving(view)).map(|view| view.assignment.allocation.id).collect();
        earlier.first().into_iter().for_each(|id| self.keep_for_successor(*id));
        if reboot::start::must_wait(&view) {
            return self.spawn_work(reboot::start::after_dependencies(Arc::clone(&self.shared), Arc::clone(self), handle));
        }
        let checks_conditions = reboot::start::checks_first_start(&view);
        if view.has_started()
            || (!checks_conditions && in_the_way.is_empty() && predecessor.is_none() && kept.is_empty() && earlier.is_empty())
        {
            handle.send(AllocMessage::MayStart);
            return;
        }
        tracing::info!(alloc = %allocation.id, waits_for = in_the_way.len(), "waiting for other allocations");
        let (mut occupants, allocation) = (occupants.clone(), Arc::clone(allocation));
        let mut leaving: FuturesUnordered<_> = in_the_way
            .into_iter()
            .filter_map(|id| {
                let mut runner = self.get(id)?;
                Some(async move {
                    runner.over().await;
                    id
                })
            })
            .collect();
        let ending: Vec<_> =
            earlier.iter().filter(|id| self.view(**id).is_some_and(|view| !view.over)).filter_map(|id| self.get(*id)).collect();
        let shared = Arc::clone(&self.shared);
        let runners = Arc::clone(self);
        self.spawn_work(async move {
            for mut predecessor in predecessor.into_iter().chain(kept).chain(ending) {
                predecessor.released().await;
            }
            if let Some(donor) = anonymous_volumes::donor(&shared.config, &earlier) {
                handle.send(AllocMessage::InheritVolumes(donor));
            }
            while !occupants.in_the_way_of(&node, &allocation).is_empty()
                && let Some(id) = leaving.next().await
            {
                occupants.ended(id);
            }
            if checks_conditions {
                reboot::start::after_dependencies(shared, runners, handle).await;
            } else {
                handle.send(AllocMessage::MayStart);
            }
        });
    }

    /// Cancels all background work.
    pub async fn abort(&self) {
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        tasks.shutdown().await;
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // A poisoned lock is safe to use: no critical section leaves the table inconsistent.
        lock(&self.table)
    }
}

/// Removes a runner's handle when it is dropped. A handle without a running loop would swallow later assignments of its allocation.
struct Entry {
    runners: Arc<Runners>,
    id: AllocId,
    /// The handle is removed already, and the allocation may have a newer one.
    is_retired: bool,
}

impl Drop for Entry {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(alloc = %self.id, "the allocation's runner panicked; its tasks are left as they are");
        }
        if !self.is_retired {
            let mut table = self.runners.table();
            table.handles.remove(&self.id);
            table.inherited.remove(&self.id);
        }
    }
}
