//! Opens and creates repositories.

use std::sync::Arc;

use bytes::Bytes;
use rustic_core::repofile::{Chunker, ConfigFile};
use rustic_core::{ConfigOptions, Credentials, KeyOptions, OpenStatus};

use crate::backend::Backend;
use crate::error::{BackupError, Result};
use crate::key::{Key, json};
use crate::lock::{Access, Lock};
use crate::progress::Progress;
use crate::store::{self, Kind, Store};
use crate::target::Target;

const CONFIG: &str = "config";
const CHUNK_BYTES: usize = 1 << 20;
/// Several packs are in memory at a time. They grow slowly with the repository, up to the limit.
pub const PACK_BYTES: u32 = 8 << 20;
const MAX_PACK_BYTES: u32 = 16 << 20;
const COMPRESSION_LEVEL: i32 = 1;

/// The backups of one directory.
pub struct Repository {
    pub(crate) target: Target,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) key: Key,
    /// The encrypted configuration with our settings. They are not stored, so they also apply to repositories that restic made.
    config: Bytes,
}

impl Repository {
    /// Fails with [`BackupError::NoRepository`] if there is none.
    pub fn open(target: &Target, password: &str) -> Result<Self> {
        let store = store::open(target)?;
        let config = store.read(CONFIG, None)?.ok_or_else(|| BackupError::NoRepository(target.to_string()))?;
        let key = Key::find(&*store, password)?.ok_or(BackupError::WrongPassword)?;
        Self::new(target, store, key, &config)
    }

    pub fn open_or_create(target: &Target, password: &str) -> Result<Self> {
        match Self::open(target, password) {
            Err(BackupError::NoRepository(_)) => Self::create(target, password),
            opened => opened,
        }
    }

    fn create(target: &Target, password: &str) -> Result<Self> {
        if password.is_empty() {
            return Err(BackupError::EmptyPassword);
        }
        let store = store::open(target)?;
        if !store.list(Kind::Snapshot)?.is_empty() || !store.list(Kind::Index)?.is_empty() {
            return Err(BackupError::Damaged(format!("the file {CONFIG} is missing at {target}")));
        }
        // An interrupted attempt may have left a key. A second master key with the same password would hide the first.
        let key = match Key::find(&*store, password)? {
            Some(key) => key,
            None => Key::create(&*store, password)?,
        };
        let backend = Backend::new(&store, None, &Progress::default());
        let created = backend.repository()?.init(&Credentials::Masterkey(key.0.clone()), &KeyOptions::default(), &ConfigOptions::default());
        created.map_err(|error| backend.explain(&error))?;
        let config = backend.config().unwrap_or_default();
        store.write(CONFIG, config.clone())?;
        Self::new(target, store, key, &config)
    }

    fn new(target: &Target, store: Arc<dyn Store>, key: Key, stored: &[u8]) -> Result<Self> {
        let stored = key.decrypt(stored).and_then(|plain| serde_json::from_slice::<ConfigFile>(&plain).ok());
        let stored = stored.ok_or_else(|| BackupError::Damaged(format!("the file {CONFIG} cannot be read")))?;
        let config = ConfigFile {
            // Databases change their files in place. The chunker by content would compute its tables again for every file.
            chunker: Some(Chunker::FixedSize),
            chunk_size: Some(CHUNK_BYTES),
            compression: Some(COMPRESSION_LEVEL),
            datapack_size: Some(PACK_BYTES),
            datapack_size_limit: Some(MAX_PACK_BYTES),
            ..stored
        };
        Ok(Self { target: target.clone(), config: key.encrypt(&json(&config)).into(), store, key })
    }

    pub(crate) fn backend(&self, progress: &Progress) -> Arc<Backend> {
        Backend::new(&self.store, Some(self.config.clone()), progress)
    }

    pub(crate) fn core(&self, backend: &Arc<Backend>) -> Result<rustic_core::Repository<OpenStatus>> {
        backend.repository()?.open(&Credentials::Masterkey(self.key.0.clone())).map_err(|error| backend.explain(&error))
    }

    pub(crate) fn lock(&self, access: Access) -> Result<Lock> {
        Lock::acquire(&self.store, &self.key, access)
    }

    /// `None`: the target is full or read-only. Reading is safe without a lock: a concurrent prune can only make it fail.
    pub(crate) fn lock_for_reading(&self) -> Result<Option<Lock>> {
        match self.lock(Access::Shared) {
            Err(error @ (BackupError::Full(_) | BackupError::Target { .. })) => {
                tracing::warn!(%error, "the backups are read without a lock");
                Ok(None)
            }
            lock => lock.map(Some),
        }
    }
}
