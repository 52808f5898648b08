//! restic's locks: any number of shared ones, or one that is exclusive.
//!
//! A cluster runs one backup of a repository at a time. So a backup that finds the lock of another one removes it: the cluster has given
//! up its holder. That holder may only be cut off, and so it confirms its lock before each snapshot and before each removal of a file.
//!
//! An exclusive lock of another tool fails the backup, and a shared one postpones pruning.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustic_core::Id;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use serde::{Deserialize, Serialize};

use crate::error::{BackupError, Result};
use crate::key::{Key, json};
use crate::store::{Kind, Store};
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

/// The age at which restic regards a lock as stale.
const EXPIRY: Duration = Duration::from_secs(30 * 60);
/// The age at which we no longer rely on our own lock. The rest allows for clocks that differ.
const MAX_OWN_AGE: Duration = Duration::from_secs(20 * 60);
const RENEWAL: Duration = Duration::from_secs(4 * 60);
/// The first byte of a compressed file.
const COMPRESSED: u8 = 2;

/// Tells this process from an earlier one with the same process ID.
static PROCESS: LazyLock<u64> = LazyLock::new(|| random_u128() as u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Shared, for a restore. It may run beside a backup.
    Reading,
    Shared,
    Exclusive,
}

#[derive(Serialize, Deserialize)]
pub struct LockFile {
    pub time: String,
    pub exclusive: bool,
    pub hostname: String,
    pub pid: i32,
    #[serde(default)]
    pub pannier_process: u64,
    /// The holder is a backup that stops when a later one removes its lock.
    #[serde(default)]
    pub pannier_writer: bool,
}

impl LockFile {
    pub fn new(access: Access) -> Self {
        let hostname = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned();
        let (time, pid) = (Timestamp::now().rfc3339(), std::process::id() as i32);
        Self {
            time,
            exclusive: access == Access::Exclusive,
            hostname,
            pid,
            pannier_process: *PROCESS,
            pannier_writer: access != Access::Reading,
        }
    }

    fn decode(key: &Key, content: &[u8]) -> Option<Self> {
        let plain = key.decrypt(content)?;
        match plain.strip_prefix(&[COMPRESSED]) {
            Some(compressed) => serde_json::from_slice(&zstd::decode_all(compressed).ok()?).ok(),
            None => serde_json::from_slice(&plain).ok(),
        }
    }

    /// It counts in both directions: a lock that was written under a wrong clock would otherwise stay for years.
    fn age(&self) -> Duration {
        let now = Timestamp::now();
        Timestamp::from_rfc3339(&self.time).map_or(Duration::MAX, |time| now.since(time).max(time.since(now)))
    }

    fn is_stale(&self, own: &Self) -> bool {
        let has_ended = || {
            if self.pid == own.pid {
                return self.pannier_process != own.pannier_process;
            }
            Pid::from_raw(self.pid.max(0)).is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH))
        };
        // A prune is the end of a backup, so a lock that it finds belongs to a later one.
        let is_superseded = self.pannier_writer && own.pannier_writer && !own.exclusive && self.pannier_process != own.pannier_process;
        is_superseded || self.age() > EXPIRY || (self.hostname == own.hostname && has_ended())
    }
}

/// Is renewed until it is dropped.
pub struct Lock {
    held: Arc<Held>,
    renewal: Option<(Sender<()>, JoinHandle<()>)>,
}

struct Held {
    store: Arc<dyn Store>,
    key: Key,
    access: Access,
    file: Mutex<(Id, LockFile)>,
}

impl Lock {
    /// Also removes stale and damaged locks, which would stop restic.
    pub fn acquire(store: &Arc<dyn Store>, key: &Key, access: Access) -> Result<Self> {
        // Of two processes that write first and look afterwards, at least one sees the other.
        let own = LockFile::new(access);
        let own_id = store.save(Kind::Lock, key.encrypt(&json(&own)))?;
        let held = Arc::new(Held { store: store.clone(), key: key.clone(), access, file: Mutex::new((own_id, own)) });
        let mut lock = Self { held: held.clone(), renewal: None };
        let mut handled = vec![own_id];
        while !held.check_others(&mut handled)? {}

        let (stop, stopped) = mpsc::channel();
        let renew = move || {
            while stopped.recv_timeout(RENEWAL) == Err(RecvTimeoutError::Timeout) {
                if let Err(error) = held.renew() {
                    tracing::warn!(%error, "the lock on the backups was not renewed");
                }
            }
        };
        let thread = thread::Builder::new().name("backup-lock".to_owned()).spawn(renew);
        lock.renewal = Some((stop, thread.map_err(|error| BackupError::Incomplete(error.to_string()))?));
        Ok(lock)
    }

    /// Fails unless the lock was held all the time. To be called before a step that relies on it.
    pub fn confirm(&self) -> Result<()> {
        self.held.confirm(&self.held.file.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Removes a file of the repository if the lock is still held.
    pub fn remove(&self, path: &str) -> Result<()> {
        self.confirm()?;
        self.held.store.remove(path)
    }

    #[cfg(test)]
    pub fn renew(&self) -> Result<()> {
        self.held.renew()
    }
}

impl Held {
    /// Returns false if a lock has vanished or was removed: its owner may have replaced it with one that was not listed.
    fn check_others(&self, handled: &mut Vec<Id>) -> Result<bool> {
        let own = LockFile::new(self.access);
        for (id, _) in self.store.list(Kind::Lock)?.into_iter().filter(|(id, _)| !handled.contains(id)) {
            let path = Kind::Lock.path(&id);
            let Some(content) = self.store.read(&path, None)? else {
                if self.store.list(Kind::Lock)?.iter().any(|(listed, _)| *listed == id) {
                    continue;
                }
                return Ok(false);
            };
            let Some(other) = LockFile::decode(&self.key, &content).filter(|other| !other.is_stale(&own)) else {
                self.store.remove(&path)?;
                handled.push(id);
                return Ok(false);
            };
            if other.exclusive || own.exclusive {
                return Err(BackupError::Locked { hostname: other.hostname, pid: other.pid });
            }
        }
        Ok(true)
    }

    fn confirm(&self, (id, file): &(Id, LockFile)) -> Result<()> {
        let is_held = self.store.read(&Kind::Lock.path(id), None)?.is_some() && file.age() < MAX_OWN_AGE;
        if is_held { Ok(()) } else { Err(BackupError::LockLost) }
    }

    fn renew(&self) -> Result<()> {
        let mut current = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        self.confirm(&current)?;
        let file = LockFile::new(self.access);
        let id = self.store.save(Kind::Lock, self.key.encrypt(&json(&file)))?;
        // A later backup may have removed the old file meanwhile, without seeing the new one.
        self.confirm(&current).inspect_err(|_| drop(self.store.remove(&Kind::Lock.path(&id))))?;
        let (old, _) = std::mem::replace(&mut *current, (id, file));
        self.store.remove(&Kind::Lock.path(&old))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.renewal.take() {
            drop(stop);
            let _ = thread.join();
        }
        let id = self.held.file.lock().unwrap_or_else(PoisonError::into_inner).0;
        if let Err(error) = self.held.store.remove(&Kind::Lock.path(&id)) {
            tracing::warn!(%error, "the lock on the backups stays until it expires");
        }
    }
}
