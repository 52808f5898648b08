//! Carries out the effects that the state machines of an allocation's tasks return.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt, join_all};
use tokio::sync::{mpsc, oneshot};
use tracing::Instrument as _;

use super::handle::{AllocMessage, TaskReport};
use super::runner::AllocRunner;
use crate::storage::disk_watch;
use crate::task_runner::event::{has_filled_disk, was_lost};
use crate::task_runner::launch::{LaunchOutcome, LaunchRequest, launch_when_journalled};
use crate::task_runner::secrets::TaskSecrets;
use crate::task_runner::{Control, TaskEffect, TaskInput};
use pannier_model::Text;
use pannier_runtime::driver::{EventSink, LaunchEvent, TaskHandle, TaskStats};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;

/// The state of the write that records a launch.
#[derive(Clone, Copy)]
pub(super) enum JournalWrite {
    Pending,
    Done,
}

/// Adds events, without secrets, to one start of a task.
pub(super) fn event_sink(sender: mpsc::UnboundedSender<AllocMessage>, task: Text, start: u64, secrets: TaskSecrets) -> EventSink {
    EventSink::new(move |event: LaunchEvent| {
        let report = TaskReport::Progress(LaunchEvent { message: secrets.redact(&event.message), ..event });
        let _ = sender.send(AllocMessage::Task { task: task.clone(), start, report });
    })
}

impl AllocRunner {
    /// Does at once what needs no journal, and notes the rest for [`AllocRunner::settle`].
    pub(super) fn execute(&mut self, name: &Text, effects: Vec<TaskEffect>) {
        for effect in effects {
            let Some(slot) = self.tasks.slots.get_mut(name) else {
                return;
            };
            match effect {
                TaskEffect::Launch => {
                    // The journal is the first to need it.
                    self.shared.runtime.make_disk_space();
                    slot.want_launch(&self.shared.config.run_root());
                }
                TaskEffect::CancelLaunch => {
                    if slot.withdraw_launch() {
                        self.feed(name, TaskInput::LaunchCancelled);
                    } else {
                        slot.cancel = None;
                    }
                }
                TaskEffect::Stop { signal, grace } => {
                    let stopping = |handle: Arc<dyn TaskHandle>| async move {
                        handle.stop(&signal, grace).await.map_err(|error| TaskReport::StopFailed(error.to_string()))
                    };
                    self.with_handle(name, stopping);
                }
                TaskEffect::Signal(signal) => {
                    let task = name.clone();
                    let signalling = |handle: Arc<dyn TaskHandle>| async move {
                        if let Err(problem) = handle.signal(&signal).await {
                            tracing::warn!(%task, signal, problem = problem.to_string(), "cannot signal a task");
                        }
                        Ok(())
                    };
                    self.with_handle(name, signalling);
                }
                TaskEffect::Freeze(freezes) => {
                    let Some(cgroup) = slot.handle.as_ref().and_then(|handle| handle.cgroup()) else { continue };
                    if !freezes {
                        cgroup.thaw();
                    } else if let Err(error) = cgroup.freeze() {
                        tracing::warn!(task = %name, %error, "cannot pause a task");
                        self.feed(name, TaskInput::Control(Control::Resume));
                    }
                }
                TaskEffect::Release => self.releases.extend(slot.end_start().map(|handle| (name.clone(), handle))),
            }
        }
    }

    /// Runs something with a task's handle; an `Err` is reported as having happened to this start of the task.
    pub(super) fn with_handle<F>(&mut self, name: &Text, action: impl FnOnce(Arc<dyn TaskHandle>) -> F)
    where
        F: Future<Output = Result<(), TaskReport>> + Send + 'static,
    {
        let Some((handle, start)) = self.tasks.slots.get(name).and_then(|slot| Some((slot.handle.clone()?, slot.start))) else {
            return;
        };
        let (task, sender, action) = (name.clone(), self.sender.clone(), action(handle));
        self.work.spawn(async move {
            if let Err(report) = action.await {
                let _ = sender.send(AllocMessage::Task { task, start, report });
            }
        });
    }

    /// Waits for the end of a task whose handle is in its slot.
    pub(super) fn watch(&mut self, name: &Text) {
        self.with_handle(name, |handle| async move { Err(TaskReport::Exited(handle.wait().await)) });
        self.watch_shared_network(name);
        self.watch_guest(name);
        self.watch_image_volumes(name);
        let failure = self.tasks.slots.get(name).and_then(|slot| slot.handle.as_ref()?.failure());
        if let Some(failure) = failure {
            self.with_handle(name, |_| async move { failure.await.map_or(Ok(()), |reason| Err(TaskReport::Failing(reason))) });
        }
    }

    /// A task that uses the network of another group restarts when that network is replaced.
    fn watch_shared_network(&mut self, name: &Text) {
        let Some(owner) = self.group().and_then(|group| group.task(name)?.network_group()).map(str::to_owned) else { return };
        let (shared, job) = (Arc::clone(&self.shared), Arc::clone(&self.assignment.job));
        self.with_handle(name, |handle| async move {
            tokio::select! {
                _ = handle.wait() => Ok(()),
                () = shared.networks.shared.until_replaced(&job, &owner) => Err(TaskReport::NetworkReplaced),
            }
        });
    }

    /// Clears away what is left of starts that are over and journalled.
    pub(super) fn release_ended(&mut self) {
        for (name, handle) in std::mem::take(&mut self.releases) {
            let (done, released) = oneshot::channel::<()>();
            if let Some(slot) = self.tasks.slots.get_mut(&name) {
                slot.releasing = Some(released);
            }
            let frees_space = self.tasks.slots.get(&name).is_some_and(|slot| has_filled_disk(slot.machine.state()));
            let dirs = self.dirs.clone();
            self.work.spawn(async move {
                handle.release().await;
                if frees_space {
                    blocking::run(move || disk_watch::free_space(&dirs, &name)).await.or_log();
                }
                drop(done);
            });
        }
    }

    pub(super) fn launch_wanted(&mut self, write: JournalWrite) {
        for (name, slot) in &mut self.tasks.slots {
            let Some(run_dir) = slot.take_launch() else {
                continue;
            };
            let (cancel, cancelled) = oneshot::channel();
            slot.cancel = Some(cancel);
            let (task, start, sender) = (name.clone(), slot.start, self.sender.clone());
            let secrets = TaskSecrets::default();
            let events = event_sink(sender.clone(), task.clone(), start, secrets.clone());
            let request = LaunchRequest {
                shared: Arc::clone(&self.shared),
                assignment: self.assignment.clone(),
                task: name.to_string(),
                run_dir,
                dirs: self.dirs.clone(),
                inherited: Arc::clone(&self.inherited),
                proxies: Arc::clone(&self.proxies),
                predecessors: self.predecessors.clone(),
                only_prepares: slot.machine.only_prepares(),
                ran_before: slot.machine.state().started_at.is_some(),
                was_lost: was_lost(slot.machine.state()),
                secrets: secrets.clone(),
                events,
                on_address: {
                    let sender = sender.clone();
                    Box::new(move || drop(sender.send(AllocMessage::Addressed)))
                },
            };
            let journalled = match write {
                JournalWrite::Done => None,
                JournalWrite::Pending => {
                    let (held, journalled) = oneshot::channel();
                    self.held_launches.push(held);
                    Some(journalled)
                }
            };
            let launching: BoxFuture<'static, LaunchOutcome> =
                launch_when_journalled(request, cancelled, journalled).in_current_span().boxed();
            let releasing = slot.releasing.take();
            self.launches.spawn(async move {
                // Both use the same control group.
                if let Some(released) = releasing {
                    let _ = released.await;
                }
                let mut outcome = launching.await;
                if let LaunchOutcome::Failed(failure) = &mut outcome {
                    failure.problem = secrets.redact(&failure.problem);
                }
                let _ = sender.send(AllocMessage::Task { task, start, report: TaskReport::Launched(outcome) });
            });
        }
    }

    pub(super) fn collect_stats(&mut self, reply: oneshot::Sender<BTreeMap<Text, TaskStats>>) {
        let slots = self.tasks.slots.iter();
        let handles: Vec<_> = slots.filter_map(|(name, slot)| Some((name.clone(), slot.handle.clone()?))).collect();
        self.work.spawn(async move {
            let lookups = handles.into_iter().map(|(name, handle)| async move { Some((name, handle.stats().await?)) });
            let _ = reply.send(join_all(lookups).await.into_iter().flatten().collect());
        });
    }
}
