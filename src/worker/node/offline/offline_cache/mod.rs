//! The last data from the servers, kept so that tasks start and names resolve while the servers are unreachable: the data of templates,
//! secrets, tokens, and the results of lookups. It also has the [`versions`] of variables that are in use.
//!
//! The cache is always in memory. Unless the operator turns that off, it is also in an encrypted file, which survives a reboot. It is only
//! a fallback: no failure of the file stops the node or a task.
//!
//! An allocation's data is erased when it ends, or when the node can no longer roll back to it. A template's variable is erased when the
//! servers delete or deny it, but `secret` values stay until the task's next online start. If the agent cannot read its key file, it logs
//! an error and runs without the cache. Another key discards the cache, and so does `enabled = false`.

mod contents;
mod file;
mod version_access;
mod versions;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub use self::contents::{CachedFile, TaskData};
use self::contents::{Change, Contents};
use self::file::{CacheError, CacheFile};
pub use self::versions::{GivenUp, Instance, Terms, View};
use pannier_model::{AllocId, Text};
use pannier_rpc::node_data::{Data, Subject};
use pannier_util::blocking;
use pannier_util::settings;
use pannier_util::sync::lock;

/// The minimum time between two writes for [`Change::Routine`].
const ROUTINE_WRITE_INTERVAL: Duration = Duration::from_secs(5);

const WRITE_RETRY: Duration = Duration::from_secs(30);

/// The limit for the files that one task adds to the cache. The whole cache is in memory, and is rewritten at each change.
pub const MAX_FILE_BYTES: usize = 1 << 20;

/// The event of a task that starts with cached data.
pub fn fallback_notice(what: &str) -> String {
    format!("The servers do not respond: using the last known {what}")
}

settings! {
    /// The data with which tasks start while the servers are unreachable.
    pub struct OfflineCacheOptions {
        /// Whether to keep data for offline starts on disk.
        pub enabled: bool = true;
        /// File with its key; by default a key is generated.
        pub key_file: Option<PathBuf> = None;
    }
}

#[derive(Default)]
pub struct OfflineCache {
    state: Mutex<State>,
    /// Unset if the cache is only in memory. Its lock is held during a write.
    file: OnceLock<Mutex<CacheFile>>,
    changed: Notify,
    versions_changed: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    contents: Contents,
    /// Only these allocations can add data, so a late update cannot undo an erasure.
    live: BTreeSet<AllocId>,
    unwritten: Change,
    is_frozen: bool,
}

impl OfflineCache {
    /// Reads the file, and drops the data of allocations that are not `live`. Erases the file if the cache is turned off.
    pub fn open(&self, dir: PathBuf, options: &OfflineCacheOptions, live: BTreeSet<AllocId>) {
        if options.enabled {
            match CacheFile::new(dir, options.key_file.as_deref()) {
                Ok(file) => self.load(file),
                Err(error) => tracing::error!(%error, "cannot use `offline_cache.key_file`; the offline cache is neither read nor written"),
            }
        } else if let Err(error) = file::erase(&dir) {
            tracing::error!(%error, "cannot erase the offline cache");
        }
        self.change(|state| {
            state.live = live;
            state.contents.retain_allocations(&state.live)
        });
    }

    fn load(&self, mut file: CacheFile) {
        match file.read() {
            Ok(contents) => self.state().contents = contents,
            Err(error) => {
                tracing::error!(%error, "cannot read the offline cache; it is replaced, and tasks that need its data wait for the servers");
                self.change(|_| Change::Urgent);
            }
        }
        let _ = self.file.set(Mutex::new(file));
    }

    pub fn add_allocation(&self, allocation: AllocId) {
        self.state().live.insert(allocation);
    }

    /// Erases the data of an allocation that has ended.
    pub fn remove_allocation(&self, allocation: AllocId) {
        self.change(|state| {
            if state.is_frozen {
                return Change::Nothing;
            }
            state.live.remove(&allocation);
            state.contents.retain_allocations(&state.live)
        });
    }

    /// Keeps the data of allocations that end from now on. A machine that shuts down stops its tasks, and starts them again when it boots.
    pub fn freeze(&self) {
        self.state().is_frozen = true;
    }

    pub fn data(&self, subject: &Subject) -> Option<Arc<Data>> {
        self.state().contents.data(subject).cloned()
    }

    /// Replaces the data of a subject that is already cached.
    pub fn refresh(&self, subject: &Subject, data: &Arc<Data>) {
        self.change(|state| state.contents.refresh(subject, data));
    }

    pub fn insert_lookup(&self, subject: &Subject, data: &Arc<Data>) {
        self.change(|state| state.contents.insert_lookup(subject, data));
    }

    pub fn task(self: &Arc<Self>, allocation: AllocId, task: Text) -> TaskCache {
        TaskCache { cache: Arc::clone(self), allocation, task }
    }

    /// Writes changes to the file. Never returns.
    pub async fn run(self: Arc<Self>) {
        let mut next_routine_write = Instant::now();
        loop {
            let unwritten = self.state().unwritten;
            match unwritten {
                Change::Nothing => self.changed.notified().await,
                Change::Routine if Instant::now() < next_routine_write => {
                    let _ = tokio::time::timeout_at(next_routine_write, self.changed.notified()).await;
                }
                _ if self.file.get().is_none() => std::future::pending().await,
                _ => {
                    if unwritten == Change::Routine {
                        next_routine_write = Instant::now() + ROUTINE_WRITE_INTERVAL;
                    }
                    if !self.flush().await {
                        tokio::time::sleep(WRITE_RETRY).await;
                    }
                }
            }
        }
    }

    /// Waits until all changes are on disk. Returns `false` after a failure, which it logs.
    pub async fn flush(self: &Arc<Self>) -> bool {
        let cache = Arc::clone(self);
        let write = move || {
            let written = cache.write();
            written.inspect_err(|error| tracing::warn!(%error, "cannot write the offline cache, will try again")).is_ok()
        };
        blocking::run(write).await.unwrap_or(false)
    }

    fn write(&self) -> Result<(), CacheError> {
        let Some(file) = self.file.get() else { return Ok(()) };
        let mut file = lock(file);
        let contents = {
            let mut state = self.state();
            if std::mem::take(&mut state.unwritten) == Change::Nothing {
                return Ok(());
            }
            state.contents.clone()
        };
        file.write(&contents).inspect_err(|_| self.change(|_| Change::Urgent))
    }

    fn change(&self, update: impl FnOnce(&mut State) -> Change) {
        let mut state = self.state();
        let change = update(&mut state);
        if change > state.unwritten {
            state.unwritten = change;
            self.changed.notify_one();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// One task's part of the cache.
#[derive(Clone)]
pub struct TaskCache {
    cache: Arc<OfflineCache>,
    allocation: AllocId,
    task: Text,
}

impl TaskCache {
    pub fn allocation(&self) -> AllocId {
        self.allocation
    }

    /// `None` if nothing was stored for the task.
    pub fn get(&self) -> Option<TaskData> {
        self.cache.state().contents.task(self.allocation, &self.task).cloned()
    }

    pub fn update(&self, update: impl FnOnce(&mut TaskData)) {
        self.change(|contents| contents.update_task(self.allocation, &self.task, update));
    }

    /// Sets the subjects that the task's templates read, and stores the responses for them.
    pub fn set_subjects<'a>(&self, subjects: &BTreeSet<Subject>, responses: impl Iterator<Item = (&'a Subject, &'a Arc<Data>)>) {
        self.change(|contents| {
            let change = contents.update_task(self.allocation, &self.task, |task| task.subjects.clone_from(subjects));
            responses.fold(change, |change, (subject, data)| change.max(contents.insert(subject, data)))
        });
    }

    /// Waits until the task's data is on disk, if it has any.
    pub async fn flush(&self) {
        if self.get().is_some() {
            self.cache.flush().await;
        }
    }

    fn change(&self, update: impl FnOnce(&mut Contents) -> Change) {
        self.cache.change(|state| if state.live.contains(&self.allocation) { update(&mut state.contents) } else { Change::Nothing });
    }
}
