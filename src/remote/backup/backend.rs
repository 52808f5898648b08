//! The repository as `rustic_core` sees it during one operation.
//!
//! It may only add packs and index files. Its snapshots and its configuration stay in memory: we decide when a backup is complete.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RepositoryBackends, RepositoryOptions, RusticError, RusticResult, WriteBackend,
};

use crate::error::{BackupError, Result};
use crate::progress::Progress;
use crate::store::{Kind, Store, hash};
use pannier_util::sync::lock;

/// A small blob is read with its neighbours, which are usually needed next. This saves a request for each file and directory.
const WINDOW: u64 = 1 << 20;
const SMALL_BLOB: u64 = WINDOW / 4;
const CACHE_BYTES: usize = 16 << 20;

pub struct Backend {
    pub store: Arc<dyn Store>,
    pub progress: Progress,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    config: Option<Bytes>,
    snapshots: Vec<(Id, Bytes)>,
    /// An index file that the store does not have.
    index: Option<(Id, Bytes)>,
    hidden: Vec<Id>,
    /// Parts of packs with their offsets, oldest first.
    cache: VecDeque<(Id, u64, Bytes)>,
    /// `rustic_core` ignores some errors, and turns the others into text.
    failure: Option<BackupError>,
    damage: Option<BackupError>,
}

impl Backend {
    pub fn new(store: &Arc<dyn Store>, config: Option<Bytes>, progress: &Progress) -> Arc<Self> {
        Arc::new(Self { store: store.clone(), progress: progress.clone(), state: Mutex::new(State { config, ..State::default() }) })
    }

    pub fn repository(self: &Arc<Self>) -> Result<rustic_core::Repository<()>> {
        // Its cache would be in the home directory.
        let options = RepositoryOptions::default().no_cache(true);
        rustic_core::Repository::new(&options, &RepositoryBackends::new(self.clone(), None)).map_err(|error| self.explain(&error))
    }

    pub fn config(&self) -> Option<Bytes> {
        lock(&self.state).config.clone()
    }

    /// Leaves these files out of lists.
    pub fn hide(&self, ids: &[Id]) {
        lock(&self.state).hidden.extend(ids);
    }

    pub fn add_index(&self, content: Bytes) {
        lock(&self.state).index = Some((hash(&content), content));
    }

    /// Ends the operation. Damage only ends it if `rustic_core` fails: a backup can do without a damaged parent.
    pub fn fail(&self, error: BackupError) {
        let mut state = lock(&self.state);
        let first = if matches!(error, BackupError::Damaged(_)) { &mut state.damage } else { &mut state.failure };
        first.get_or_insert(error);
    }

    pub fn check(&self) -> Result<()> {
        self.progress.check()?;
        lock(&self.state).failure.clone().map_or(Ok(()), Err)
    }

    /// The cause of an error of `rustic_core`.
    pub fn explain(&self, error: &RusticError) -> BackupError {
        self.cause().unwrap_or_else(|| BackupError::Damaged(error.display_log().trim_start_matches("Error: ").to_owned()))
    }

    pub fn cause(&self) -> Option<BackupError> {
        self.check().err().or_else(|| lock(&self.state).damage.clone())
    }

    pub fn cache(&self, pack: Id, offset: u64, content: Bytes) {
        let cache = &mut lock(&self.state).cache;
        let mut size = content.len() + cache.iter().map(|(_, _, content)| content.len()).sum::<usize>();
        while (size > CACHE_BYTES || cache.len() > 256)
            && let Some((_, _, oldest)) = cache.pop_front()
        {
            size -= oldest.len();
        }
        cache.push_back((pack, offset, content));
    }

    fn read_blob(&self, pack: &Id, offset: u64, length: u64) -> Result<Bytes> {
        let part = |start: u64, content: &Bytes| {
            let from = offset.checked_sub(start)? as usize;
            (from + length as usize <= content.len()).then(|| content.slice(from..from + length as usize))
        };
        if let Some(blob) =
            lock(&self.state).cache.iter().filter(|(id, ..)| id == pack).find_map(|(_, start, content)| part(*start, content))
        {
            return Ok(blob);
        }
        let is_small = length < SMALL_BLOB;
        let start = if is_small { offset - offset % WINDOW } else { offset };
        let end = if is_small { (start + WINDOW).max(offset + length) } else { offset + length };
        let path = Kind::Pack.path(pack);
        let content = self.store.read(&path, Some(start..end))?.ok_or_else(|| Kind::Pack.missing(pack))?;
        if is_small {
            self.cache(*pack, start, content.clone());
        }
        part(start, &content).ok_or_else(|| Kind::Pack.damaged(pack, "is too short"))
    }

    fn run<T>(&self, work: impl FnOnce() -> Result<T>) -> RusticResult<T> {
        self.check().and_then(|()| work()).map_err(|error| {
            let text = error.to_string();
            self.fail(error);
            RusticError::new(ErrorKind::Backend, text)
        })
    }
}

/// `None`: the configuration.
fn kind(file_type: FileType) -> Option<Kind> {
    match file_type {
        FileType::Config => None,
        FileType::Index => Some(Kind::Index),
        FileType::Key => Some(Kind::Key),
        FileType::Snapshot => Some(Kind::Snapshot),
        FileType::Pack => Some(Kind::Pack),
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        String::new()
    }

    fn list_with_size(&self, file_type: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let Some(kind) = kind(file_type) else { return Ok(self.config().iter().map(|_| (Id::default(), 0)).collect()) };
        let mut files = self.run(|| self.store.list(kind))?;
        let state = lock(&self.state);
        files.extend(state.index.iter().filter(|_| kind == Kind::Index).map(|(id, content)| (*id, content.len() as u64)));
        Ok(files.into_iter().filter(|(id, _)| !state.hidden.contains(id)).map(|(id, size)| (id, size as u32)).collect())
    }

    fn read_full(&self, file_type: FileType, id: &Id) -> RusticResult<Bytes> {
        let Some(kind) = kind(file_type) else { return Ok(self.config().unwrap_or_default()) };
        let state = lock(&self.state);
        if let Some((_, content)) = state.snapshots.iter().chain(&state.index).find(|(own, _)| own == id) {
            return Ok(content.clone());
        }
        drop(state);
        self.run(|| self.store.load(kind, id)?.ok_or_else(|| kind.missing(id)))
    }

    fn read_partial(&self, _: FileType, pack: &Id, _: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        self.run(|| self.read_blob(pack, offset.into(), length.into()))
    }

    fn warmup_path(&self, _: FileType, _: &Id) -> String {
        String::new()
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, file_type: FileType, id: &Id, _: bool, parts: BytesList) -> RusticResult<()> {
        let mut content = Vec::with_capacity(parts.size());
        for part in parts.into_vec() {
            content.extend_from_slice(&part);
        }
        match kind(file_type) {
            None => lock(&self.state).config = Some(content.into()),
            Some(Kind::Snapshot) => lock(&self.state).snapshots.push((*id, content.into())),
            Some(kind) => self.run(|| self.store.write(&kind.path(id), content.into()))?,
        }
        Ok(())
    }

    fn remove(&self, _: FileType, _: &Id, _: bool) -> RusticResult<()> {
        Err(RusticError::new(ErrorKind::AppendOnly, "only a prune removes files"))
    }
}
