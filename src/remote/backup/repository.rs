//! Opens and creates repositories.

use std::sync::Arc;

use bytes::Bytes;
use rustic_core::repofile::{Chunker, ConfigFile};
use rustic_core::{ConfigOptions, Credentials, KeyOptions, OpenStatus};

use crate::backend::Backend;
use crate::error::{BackupError, Result};
use crate::key::{Key, StoredKey, json, normal_password};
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
    stored_key: StoredKey,
    /// What replaces a configuration that is lost or damaged.
    unwritten_config: Option<Bytes>,
}

impl Repository {
    /// Fails with [`BackupError::NoRepository`] if there is none.
    pub fn open(target: &Target, password: &str) -> Result<Self> {
        let store = store::open(target)?;
        let config = store.read(CONFIG, None)?;
        if config.is_none() && encrypted_files(&*store)?.is_empty() {
            return Err(BackupError::NoRepository(target.to_string()));
        }
        let key = match StoredKey::find(&*store, password)? {
            Some(key) => key,
            None if store.list(Kind::Key)?.is_empty() => return Err(BackupError::Damaged("the key file in keys/ is missing".to_owned())),
            None => return Err(BackupError::WrongPassword),
        };
        let config = config.filter(|config| key.key.decrypt(config).is_some());
        if config.is_none() && !is_key_of_data(&*store, &key.key)? {
            return Err(BackupError::Damaged(format!("the key opens neither the file {CONFIG} nor the data")));
        }
        Self::new(target, store, key, config)
    }

    pub fn open_or_create(target: &Target, password: &str) -> Result<Self> {
        match Self::open(target, password) {
            Err(BackupError::NoRepository(_)) => Self::create(target, password),
            opened => opened,
        }
    }

    fn create(target: &Target, password: &str) -> Result<Self> {
        let password = normal_password(password);
        if password.is_empty() {
            return Err(BackupError::EmptyPassword);
        }
        let store = store::open(target)?;
        // An interrupted attempt may have left a key. A second master key with the same password would hide the first.
        let key = match StoredKey::find(&*store, password)? {
            Some(key) => key,
            None => StoredKey::create(&*store, password)?,
        };
        let config = new_config(&store, &key.key)?;
        store.write(CONFIG, config.clone())?;
        Self::new(target, store, key, Some(config))
    }

    fn new(target: &Target, store: Arc<dyn Store>, stored_key: StoredKey, stored: Option<Bytes>) -> Result<Self> {
        let key = stored_key.key.clone();
        // Reading needs nothing from the lost one: the newest version of the format includes the first.
        let unwritten_config = stored.is_none().then(|| new_config(&store, &key)).transpose()?;
        let stored = stored
            .as_ref()
            .or(unwritten_config.as_ref())
            .and_then(|content| key.decrypt(content))
            .and_then(|plain| serde_json::from_slice::<ConfigFile>(&plain).ok());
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
        Ok(Self { target: target.clone(), config: key.encrypt(&json(&config)).into(), store, key, stored_key, unwritten_config })
    }

    /// Keeps a spare copy of the key file, and replaces a key file or a configuration that is lost or damaged. Returns their paths.
    pub fn maintain(&self) -> Result<Vec<String>> {
        let mut replaced = Vec::from_iter(self.stored_key.maintain(&*self.store)?);
        if let Some(config) = &self.unwritten_config {
            self.store.write(CONFIG, config.clone())?;
            replaced.push(CONFIG.to_owned());
        }
        Ok(replaced)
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

    /// `None`: the target is locked, full or read-only. Reading is safe without a lock: a concurrent prune can only make it fail.
    pub(crate) fn lock_for_reading(&self) -> Result<Option<Lock>> {
        match self.lock(Access::Reading) {
            Err(error @ (BackupError::Locked { .. } | BackupError::Full(_) | BackupError::Target { .. })) => {
                tracing::warn!(%error, "the backups are read without a lock");
                Ok(None)
            }
            lock => lock.map(Some),
        }
    }
}

fn new_config(store: &Arc<dyn Store>, key: &Key) -> Result<Bytes> {
    let backend = Backend::new(store, None, &Progress::default());
    let created = backend.repository()?.init(&Credentials::Masterkey(key.0.clone()), &KeyOptions::default(), &ConfigOptions::default());
    created.map_err(|error| backend.explain(&error))?;
    Ok(backend.config().unwrap_or_default())
}

/// The paths of the snapshots and the index files.
fn encrypted_files(store: &(dyn Store + 'static)) -> Result<Vec<String>> {
    let mut paths = Vec::new();
    for kind in [Kind::Snapshot, Kind::Index] {
        paths.extend(store.list(kind)?.iter().map(|(id, _)| kind.path(id)));
    }
    Ok(paths)
}

/// With the key file of another repository, an intact configuration looks damaged.
fn is_key_of_data(store: &(dyn Store + 'static), key: &Key) -> Result<bool> {
    let paths = encrypted_files(store)?;
    for path in &paths {
        if store.read(path, None)?.is_some_and(|content| key.decrypt(&content).is_some()) {
            return Ok(true);
        }
    }
    Ok(paths.is_empty())
}
