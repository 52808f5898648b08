//! Follows the servers' assignments and keeps one runner per allocation.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::admission::Occupants;
use super::alloc_runner::{AllocMessage, AllocRunner, AllocRunnerHandle, AllocView};
use super::ephemeral_disk;
use super::last_contact;
use super::offline_start;
use super::reconcile::{Action, reconcile};
use super::shared::Shared;
use pannier_model::{AllocClientStatus, AllocId, Allocation, AllocationUpdate, Node};
use pannier_rpc::{AssignmentBatch, LinkError, NodeLink};
use pannier_util::backoff::Backoff;

const RETRY_BASE: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// The runners of this node and the background work around them.
#[derive(Default)]
pub struct Runners {
    handles: Mutex<BTreeMap<AllocId, AllocRunnerHandle>>,
    tasks: Mutex<JoinSet<()>>,
}

impl Runners {
    /// Starts the loop of `runner`. Its entry is removed from the map when the loop ends, even by a panic.
    pub fn spawn(self: &Arc<Self>, runner: AllocRunner, handle: AllocRunnerHandle) {
        let id = runner.id();
        self.handles().insert(id, handle);
        let entry = Entry { runners: Arc::clone(self), id };
        self.spawn_work(async move {
            runner.run().await;
            drop(entry);
        });
    }

    fn spawn_work(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(work);
    }

    pub fn get(&self, id: AllocId) -> Option<AllocRunnerHandle> {
        self.handles().get(&id).cloned()
    }

    pub fn all(&self) -> Vec<(AllocId, AllocRunnerHandle)> {
        self.handles().iter().map(|(id, handle)| (*id, handle.clone())).collect()
    }

    /// Lets an allocation start: at once, or when ending allocations have freed capacity for it and the predecessor whose data it takes
    /// over has ended.
    pub fn admit(self: &Arc<Self>, node: Arc<Node>, occupants: &Occupants, allocation: &Arc<Allocation>, handle: AllocRunnerHandle) {
        let in_the_way = occupants.in_the_way_of(&node, allocation);
        let view = handle.view();
        let predecessor = ephemeral_disk::predecessor(&view.assignment).and_then(|id| self.get(id));
        if view.has_started() || (in_the_way.is_empty() && predecessor.is_none()) {
            handle.send(AllocMessage::MayStart);
            return;
        }
        tracing::info!(alloc = %allocation.id, waits_for = in_the_way.len(), "waiting until other allocations have ended");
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
        self.spawn_work(async move {
            if let Some(mut predecessor) = predecessor {
                predecessor.over().await;
            }
            while !occupants.in_the_way_of(&node, &allocation).is_empty()
                && let Some(id) = leaving.next().await
            {
                occupants.ended(id);
            }
            handle.send(AllocMessage::MayStart);
        });
    }

    /// Cancels all background work.
    pub async fn abort(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        tasks.shutdown().await;
    }

    fn handles(&self) -> MutexGuard<'_, BTreeMap<AllocId, AllocRunnerHandle>> {
        // A poisoned lock is safe to use: no critical section leaves the map inconsistent.
        self.handles.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes a runner from the map when it is dropped. A handle without a running loop would swallow later assignments of its allocation.
struct Entry {
    runners: Arc<Runners>,
    id: AllocId,
}

impl Drop for Entry {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(alloc = %self.id, "the allocation's runner panicked; its tasks are left as they are");
        }
        self.runners.handles().remove(&self.id);
    }
}

pub struct Supervisor {
    pub shared: Arc<Shared>,
    pub link: Arc<dyn NodeLink>,
    pub runners: Arc<Runners>,
    /// See [`super::registration::Registration::registered`].
    pub registered: watch::Receiver<Option<u64>>,
    pub forgotten: Arc<Notify>,
}

impl Supervisor {
    /// Runs until the registration has ended.
    pub async fn run(self) {
        let (shared, runners) = (Arc::clone(&self.shared), Arc::clone(&self.runners));
        let has_assignments = Notify::new();
        let start_offline = async {
            tokio::select! {
                biased;
                () = has_assignments.notified() => {}
                () = offline_start::run(&shared, &runners) => {}
            }
        };
        tokio::join!(self.follow(&has_assignments), start_offline);
    }

    async fn follow(mut self, has_assignments: &Notify) {
        let node = self.shared.node.load().id;
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_MAX);
        let mut index = 0;
        let mut followed = None;
        let mut ending = BTreeSet::new();
        loop {
            let Ok(registration) = self.registered.wait_for(Option::is_some).await.map(|registration| *registration) else {
                return;
            };
            // The servers may have declared the node lost in between and replaced its allocations, without a change after `index`. So each
            // new registration requests all assignments again.
            if registration != followed {
                followed = registration;
                index = 0;
            }
            let asked = tokio::select! {
                batch = self.link.assignments(node, index) => batch,
                changed = self.registered.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
            };
            match asked {
                Ok(batch) => {
                    backoff.reset();
                    last_contact::store_for(&self.shared, &batch.assignments).await;
                    self.apply(&batch, &mut ending);
                    has_assignments.notify_one();
                    index = batch.index;
                }
                Err(error) => {
                    let delay = backoff.next_delay();
                    tracing::warn!(%error, ?delay, "cannot request allocations from the servers, will try again");
                    if error == LinkError::UnknownNode {
                        index = 0;
                        self.forgotten.notify_one();
                    }
                    tokio::time::sleep(delay).await;
                }
            }
        }
    }

    /// `ending`: allocations that were told to end.
    fn apply(&self, batch: &AssignmentBatch, ending: &mut BTreeSet<AllocId>) {
        let runners = self.runners.all();
        let known: BTreeSet<AllocId> = runners.iter().map(|(id, _)| *id).collect();
        ending.retain(|id| known.contains(id));
        let views: Vec<(AllocId, AllocView)> = runners.iter().map(|(id, handle)| (*id, handle.view())).collect();
        let mut occupants = Occupants::new(views.iter().map(|(id, view)| (*id, view)), batch, ending);
        for action in reconcile(&known, batch) {
            match action {
                Action::Start(assignment) => {
                    let allocation = Arc::clone(&assignment.allocation);
                    let (runner, handle) = AllocRunner::new(Arc::clone(&self.shared), assignment);
                    occupants.add(&allocation);
                    // Before the runner is spawned: an allocation that may start at once is then journalled only once.
                    self.runners.admit(self.shared.node.load_full(), &occupants, &allocation, handle.clone());
                    self.runners.spawn(runner, handle);
                }
                Action::Update(assignment) => {
                    if assignment.allocation.is_terminal() {
                        ending.insert(assignment.allocation.id);
                    }
                    self.send(assignment.allocation.id, AllocMessage::Assign(assignment));
                }
                Action::Forget(id) => {
                    ending.insert(id);
                    self.send(id, AllocMessage::Forget);
                }
                Action::ReportEnd(allocation) => self.report_end(&allocation),
            }
        }
        // After the updates: an allocation that the servers want to stop must not start first.
        if batch.complete {
            for ((_, handle), (_, view)) in runners.into_iter().zip(views) {
                self.runners.admit(self.shared.node.load_full(), &occupants, &view.assignment.allocation, handle);
            }
        }
    }

    fn send(&self, id: AllocId, message: AllocMessage) {
        if let Some(handle) = self.runners.get(id) {
            handle.send(message);
        }
    }

    fn report_end(&self, allocation: &Allocation) {
        self.shared.reports.push(AllocationUpdate {
            id: allocation.id,
            client_status: AllocClientStatus::Complete,
            client_description: "Stopped before it ran on this node".into(),
            task_states: allocation.task_states.clone(),
            health: None,
            at: self.shared.now(),
            endpoints: Default::default(),
        });
    }
}
