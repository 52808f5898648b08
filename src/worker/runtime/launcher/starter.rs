//! Starts shim processes.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use crate::cgroup;
use crate::driver::StartError;
use crate::shim::protocol::Readiness;
use crate::shim::record::LOG_FILE;
use crate::shim::sealed::SealedBinary;
use crate::shim::{ADOPT, EXEC, MODE};
use pannier_util::task::detach;

/// The time limit for a shim to start its task. It takes milliseconds on an idle machine.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum length of the readiness line in bytes. Real ones are far shorter.
const READINESS_LIMIT: u64 = 64 * 1024;

/// Why a shim did not start.
#[derive(Debug, thiserror::Error)]
pub(super) enum ShimFailure {
    #[error("cannot start the task's shim: {0}")]
    Exec(#[from] io::Error),
    #[error("the task's shim was not ready after {READY_TIMEOUT:?}")]
    Silent,
    #[error("the task's shim died before its task ran")]
    Died,
    /// An error that the shim reported.
    #[error("{message}")]
    Refused { message: String, permanent: bool },
}

impl From<ShimFailure> for StartError {
    fn from(failure: ShimFailure) -> Self {
        match failure {
            ShimFailure::Refused { message, permanent: true } => Self::Permanent(message),
            other => Self::Transient(other.to_string()),
        }
    }
}

/// When a running shim is moved to the cgroup of the shims. A move blocks all changes of cgroups for milliseconds (it waits for an RCU
/// grace period), so it must not delay further starts. Shims of short tasks are never moved.
const MOVE_DELAY: Duration = Duration::from_secs(1);

/// Starts shims from a read-only view of the binary if the kernel supports that.
pub(super) struct ShimStarter {
    binary: PathBuf,
    sealed: Option<SealedBinary>,
    /// The cgroup for shims. They leave the agent's cgroup, so that they survive when that is killed.
    group: Option<PathBuf>,
}

impl ShimStarter {
    pub fn new(binary: PathBuf, group: Option<PathBuf>) -> Self {
        let sealed = SealedBinary::open(&binary)
            .inspect_err(|error| tracing::info!("shims run from the plain binary, a read-only view of it is not possible: {error}"))
            .ok();
        Self { binary, sealed, group }
    }

    /// A command that runs in a run directory. It inherits no descriptors of the agent: pipes would stay open as long as the task runs.
    fn command(&self, run_dir: &Path, option: Option<&str>) -> io::Result<Command> {
        let complaints = std::fs::OpenOptions::new().create(true).append(true).open(run_dir.join(LOG_FILE))?;
        let mut command = Command::new(self.sealed.as_ref().map_or_else(|| self.binary.clone(), SealedBinary::path));
        command.arg0(MODE).args(option).arg(run_dir);
        command.env_clear().stdin(Stdio::null()).stdout(Stdio::null()).stderr(complaints);
        Ok(command)
    }

    /// Starts the process that runs a command beside a task. Returns its socket. Closing the socket ends the command.
    pub fn exec(&self, run_dir: &Path) -> io::Result<UnixStream> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        let helper = self.command(run_dir, Some(EXEC))?.stdin(OwnedFd::from(theirs)).spawn()?;
        // A child process must be reaped whatever happens to its caller.
        detach(reap(helper));
        ours.set_nonblocking(true)?;
        UnixStream::from_std(ours)
    }

    /// Starts a shim that adopts the task of a run directory. Returns the task's pid.
    pub async fn adopt(&self, run_dir: &Path) -> Result<i32, ShimFailure> {
        self.proceed(self.command(run_dir, Some(ADOPT))?.stdout(Stdio::piped()).spawn()?).await
    }

    /// Whether shims are surely of this release. The plain binary may have been replaced by one that does not wait for its plan.
    pub fn is_sealed(&self) -> bool {
        self.sealed.is_some()
    }

    /// Starts a shim for a new task. It reads its plan only after [`Self::proceed`], or when the agent has ended.
    pub fn spawn(&self, run_dir: &Path) -> io::Result<Child> {
        self.command(run_dir, None)?.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()
    }

    /// Lets a shim continue, and waits until its task runs. Returns the task's pid.
    pub async fn proceed(&self, mut shim: Child) -> Result<i32, ShimFailure> {
        drop(shim.stdin.take());
        let readiness = tokio::time::timeout(READY_TIMEOUT, read_readiness(&mut shim)).await;
        if readiness.is_err() {
            let _ = shim.start_kill();
        }
        // The shim continues to run after this function.
        detach(settle_and_reap(shim, self.group.clone()));
        match readiness.map_err(|_| ShimFailure::Silent)?? {
            Readiness::Started { pid } => Ok(pid),
            Readiness::Failed { message, permanent } => Err(ShimFailure::Refused { message, permanent }),
        }
    }
}

/// Moves a long-running shim to its cgroup, and reaps it when it ends.
async fn settle_and_reap(mut shim: Child, group: Option<PathBuf>) {
    let ended = tokio::time::timeout(MOVE_DELAY, shim.wait()).await;
    if ended.is_err()
        && let (Some(group), Some(pid)) = (group, shim.id())
    {
        // The shim is not reaped yet, so the pid is still valid. If the move fails, the shim works in the agent's cgroup as well.
        let _ = tokio::task::spawn_blocking(move || cgroup::enter(&group, pid)).await;
    }
    reap(shim).await;
}

async fn reap(mut shim: Child) {
    if let Ok(status) = shim.wait().await {
        pannier_util::crash::report("shim of a task", status);
    }
}

async fn read_readiness(shim: &mut Child) -> Result<Readiness, ShimFailure> {
    let mut line = Vec::new();
    if let Some(output) = shim.stdout.take() {
        output.take(READINESS_LIMIT).read_to_end(&mut line).await?;
    }
    serde_json::from_slice(&line).map_err(|_| ShimFailure::Died)
}
