//! What a node needs from its machine, apart from plain files and the [`crate::Runtime`]. The simulation has its own implementation.

mod linux;
mod snapshots;

use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::backup_worker::WorkerOrder;
use crate::checks::{Finding, Probe};
use crate::fingerprint::Facts;
use crate::journal::{Journal, JournalError, JournalledAllocation};
use crate::{DataStream, NodeConfig, StandbyError};
use pannier_model::backup_worker::{WorkerEvent, WorkerRequest};
use pannier_runtime::driver::TaskHandle;

pub use linux::Linux;

pub trait Host: Debug + Send + Sync {
    /// Adds the facts about the hardware, the operating system and the network. Blocks.
    fn measure(&self, facts: &mut Facts, config: &NodeConfig);

    /// Whether tasks are processes. Only those have network namespaces, use the GPUs of this machine, and write logs.
    fn has_processes(&self) -> bool;

    /// A text that changes with each boot of the machine, or of the container that the agent runs in.
    fn boot_id(&self) -> String;

    fn open_journal(&self, path: PathBuf) -> BoxFuture<'_, Result<(Journal, Vec<JournalledAllocation>), JournalError>>;

    /// See [`crate::checks::probe::run_probe`].
    fn probe(&self, probe: Probe, timeout: Duration, task: Option<Arc<dyn TaskHandle>>) -> BoxFuture<'static, Finding>;

    fn bind_udp(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn DatagramSocket>>>;

    fn start_backup_worker(&self, request: WorkerRequest) -> BoxFuture<'_, io::Result<Box<dyn BackupWorker>>>;

    /// The stream of a Btrfs snapshot, or of its differences from `base`.
    fn send_snapshot(&self, snapshot: &Path, base: Option<&Path>) -> Result<File, StandbyError>;

    /// Stores the snapshot of such a stream in `directory`.
    fn receive_snapshot<'a>(&'a self, stream: DataStream, directory: &'a Path) -> BoxFuture<'a, Result<(), StandbyError>>;
}

pub trait DatagramSocket: Send + Sync {
    fn port(&self) -> io::Result<u16>;

    /// Fails instead of waiting.
    fn send(&self, datagram: &[u8], to: SocketAddr) -> io::Result<()>;

    /// Returns the length and the sender. Cancel safe.
    fn receive<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>>;
}

/// A running [`crate::backup_worker`]. Dropping it cancels its work.
pub trait BackupWorker: Send {
    fn order<'a>(&'a mut self, order: &'a WorkerOrder) -> BoxFuture<'a, io::Result<()>>;

    /// Cancel safe.
    fn next_event(&mut self) -> BoxFuture<'_, io::Result<WorkerEvent>>;
}
