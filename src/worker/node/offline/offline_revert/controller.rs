//! Carries out offline reverts. It sleeps while no allocation is kept.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::decision::{Decision, Member, decide, successors};
use super::record::{Abandoned, Kept, Phase, Record};
use crate::alloc_runner::AllocMessage;
use crate::allocations::admission::{Occupants, collides};
use crate::allocations::runners::Runners;
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use crate::storage::ephemeral_disk;
use pannier_model::{AllocClientStatus, AllocDesiredStatus, AllocId, JobKey};
use pannier_rpc::Assignment;
use pannier_runtime::kept_root;
use pannier_util::blocking;

const REVIVED: &str = "Was stopped for an update that has not succeeded; runs again until the servers are back";

const INTERVAL: Duration = Duration::from_secs(1);

/// The interval while a replacement waits for the end of a revived allocation.
const HANDOVER_INTERVAL: Duration = Duration::from_millis(100);

/// Assignments may arrive before the first heartbeat succeeds. They count as contact for this time.
const RECENT_BATCH: Duration = Duration::from_secs(5);

/// An update that reachable servers do not continue within this time is over on this node.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

struct Controller {
    shared: Arc<Shared>,
    runners: Arc<Runners>,
    /// Since when each job waits for servers that are reachable.
    waiting_since: BTreeMap<JobKey, Instant>,
}

/// Never returns.
pub async fn run(shared: Arc<Shared>, runners: Arc<Runners>) {
    let mut changes = shared.reverts.record.subscribe();
    let mut controller = Controller { shared, runners, waiting_since: BTreeMap::new() };
    loop {
        let phases: Vec<Phase> = changes.borrow_and_update().kept.iter().map(|kept| kept.phase).collect();
        if phases.is_empty() {
            // The controller keeps the sender alive.
            let _ = changes.changed().await;
            continue;
        }
        Box::pin(controller.step()).await;
        let interval = if phases.contains(&Phase::Ending) { HANDOVER_INTERVAL } else { INTERVAL };
        let _ = timeout(interval, changes.changed()).await;
    }
}

impl Controller {
    async fn step(&mut self) {
        let shared = Arc::clone(&self.shared);
        let last_batch = shared.reverts.last_batch.lock().await;
        let is_offline = shared.followed.is_offline() && last_batch.is_none_or(|at| at.elapsed() >= RECENT_BATCH);
        let before = shared.reverts.get();
        let mut record = before.clone();
        record.kept.retain(|kept| self.runners.contains(kept.id));
        record.abandoned.retain(|abandoned| self.runners.contains(abandoned.id));
        for (job, members) in self.members(&record) {
            if record.has_phase(&job, Phase::Ending) {
                self.end(&members, &mut record).await;
            } else if !shared.is_rejected() {
                self.revive(&members, &record).await;
                self.judge(&job, &members, is_offline, &mut record);
            }
        }
        self.waiting_since.retain(|job, _| record.kept.iter().any(|kept| kept.job == *job));
        shared.reverts.set(record.clone()).await;
        for abandoned in record.abandoned.iter().filter(|abandoned| !before.abandoned.contains(abandoned)) {
            if let Some(why) = shared.reverts.why_abandoned(abandoned.id) {
                self.runners.send(abandoned.id, AllocMessage::Stop(why));
            }
        }
        for kept in &before.kept {
            if record.has(kept.id) {
                self.runners.keep_for_successor(kept.id);
            } else {
                shared.followed.cache().remove_allocation(kept.id);
            }
        }
    }

    /// The allocations of the jobs that have a kept one.
    fn members(&self, record: &Record) -> BTreeMap<JobKey, Vec<Member>> {
        let mut jobs: BTreeMap<JobKey, Vec<Member>> = record.kept.iter().map(|kept| (kept.job.clone(), Vec::new())).collect();
        for id in self.runners.ids() {
            let Some(view) = self.runners.view(id) else { continue };
            let Some(members) = jobs.get_mut(&view.assignment.job.key) else { continue };
            let phase = record.kept.iter().find(|kept| kept.id == id).map(|kept| kept.phase);
            members.push(Member { view, health: self.shared.reverts.health(id), digests: self.shared.reverts.digests(id), phase });
        }
        jobs
    }

    fn judge(&mut self, job: &JobKey, members: &[Member], is_offline: bool, record: &mut Record) {
        let has_revived = record.has_phase(job, Phase::Revived);
        let decision = decide(members, is_offline);
        let mut waited = Duration::ZERO;
        if !is_offline && !has_revived && decision == Decision::Stalled {
            waited = self.waiting_since.entry(job.clone()).or_insert_with(Instant::now).elapsed();
        } else {
            self.waiting_since.remove(job);
        }
        if let Decision::GoBack { revive, abandon, version } = &decision {
            if self.has_lost_resources(members, revive, abandon) {
                tracing::debug!(job = %job.id, "cannot roll back while another allocation has a port, a core or a device of the old version");
                return;
            }
            tracing::warn!(job = %job.id, version = *version, "an update cannot succeed without the servers; rolling back to the last healthy version");
            for kept in record.kept.iter_mut().filter(|kept| revive.contains(&kept.id)) {
                let Some(old) = find(members, kept.id) else { continue };
                kept.phase = Phase::Revived;
                kept.successor = successors(members, old).first().map(|new| new.row().id);
            }
            record.abandoned.retain(|abandoned| !abandon.contains(&abandoned.id));
            record.abandoned.extend(abandon.iter().map(|id| Abandoned { id: *id, restored_version: *version }));
        } else if !has_revived && (decision == Decision::Release || waited >= STALL_TIMEOUT) {
            record.kept.retain(|kept| kept.job != *job);
        }
    }

    /// Whether the servers have given something of a kept allocation to one that goes on.
    fn has_lost_resources(&self, members: &[Member], revive: &[AllocId], abandon: &[AllocId]) -> bool {
        let views = self.runners.all().into_iter().map(|(_, handle)| handle.view()).filter(|view| !view.over);
        let mut staying: Vec<_> = views.map(|view| view.assignment.allocation).collect();
        staying.retain(|other| !revive.contains(&other.id) && !abandon.contains(&other.id));
        let node = self.shared.node.load();
        revive.iter().filter_map(|id| find(members, *id)).any(|old| collides(&node, old.row(), &staying))
    }

    /// Starts the allocations that are due, once all that have to end are journalled as ended and have freed their networks.
    async fn revive(&self, members: &[Member], record: &Record) {
        let is_leaving = |member: &Member| {
            let has_to_end = member.row().is_server_terminal() || record.abandoned.iter().any(|abandoned| abandoned.id == member.row().id);
            has_to_end && self.runners.get(member.row().id).is_some()
        };
        if members.iter().any(is_leaving) {
            return;
        }
        let mut started = Vec::new();
        for kept in &record.kept {
            let Some(old) = find(members, kept.id) else { continue };
            if kept.phase != Phase::Revived || !old.row().is_server_terminal() {
                continue;
            }
            match self.fetch_data(members, old).await {
                Ok(()) => started.extend(self.runners.revive(running(kept, &old.view.assignment), REVIVED)),
                Err(error) => tracing::warn!(alloc = %kept.id, %error, "cannot get the data back from the failed version, will try again"),
            }
        }
        // All of them have a runner now, so each can wait for those that it depends on.
        for handle in started {
            let allocation = handle.view().assignment.allocation;
            self.runners.admit(self.shared.node.load_full(), &Occupants::default(), &allocation, handle);
        }
    }

    /// Moves the sticky disk and the anonymous volumes back from the successor that has them.
    async fn fetch_data(&self, members: &[Member], old: &Member) -> io::Result<()> {
        for new in successors(members, old) {
            if share_disk(old, new) {
                self.move_disk(new, old).await?;
            }
            let from = self.dirs(new);
            let to = self.dirs(old);
            blocking::run(move || kept_root::pass_on_volumes(from.root(), to.root())).await??;
        }
        Ok(())
    }

    async fn end(&self, members: &[Member], record: &mut Record) {
        for kept in &mut record.kept {
            let Some(old) = find(members, kept.id).filter(|old| old.phase == Some(Phase::Ending)) else { continue };
            if !old.row().is_server_terminal() {
                self.runners.assign(stopped(kept, &old.view.assignment));
                continue;
            }
            if self.runners.get(kept.id).is_some() {
                continue;
            }
            // A replacement looks for a sticky disk only at its direct predecessor. It finds anonymous volumes wherever they are.
            let successor = kept.successor.and_then(|id| find(members, id));
            if let Some(successor) = successor
                && share_disk(old, successor)
                && let Err(error) = self.move_disk(old, successor).await
            {
                tracing::warn!(alloc = %kept.id, %error, "cannot pass on the sticky disk, will try again");
                continue;
            }
            kept.phase = Phase::Kept;
        }
    }

    async fn move_disk(&self, from: &Member, to: &Member) -> io::Result<()> {
        let source = self.dirs(from);
        let target = self.dirs(to);
        let assignment = from.view.assignment.clone();
        blocking::run(move || ephemeral_disk::take_over(&source, &target, &assignment).map(drop)).await?
    }

    fn dirs(&self, member: &Member) -> AllocDir {
        AllocDir::new(&self.shared.config.alloc_root(), member.row().id)
    }
}

fn find(members: &[Member], id: AllocId) -> Option<&Member> {
    members.iter().find(|member| member.row().id == id)
}

fn share_disk(old: &Member, new: &Member) -> bool {
    ephemeral_disk::is_sticky(&old.view.assignment) || ephemeral_disk::is_sticky(&new.view.assignment)
}

/// The assignment as it was before the update.
fn running(kept: &Kept, assignment: &Assignment) -> Assignment {
    let mut running = assignment.clone();
    let row = Arc::make_mut(&mut running.allocation);
    row.desired_status = AllocDesiredStatus::Run;
    row.desired_description = kept.run_description.clone();
    row.client_status = AllocClientStatus::Running;
    if !kept.digests.is_empty() {
        row.digests.clone_from(&kept.digests);
    }
    running
}

/// The assignment as the servers have it.
fn stopped(kept: &Kept, assignment: &Assignment) -> Assignment {
    let mut stopped = assignment.clone();
    let row = Arc::make_mut(&mut stopped.allocation);
    row.desired_status = AllocDesiredStatus::Stop;
    row.desired_description = kept.stop_description.clone();
    stopped
}
