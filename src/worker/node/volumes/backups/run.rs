//! One backup or restore, from the order to its report.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::common_pause::{Member, Stage};
use super::guest_pause::GuestPause;
use super::guests::Guests;
use super::tasks::{self, Users};
use crate::machine::host::BackupWorker;
use crate::protection::backup_worker::{MISSING_REPOSITORY, Thaw, WorkerOrder, too_long};
use crate::volumes::standby::images::BACKUP;
use crate::volumes::{Context, WorkReceiver, on_disk};
use pannier_files::room::Need;
use pannier_model::backup_policy::{BackupSecrets, BackupTarget, Consistency};
use pannier_model::backup_worker::{Expectation, RepositoryAccess, SaveTask, WorkerEvent, WorkerRequest, WorkerTask};
use pannier_model::volume_backup::{BackupOrder, BackupOutcome, BackupProgress, BackupReport, BackupStep, BackupTask, RunStatus};
use pannier_model::{Text, Volume, local_snapshots};
use pannier_rpc::volumes::VolumeReport;
use pannier_runtime::cgroup::CgroupPaths;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_volumes::btrfs;

/// The worker thaws the tasks at their deadline. If it has not answered this much later, the node does.
const THAW_MARGIN: Duration = Duration::from_secs(1);

/// Each report is a write of the state.
const REPORT_INTERVAL: Duration = Duration::from_millis(1500);

/// Its text is the message for the user.
pub(in crate::volumes) type Failure = Box<dyn Error + Send + Sync>;

type ProgressSender = watch::Sender<BackupProgress>;

enum LastPass {
    /// With the length of the pause, or zero if the worker has measured it.
    Read(Duration),
    Failed(Box<BackupOutcome>),
}

pub(super) struct Run {
    pub context: Arc<Context>,
    pub work: WorkReceiver,
    pub order: BackupOrder,
    /// Allows one pause on the node at a time. Two backups may freeze the same task, and the first to end would thaw it.
    pub pausing: Arc<Mutex<()>>,
}

impl Run {
    /// `member` is for a backup that shares its pause with others.
    pub async fn execute(self, turns: Arc<Semaphore>, member: Option<Member>) {
        // Progress is sent beside the work, so that a slow leader does not keep a task frozen.
        let (progress, mut unsent) = watch::channel(BackupProgress::default());
        unsent.mark_changed();
        let reporting = async {
            while unsent.changed().await.is_ok() {
                let newest = *unsent.borrow_and_update();
                self.report(RunStatus::Running(newest)).await;
                let _ = timeout(REPORT_INTERVAL, unsent.clone().wait_for(|next| next.step != newest.step)).await;
            }
        };
        let working = async {
            // It is dropped with this block, so that the others do not wait for the report of a failure.
            let membership = member;
            self.check_target()?;
            match self.order.run.task.clone() {
                BackupTask::Save { tag, expectation, verify } => {
                    let _turn = match &membership {
                        Some(member) => member.reach(Stage::Preparing).await.map(|_| None)?,
                        None => Some(turns.acquire().await?),
                    };
                    self.save(tag, expectation, verify, membership.as_ref(), &progress).await
                }
                BackupTask::Restore { snapshot, copy } => self.restore(snapshot, copy, &progress).await,
                BackupTask::DeleteSnapshots => self.delete_snapshots().await,
            }
        };
        let outcome = tokio::select! {
            result = Box::pin(working) => result.unwrap_or_else(BackupOutcome::failed),
            () = reporting => return,
        };
        self.report(RunStatus::Ended(Box::new(outcome))).await;
    }

    async fn report(&self, status: RunStatus) {
        let report = BackupReport { volume: self.order.volume, run: self.order.run.started_at, status };
        self.context.report_until_accepted(VolumeReport::Backup(report)).await;
    }

    /// A directory is a path of the host, so the node's operator has to allow it.
    fn check_target(&self) -> Result<(), Failure> {
        if self.order.run.local.is_some() {
            return Ok(());
        }
        let BackupTarget::Directory(path) = &self.order.run.policy.target else { return Ok(()) };
        let node = self.context.shared.node.load().name.clone();
        match self.context.shared.config.backup_dirs.iter().find(|allowed| allowed.is_absolute() && Path::new(&**path).starts_with(allowed))
        {
            Some(allowed) if allowed.is_dir() => self.check_predecessor(Path::new(&**path)),
            Some(allowed) => Err(format!("the node {node} has no directory {}: create or mount it", allowed.display()).into()),
            None => Err(format!("the node {node} does not allow backups in {path}: add it to `client {{ backup_dirs = [...] }}`").into()),
        }
    }

    /// A new repository is no sign of a missing disk, but the lack of the one before it is.
    fn check_predecessor(&self, target: &Path) -> Result<(), Failure> {
        match self.order.predecessor.as_ref().map(|repository| target.join(&**repository)) {
            Some(path) if !path.is_dir() => Err(format!("{}: {MISSING_REPOSITORY}", path.display()).into()),
            _ => Ok(()),
        }
    }

    /// `None` if it is on another node.
    fn volume(&self) -> Option<Arc<Volume>> {
        self.work.borrow().as_ref()?.volume(self.order.volume).cloned()
    }

    async fn save(
        &self,
        tag: Text,
        expectation: Expectation,
        verify: bool,
        mut member: Option<&Member>,
        progress: &ProgressSender,
    ) -> Result<BackupOutcome, Failure> {
        let (context, policy) = (&self.context, &self.order.run.policy);
        let volume = self.volume().ok_or("the volume is not on this node")?;
        let mut source = context.verified_path(&volume).await?;
        let shares_disk = self.order.run.local.is_some();
        if shares_disk {
            let store = context.store.clone();
            on_disk(move || store.make_local_snapshots()).await?;
        }
        if !policy.action.is_empty() {
            set_step(progress, BackupStep::Action);
            tasks::run_action(context, volume.id, &policy.action).await?;
        }
        let (spool, hostname) = (context.shared.config.client_dir(), context.shared.node.load().name.clone());
        let reads_snapshot = policy.consistency != Consistency::Stop && volume.is_image_path(&source.to_string_lossy());
        let mut guests = Guests::default();
        if policy.consistency == Consistency::Freeze {
            guests = Box::pin(Guests::find(context, volume.id, &source, &self.pausing)).await;
        }
        let mut copies = BTreeMap::new();
        if !reads_snapshot && !guests.0.is_empty() {
            set_step(progress, BackupStep::Copying);
            copies = Box::pin(guests.copy_disks(context, &self.pausing)).await;
        }
        let guests = Arc::new(guests);
        if let Some(member) = member {
            member.add_guests(&guests);
        }
        let mut has_paused = false;
        let mut paused_for = Duration::ZERO;
        if reads_snapshot {
            // It is deleted when the order is gone.
            let snapshot = context.store.image(volume.id).snapshots(BACKUP).join("0");
            paused_for = self.take_snapshot(source, snapshot.clone(), member, &guests).await?;
            source = snapshot;
        }
        let (pauses, retention) = (policy.consistency != Consistency::Live && !reads_snapshot, policy.retention);
        let task =
            SaveTask { source, spool, hostname, tag, expectation, pauses, awaits_commit: true, verify, retention, copies, shares_disk };
        let mut worker = self.start(WorkerTask::Save(task)).await?;
        loop {
            match receive(&mut *worker).await? {
                WorkerEvent::Progress(next) => _ = progress.send_replace(next),
                WorkerEvent::ReadyToPause => {
                    if has_paused {
                        Box::pin(guests.copy_again(&self.pausing)).await?;
                    }
                    has_paused = true;
                    // A second pause, after the repair of the repository, is for this volume alone.
                    let pass = match member.take() {
                        Some(member) => self.pause_with_others(&mut *worker, member, progress).await?,
                        None => self.pause(&mut *worker, &guests, progress).await?,
                    };
                    match pass {
                        LastPass::Read(time) => paused_for = time,
                        LastPass::Failed(outcome) => return Ok(*outcome),
                    }
                    set_step(progress, BackupStep::Uploading);
                    self.commit(&mut *worker, &volume).await?;
                }
                WorkerEvent::Resumed => self.commit(&mut *worker, &volume).await?,
                WorkerEvent::Ended(outcome) => return Ok(BackupOutcome { paused_for: outcome.paused_for.max(paused_for), ..*outcome }),
            }
        }
    }

    /// The disk may have been unmounted while the worker read it.
    async fn commit(&self, worker: &mut dyn BackupWorker, volume: &Arc<Volume>) -> Result<(), Failure> {
        self.context.verified_path(volume).await?;
        send(worker, &WorkerOrder::Commit).await
    }

    /// Returns for how long the tasks were frozen. The snapshot of a single volume pauses only guests.
    async fn take_snapshot(
        &self,
        source: PathBuf,
        snapshot: PathBuf,
        member: Option<&Member>,
        guests: &Arc<Guests>,
    ) -> Result<Duration, Failure> {
        let image = self.context.store.image(self.order.volume);
        let earlier = snapshot.clone();
        blocking::run(move || image.with_reserve(|| btrfs::delete(&earlier))).await??;
        // Writers wait while a snapshot flushes their data, but not during a sync.
        let synced = source.clone();
        blocking::run(move || btrfs::sync(&synced)).await??;
        let image = self.context.store.image(self.order.volume);
        let take = move || image.with_reserve(|| btrfs::snapshot(&source, &snapshot));
        if let Some(member) = member {
            member.reach(Stage::Reading).await?;
            blocking::run(take).await??;
            return member.reach(Stage::Resumed).await;
        }
        if guests.0.is_empty() {
            blocking::run(take).await??;
            return Ok(Duration::ZERO);
        }
        let _pausing = self.pausing.lock().await;
        let limit = self.order.run.policy.max_pause;
        let guest_pause = Box::pin(GuestPause::begin(&self.context, std::slice::from_ref(guests), limit)).await?;
        let taken = timeout(limit.saturating_sub(guest_pause.elapsed()), blocking::run(take)).await.map_err(|_| too_long(limit))?;
        taken??;
        guest_pause.end().await
    }

    /// Has the worker make its last pass while no task can write.
    async fn pause(&self, worker: &mut dyn BackupWorker, guests: &Arc<Guests>, progress: &ProgressSender) -> Result<LastPass, Failure> {
        let _pausing = self.pausing.lock().await;
        let began = Instant::now();
        let limit = self.stop_users(progress).await?;
        let users = Users::of(&self.context, self.order.volume);
        let guest_pause = Box::pin(GuestPause::begin(&self.context, std::slice::from_ref(guests), limit)).await?;
        let limit = limit.saturating_sub(guest_pause.elapsed());
        let thaw = Thaw(users.cgroups().await?);
        let checks = users.postpone_checks(&self.context, limit + THAW_MARGIN);
        let failed = self.last_pass(worker, thaw.0.clone(), limit).await?;
        drop((thaw, checks));
        let guests_paused_for = guest_pause.end().await?;
        if let Some(outcome) = failed {
            return Ok(LastPass::Failed(outcome));
        }
        if Users::of(&self.context, self.order.volume).has_started_since(&users) {
            return Err("a task started while the last changes were read".into());
        }
        let has_stopped = self.order.run.policy.consistency == Consistency::Stop;
        Ok(LastPass::Read(if has_stopped { began.elapsed() } else { guests_paused_for }))
    }

    /// The worker freezes nothing here, because it would thaw the tasks before the others have read their volumes.
    async fn pause_with_others(
        &self,
        worker: &mut dyn BackupWorker,
        member: &Member,
        progress: &ProgressSender,
    ) -> Result<LastPass, Failure> {
        member.reach(Stage::Stopping).await?;
        let limit = self.stop_users(progress).await?;
        member.reach(Stage::Reading).await?;
        if let Some(outcome) = self.last_pass(worker, Vec::new(), limit).await? {
            return Ok(LastPass::Failed(outcome));
        }
        member.reach(Stage::Resumed).await.map(LastPass::Read)
    }

    /// Stops the volume's instances if the policy says so. Returns what is left of `max_pause`.
    async fn stop_users(&self, progress: &ProgressSender) -> Result<Duration, Failure> {
        let (id, policy) = (self.order.volume, &self.order.run.policy);
        if policy.consistency != Consistency::Stop {
            return Ok(policy.max_pause);
        }
        set_step(progress, BackupStep::Stopping);
        let mut work = self.work.clone();
        let held = work.wait_for(|work| work.as_ref().and_then(|work| work.volume(id)).is_some_and(|volume| volume.is_held));
        held.await.map(drop)?;
        let deadline = Instant::now() + policy.max_pause;
        timeout_at(deadline, self.context.until_unused(id)).await.map_err(|_| too_long(policy.max_pause))?;
        Ok(deadline.saturating_duration_since(Instant::now()))
    }

    /// The worker freezes `groups` meanwhile. Returns its outcome if it has failed.
    async fn last_pass(
        &self,
        worker: &mut dyn BackupWorker,
        groups: Vec<CgroupPaths>,
        limit: Duration,
    ) -> Result<Option<Box<BackupOutcome>>, Failure> {
        let passed = async {
            send(worker, &WorkerOrder::Pause { groups, limit }).await?;
            loop {
                match receive(worker).await? {
                    WorkerEvent::Resumed => return Ok::<_, Failure>(None),
                    WorkerEvent::Ended(outcome) => return Ok(Some(outcome)),
                    WorkerEvent::Progress(_) | WorkerEvent::ReadyToPause => {}
                }
            }
        };
        timeout(limit + THAW_MARGIN, passed).await.map_err(|_| too_long(self.order.run.policy.max_pause))?
    }

    /// Writes a new copy beside the one in use. The leader then switches to it.
    async fn restore(&self, snapshot: Text, copy: u32, progress: &ProgressSender) -> Result<BackupOutcome, Failure> {
        let replaced = self.volume().map(|volume| volume.copy);
        if replaced == Some(copy) {
            return Err("the new copy is in use already".into());
        }
        let (id, store) = (self.order.volume, self.context.store.clone());
        let outcome = match self.restore_into_image(snapshot.clone(), copy, progress).await {
            Some(outcome) => outcome,
            None => {
                let destination = blocking::run(move || store.stage_restore(id, copy)).await??;
                self.read(self.restore_task(snapshot, destination), progress).await
            }
        };
        let (store, is_complete) = (self.context.store.clone(), outcome.error.is_none());
        let ended = blocking::run(move || match is_complete {
            true => store.commit_restore(id, copy, replaced, Timestamp::now()),
            false => store.discard_staging(id, copy),
        });
        ended.await??;
        Ok(outcome)
    }

    /// `None` if the copy has to be written beside the image. An image that is damaged or cannot grow must not prevent a restore.
    async fn restore_into_image(&self, snapshot: Text, copy: u32, progress: &ProgressSender) -> Option<BackupOutcome> {
        if !self.order.into_image {
            return None;
        }
        let listed = self.read(WorkerTask::List, progress).await;
        if listed.error.is_some() {
            // A disk that is not mounted must not clear the list of backups.
            return Some(BackupOutcome { snapshots: None, ..listed });
        }
        let bytes = listed.snapshots.iter().flatten().rfind(|saved| saved.id.starts_with(&*snapshot)).map_or(0, |saved| saved.bytes);
        let (id, store) = (self.order.volume, self.context.store.clone());
        let image = store.image(id);
        let staged = on_disk(move || store.stage_restore_in_image(id, copy, bytes)).await;
        let destination = staged.inspect_err(|error| tracing::warn!(volume = %id, %error, "cannot restore into the image")).ok()?;
        let outcome = self.read(self.restore_task(snapshot, destination.clone()), progress).await;
        blocking::run(move || image.has_subvolume(&destination)).await.ok()?.then_some(outcome)
    }

    fn restore_task(&self, snapshot: Text, destination: PathBuf) -> WorkerTask {
        WorkerTask::Restore { snapshot, destination, newest_known: self.order.newest_known.clone() }
    }

    async fn delete_snapshots(&self) -> Result<BackupOutcome, Failure> {
        let store = self.context.store.clone();
        let id = self.order.volume;
        on_disk(move || store.remove_local_snapshots(id)).await?;
        Ok(BackupOutcome { snapshots: Some(Vec::new()), ..BackupOutcome::default() })
    }

    fn access(&self) -> RepositoryAccess {
        let Some(id) = self.order.run.local else { return self.order.run.access(self.order.secrets.clone()) };
        RepositoryAccess {
            target: BackupTarget::Directory(self.context.store.local_snapshots().to_string_lossy().into()),
            region: Text::default(),
            repository: id.to_string().into(),
            secrets: BackupSecrets { password: local_snapshots::PASSWORD.to_owned(), ..BackupSecrets::default() },
        }
    }

    /// Runs a task that waits for no order.
    async fn read(&self, task: WorkerTask, progress: &ProgressSender) -> BackupOutcome {
        let reading = async {
            let mut worker = self.start(task).await?;
            loop {
                match receive(&mut *worker).await? {
                    WorkerEvent::Progress(next) => {
                        if next.step == BackupStep::Restoring {
                            // A restore is not refused for the floor: it may be the way out of a full disk, and its files may be sparse.
                            Need::new(self.context.store.root(), next.total_bytes.saturating_sub(next.bytes)).free_up();
                        }
                        progress.send_replace(next);
                    }
                    WorkerEvent::Ended(outcome) => return Ok::<_, Failure>(*outcome),
                    WorkerEvent::ReadyToPause | WorkerEvent::Resumed => {}
                }
            }
        };
        reading.await.unwrap_or_else(BackupOutcome::failed)
    }

    async fn start(&self, task: WorkerTask) -> Result<Box<dyn BackupWorker>, Failure> {
        let request = WorkerRequest { access: self.access(), task };
        self.context.shared.config.host.start_backup_worker(request).await.map_err(worker_failed)
    }
}

fn set_step(progress: &ProgressSender, step: BackupStep) {
    progress.send_modify(|progress| progress.step = step);
}

async fn send(worker: &mut dyn BackupWorker, order: &WorkerOrder) -> Result<(), Failure> {
    worker.order(order).await.map_err(worker_failed)
}

async fn receive(worker: &mut dyn BackupWorker) -> Result<WorkerEvent, Failure> {
    worker.next_event().await.map_err(worker_failed)
}

fn worker_failed(error: std::io::Error) -> Failure {
    format!("the backup process has failed: {error}").into()
}
