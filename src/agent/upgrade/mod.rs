//! Replaces the program of a running agent.
//!
//! The new program is uploaded over the API, or a node downloads it from the leader ([`download`], [`sender`]). It is checked, and replaces
//! the installed file ([`receive`]). Then the agent shuts down without stopping its tasks, and starts the new program in the same process
//! ([`start`]), so service managers see no restart. The new program is unconfirmed until it has rejoined the cluster. If it fails, takes too
//! long, or is killed before that, the earlier program is restored from its [`backup`].

mod backup;
mod children;
mod download;
mod receive;
pub mod sender;
mod start;

pub use download::Downloader;
pub use start::roll_back_unless_started;

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use nix::unistd::{AccessFlags, Pid, access};
use tokio::sync::watch;

use self::backup::Backup;
use super::AgentError;
use pannier_api::handles::{ProgramContent, ProgramDownloads, ProgramHandle, ProgramRefused, ProgramState};
use pannier_helper::OWN_PROGRAM;
use pannier_util::blocking;
use pannier_util::executable::Checksum;
use pannier_util::file_id::FileId;
use pannier_util::sync::lock;
use pannier_util::task::detach;
use pannier_wire::types::program::ProgramDownload;

/// How long a new program may take until it is ready.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(120);

/// The time for sending the response to an upload before the agent stops.
const RESPONSE_DELAY: Duration = Duration::from_millis(300);

/// Where packages install the program.
const PACKAGED: &str = "/usr/bin/pannier";

/// The program of this process, and the state of its replacement.
pub struct Upgrade {
    program: PathBuf,
    checksum: OwnChecksum,
    /// The earlier program while this one is unconfirmed, or this one after it was replaced.
    backup: Arc<Mutex<Option<Backup>>>,
    ready: AtomicBool,
    rollback_reason: Mutex<Option<String>>,
    /// Allows one upload at a time.
    receiving: tokio::sync::Mutex<()>,
    replaced: watch::Sender<bool>,
    /// Child processes that the earlier program started.
    inherited: Mutex<Vec<Pid>>,
    /// False for a dev agent. It accepts no upload, because it may have no data directory and any local user can call it.
    is_persistent: AtomicBool,
    /// Only a node without a server has one.
    downloader: OnceLock<Downloader>,
    /// Where a server keeps the earlier program after the confirmation.
    base_directory: OnceLock<PathBuf>,
}

/// The checksum of the running program. It is computed once.
#[derive(Clone, Default)]
struct OwnChecksum(Arc<OnceLock<String>>);

impl OwnChecksum {
    async fn text(&self) -> String {
        // The thread stores the result. On a slow machine, each request would otherwise time out and discard its work.
        let known = Arc::clone(&self.0);
        tokio::task::spawn_blocking(move || known.get_or_init(own_checksum).clone()).await.unwrap_or_default()
    }

    async fn id(&self) -> Option<FileId> {
        FileId::parse(&self.text().await)
    }
}

impl Upgrade {
    /// Must be called before there are other threads.
    pub fn of_this_process() -> Arc<Self> {
        let start::Handover { earlier, rollback_reason, is_restarted } = start::take_handover();
        let follows_another = earlier.is_some() || rollback_reason.is_some() || is_restarted;
        let program = std::env::current_exe().unwrap_or_default();
        // The kernel adds this suffix if the file was replaced after the start.
        let program = program.to_str().and_then(|path| path.strip_suffix(" (deleted)")).map_or(program.clone(), PathBuf::from);
        Arc::new(Self {
            program,
            checksum: OwnChecksum::default(),
            backup: Arc::new(Mutex::new(earlier.and_then(|path| Backup::open(path).ok()))),
            ready: AtomicBool::new(false),
            rollback_reason: Mutex::new(rollback_reason),
            receiving: tokio::sync::Mutex::default(),
            replaced: watch::Sender::new(false),
            inherited: Mutex::new(if follows_another { children::of_this_process() } else { Vec::new() }),
            is_persistent: AtomicBool::new(false),
            downloader: OnceLock::new(),
            base_directory: OnceLock::new(),
        })
    }

    /// Allows uploads, and cleans up after an interrupted upgrade.
    ///
    /// # Errors
    /// The upgrade to this program was interrupted. [`Self::roll_back`] then starts the earlier one.
    pub fn enable(&self) -> Result<(), AgentError> {
        self.is_persistent.store(true, Ordering::Relaxed);
        receive::remove_partial_upload(&self.program);
        if self.is_unconfirmed() {
            return Ok(());
        }
        for backup in Backup::abandoned(&self.program) {
            if backup.is_for(&own_checksum()) {
                *lock(&self.backup) = Some(backup);
                return Err(AgentError::System("the upgrade was interrupted before the agent was ready".to_owned()));
            }
            backup.discard();
        }
        Ok(())
    }

    pub fn enable_downloads(&self, downloader: Downloader) {
        self.downloader.get_or_init(|| downloader);
    }

    /// Marks the agent as ready when `ready` resolves, which confirms an upgrade. Only returns if that takes too long.
    /// `on_confirmed` runs when a crash can no longer bring the earlier program back.
    pub async fn trial(&self, ready: impl Future<Output = ()>, on_confirmed: impl FnOnce()) -> AgentError {
        children::reap(std::mem::take(&mut *lock(&self.inherited)));
        if !self.is_unconfirmed() {
            tokio::join!(ready, Box::pin(self.check_link_after_rollback()));
        } else if tokio::time::timeout(CONFIRMATION_TIMEOUT, ready).await.is_err() {
            return AgentError::System(format!("the new program was not ready after {} seconds", CONFIRMATION_TIMEOUT.as_secs()));
        }
        self.keep_earlier_as_base().await;
        if let Some(backup) = lock(&self.backup).take() {
            tracing::info!("the new program is ready");
            backup.discard();
        }
        on_confirmed();
        self.ready.store(true, Ordering::Relaxed);
        std::future::pending().await
    }

    /// A new program that reaches no server may be at fault itself, so it is always rolled back. Only the earlier one can tell an outage.
    async fn check_link_after_rollback(&self) {
        let follows_rollback = lock(&self.rollback_reason).is_some();
        if follows_rollback && let Some(downloader) = self.downloader.get() {
            downloader.check_link().await;
        }
    }

    async fn keep_earlier_as_base(&self) {
        let backup = lock(&self.backup).as_ref().map(|backup| backup.path().to_owned());
        let Some((backup, directory)) = backup.zip(self.base_directory.get().cloned()) else { return };
        if let Err(error) = blocking::run(move || sender::keep_as_base(&backup, &directory)).await.flatten() {
            tracing::warn!(%error, "cannot keep the earlier program, so nodes download the whole new one");
        }
    }

    /// Resolves when another program has replaced the installed file.
    pub async fn replaced(&self) {
        let _ = self.replaced.subscribe().wait_for(|replaced| *replaced).await;
    }

    fn is_replaced(&self) -> bool {
        *self.replaced.borrow()
    }

    fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }

    /// Why the program cannot be replaced by a request.
    fn problem(&self) -> Option<String> {
        let path = self.program.display();
        if !self.is_persistent.load(Ordering::Relaxed) {
            return Some("this is a dev agent: stop it, and start the new program".to_owned());
        }
        if self.program == Path::new(PACKAGED) {
            return Some("pannier was installed as a package: upgrade the package".to_owned());
        }
        let directory = self.program.parent().unwrap_or(Path::new("/"));
        let advice = "replace it as you installed it, and restart the agent";
        access(directory, AccessFlags::W_OK)
            .err()
            .map(|error| format!("{path} cannot be replaced by the agent ({}): {advice}", error.desc()))
    }

    async fn install(&self, checksum: String, content: ProgramContent) -> Result<(), ProgramRefused> {
        if let Some(problem) = self.problem() {
            return Err(ProgramRefused(problem));
        }
        let Ok(_guard) = self.receiving.try_lock() else {
            return Err(ProgramRefused("this agent is receiving another program: wait until that upload has ended".to_owned()));
        };
        if !self.is_ready() || self.is_replaced() {
            return Err(ProgramRefused("this agent was started a moment ago, and is not ready yet: try again".to_owned()));
        }
        let uploaded = receive::receive(&self.program, &checksum, content).await?;
        *lock(&self.rollback_reason) = None;
        let (program, backup, replaced) = (self.program.clone(), Arc::clone(&self.backup), self.replaced.clone());
        // A separate task continues if the client disconnects, so an installed program is always started.
        let installing = detach(async move {
            tracing::info!(checksum, "installing a new program; the agent then restarts");
            let installed = tokio::task::spawn_blocking(move || uploaded.install(&program, &checksum)).await;
            *lock(&backup) = Some(installed.map_err(|error| ProgramRefused(error.to_string()))??);
            detach(async move {
                tokio::time::sleep(RESPONSE_DELAY).await;
                replaced.send_replace(true);
            });
            Ok::<_, ProgramRefused>(())
        });
        installing.await.map_err(|error| ProgramRefused(error.to_string()))?
    }
}

impl ProgramHandle for Upgrade {
    fn state(&self) -> BoxFuture<'_, ProgramState> {
        async move {
            let checksum = self.checksum.text().await;
            ProgramState {
                path: self.program.clone(),
                checksum,
                ready: self.is_ready() && !self.is_replaced(),
                problem: self.problem(),
                taken_back: lock(&self.rollback_reason).clone(),
            }
        }
        .boxed()
    }

    fn replace(&self, checksum: String, content: ProgramContent) -> BoxFuture<'_, Result<(), ProgramRefused>> {
        self.install(checksum, content).boxed()
    }

    fn downloads(&self) -> Option<&dyn ProgramDownloads> {
        self.downloader.get().map(|_| self as &dyn ProgramDownloads)
    }
}

impl ProgramDownloads for Upgrade {
    fn start(&self, program: FileId, order: i64) {
        if let Some(downloader) = self.downloader.get() {
            downloader.start(program, order, self.checksum.clone());
        }
    }

    fn last(&self) -> Option<ProgramDownload> {
        self.downloader.get()?.last()
    }

    fn install_download(&self, program: FileId) -> BoxFuture<'_, Option<Result<(), ProgramRefused>>> {
        async move {
            let downloader = self.downloader.get()?;
            let installed = match downloader.content(program)? {
                Ok(content) => self.install(program.to_string(), content).await,
                Err(error) => Err(ProgramRefused(format!("the downloaded program cannot be read: {error}"))),
            };
            if installed.is_ok() {
                downloader.clear().await;
            }
            Some(installed)
        }
        .boxed()
    }

    fn was_offline(&self) -> bool {
        self.downloader.get().is_some_and(Downloader::was_offline)
    }
}

/// The checksum of the running program. Empty if it cannot be read.
fn own_checksum() -> String {
    checksum_of(Path::new(OWN_PROGRAM)).unwrap_or_default()
}

fn checksum_of(path: &Path) -> io::Result<String> {
    let mut file = std::fs::File::open(path)?;
    let mut sum = Checksum::default();
    let mut piece = vec![0; 1 << 20];
    loop {
        match file.read(&mut piece)? {
            0 => return Ok(sum.text()),
            length => sum.add(&piece[..length]),
        }
    }
}
