//! Saves the cluster's state on the leader, with the key that opens its variables, and then the pushed images that its jobs use.

use std::error::Error;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::watch;

use super::{images, record_status, secrets, settled_state, write};
use crate::Server;
use crate::controller::{Controller, OnError, RoundError, changed};
use crate::variables::root_keys;
use pannier_helper::line_process::LineProcess;
use pannier_model::backup_policy::{BackupSecrets, BackupTarget, IMAGES_REPOSITORY, MEMBERS_FILE, SEAL_KEY_FILE, STATE_FILE};
use pannier_model::backup_worker::{Expectation, RepositoryAccess, SaveTask, WORKER_MODE, WorkerEvent, WorkerRequest, WorkerTask};
use pannier_model::pushed_image::PushedImage;
use pannier_model::volume_backup::{BackupOutcome, BackupRun, BackupSubject, BackupTask, Backups, RunStatus};
use pannier_state::{State, Table};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;

/// A failure names at most this many images.
const LISTED_PROBLEMS: usize = 5;

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// Executes the runs that the `BackupScheduler` or a user has started. A new leader repeats a run from its beginning.
pub(crate) struct ClusterBackup {
    rows: watch::Receiver<u64>,
}

/// Removes the directory with the copy of the state when it is dropped.
struct Staging(PathBuf);

impl Drop for Staging {
    fn drop(&mut self) {
        pannier_files::removal::remove_tree(&self.0).or_log();
    }
}

impl Controller for ClusterBackup {
    const NAME: &'static str = "cluster_backup";
    const ON_ERROR: OnError = OnError::RetryAfter(std::time::Duration::from_secs(1));

    fn new(server: &Server) -> Self {
        Self { rows: server.store().watch_table(Table::Backups) }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.rows.mark_unchanged();
        let state = settled_state(server).await;
        let Some(row) = state.object::<Backups>(&BackupSubject::Cluster) else { return Ok(()) };
        let failed = |error| RoundError::new("cannot record the backup of the cluster's state", error);
        let secrets = secrets::of_cluster(server, row);
        // After a recovery, only this server has the key that sealed them.
        if let Some(secrets) = secrets.as_ref().filter(|_| !secrets::has_current_seal(server, row)) {
            let sealed_secrets = secrets::seal(server, secrets).map_err(failed)?;
            return write(server, &state, Backups { sealed_secrets, ..Backups::clone(row) }).await.map_err(failed);
        }
        let Some(run) = &row.run else { return Ok(()) };
        let is_current = || {
            let state = server.store().load();
            state.object::<Backups>(&row.subject).and_then(|row| row.run.as_ref()).is_some_and(|now| now.started_at == run.started_at)
        };
        let outcome = tokio::select! {
            saved = Box::pin(save(server, run, secrets)) => saved.unwrap_or_else(BackupOutcome::failed),
            _ = self.rows.wait_for(|_| !is_current()) => BackupOutcome::default(),
        };
        self.rows.mark_changed();
        record_status(server, row.subject, None, run.started_at, RunStatus::Ended(Box::new(outcome))).await.map_err(failed)
    }

    async fn wait(&mut self, _: &Server) {
        changed(&mut self.rows).await;
    }
}

async fn save(server: &Server, run: &BackupRun, secrets: Option<BackupSecrets>) -> Result<BackupOutcome, Failure> {
    let secrets = secrets.ok_or("this server cannot decrypt the password: repeat `pannier operator backup enable` with it")?;
    let BackupTask::Save { tag, expectation, verify } = run.task.clone() else { return Err("the run is no backup".into()) };
    let config = server.config();
    if let BackupTarget::Directory(path) = &run.policy.target
        && !Path::new(&**path).is_dir()
    {
        return Err(format!("the leader {} has no directory {path}: create or mount it on every server", config.name).into());
    }
    let (key, earlier) = config.seal_keys.split_first().ok_or("this server has no sealing key")?;
    // A new leader first seals the keys of variables with its current key, which is the one in the backup.
    let is_sealed = |state: &State| {
        state.root_keys().all(|row| root_keys::open(key, row).is_ok() || earlier.iter().all(|old| root_keys::open(old, row).is_err()))
    };
    server.store().watch_applied().wait_for(|_| is_sealed(&server.store().load())).await.map(drop)?;

    let mut files = vec![(STATE_FILE, server.save_state(false).await?.bytes), (SEAL_KEY_FILE, key.to_bytes())];
    let security = Arc::clone(server.store().load().security());
    if security.is_initialized() {
        let servers = server.raft().members().into_iter().map(|member| member.id);
        files.push((MEMBERS_FILE, crate::recovery::encode_members(security.saved_members(servers))?));
    }
    let used_images = server.store().load().pushed_images_in_use();
    let staging = Staging(config.backup_staging.clone());
    // A leader that was killed may have left incomplete files.
    pannier_files::removal::remove_tree(&staging.0).or_log();
    let source = staging.0.join("state");
    let directory = source.clone();
    let written = blocking::run(move || {
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        files.iter().try_for_each(|(name, bytes)| fs::write(directory.join(name), bytes))
    });
    written.await?.map_err(|error| format!("cannot write to {}: {error}", source.display()))?;

    let (spool, hostname, retention) = (staging.0.clone(), config.name.clone(), run.policy.retention);
    let task = SaveTask {
        source,
        spool,
        hostname,
        tag,
        expectation,
        pauses: false,
        awaits_commit: false,
        verify,
        retention,
        copies: Default::default(),
        shares_disk: false,
    };
    let access = run.access(secrets);
    let mut outcome = run_worker(&WorkerRequest { access: access.clone(), task: WorkerTask::Save(task.clone()) }).await?;
    if outcome.snapshot.is_none() || used_images.is_empty() {
        return Ok(outcome);
    }
    if let Err(error) = Box::pin(save_images(server, &used_images, access, task)).await {
        let of_state = outcome.error.take().map(|earlier| format!("{earlier}; ")).unwrap_or_default();
        outcome.error = Some(format!("{of_state}the state is saved, but not all of its pushed images: {error}").into());
    }
    Ok(outcome)
}

/// Saves the images that can be read, and fails if there are others. `access` and `task` are those of the state.
async fn save_images(server: &Server, used: &[Arc<PushedImage>], access: RepositoryAccess, task: SaveTask) -> Result<(), Failure> {
    let source = task.spool.join("images");
    DirBuilder::new().mode(0o700).create(&source).map_err(|error| format!("cannot create {}: {error}", source.display()))?;
    let mut problems = Vec::new();
    for image in used {
        if let Err(error) = images::collect(server, image, &source).await {
            problems.push(format!("{}: {error}", image.label()));
        }
    }
    if problems.len() < used.len() {
        let access = RepositoryAccess { repository: IMAGES_REPOSITORY.into(), ..access };
        // The backup of the state has shown that the target is the right one.
        let task = WorkerTask::Save(SaveTask { source, expectation: Expectation::Anything, ..task });
        if let Some(error) = run_worker(&WorkerRequest { access, task }).await?.error {
            problems.insert(0, error.to_string());
        }
    }
    if problems.len() > LISTED_PROBLEMS {
        let others = problems.split_off(LISTED_PROBLEMS);
        problems.push(format!("and {} more", others.len()));
    }
    if problems.is_empty() { Ok(()) } else { Err(problems.join("; ").into()) }
}

pub(super) async fn run_worker(request: &WorkerRequest) -> Result<BackupOutcome, Failure> {
    let worker_failed = |error| format!("the backup process has failed: {error}");
    let mut worker = LineProcess::start(WORKER_MODE, serde_json::to_string(request)?).await.map_err(worker_failed)?;
    loop {
        if let WorkerEvent::Ended(outcome) = serde_json::from_str(&worker.receive().await.map_err(worker_failed)?)? {
            return Ok(*outcome);
        }
    }
}
