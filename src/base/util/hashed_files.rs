//! A directory of immutable files, each named by its SHA-256. A file gets its name only when it is complete and synced.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use digest_io::IoWrapper;
use sha2::{Digest as _, Sha256};
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::Instant;

use crate::blocking;
use crate::file_id::{FileId, HashedFile};
use crate::random::random_u128;
use crate::sync::lock;
use crate::turns::Turns;

const PARTIAL_PREFIX: &str = "partial-";

/// The directory is created with its first file.
pub struct HashedFiles {
    directory: PathBuf,
    /// The start of each file's grace. Locked while a file is deleted.
    used_at: Mutex<BTreeMap<FileId, Instant>>,
    downloads: Turns<FileId>,
    added: Notify,
}

/// A file that is being written. Dropping it removes it.
pub struct PartialFile {
    path: PathBuf,
    file: File,
    hash: Sha256,
    bytes: u64,
}

impl HashedFiles {
    /// Removes the partial files that a crash has left.
    pub fn open(directory: PathBuf) -> Arc<Self> {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(PARTIAL_PREFIX) {
                remove_partial(&entry.path());
            }
        }
        Arc::new(Self { directory, used_at: Mutex::default(), downloads: Turns::default(), added: Notify::new() })
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn path(&self, id: FileId) -> PathBuf {
        self.directory.join(id.to_string())
    }

    /// Starts the grace of a file again. Returns whether the file is here.
    pub fn renew(&self, id: FileId) -> bool {
        lock(&self.used_at).insert(id, Instant::now());
        self.path(id).exists()
    }

    /// Resolves when a file was added since the previous call.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// Held during a download, so that a file is loaded once however many need it.
    pub async fn download_turn(&self, id: FileId) -> OwnedMutexGuard<()> {
        self.downloads.take(id).await
    }

    pub async fn begin(&self) -> io::Result<PartialFile> {
        let directory = self.directory.clone();
        let create = move || -> io::Result<PartialFile> {
            create_directory(&directory)?;
            let path = directory.join(format!("{PARTIAL_PREFIX}{:x}", random_u128()));
            let file = File::create_new(&path)?;
            Ok(PartialFile { path, file, hash: Sha256::new(), bytes: 0 })
        };
        blocking::run(create).await?
    }

    /// Makes the file durable under its name.
    ///
    /// # Errors
    /// `InvalidData` if it is not the `expected` one.
    pub async fn finish(&self, partial: PartialFile, expected: HashedFile) -> io::Result<()> {
        if partial.content() != expected {
            return Err(wrong_checksum());
        }
        self.renew(expected.id);
        let path = self.path(expected.id);
        let directory = self.directory.clone();
        let persist = move || -> io::Result<()> {
            partial.file.sync_all()?;
            fs::rename(&partial.path, path)?;
            File::open(directory)?.sync_all()
        };
        blocking::run(persist).await??;
        self.added.notify_one();
        Ok(())
    }

    /// Adds a file that was received and verified elsewhere. `save` blocks, and must make it durable under the given path at once.
    pub async fn adopt(&self, id: FileId, save: impl FnOnce(&Path) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        self.renew(id);
        let path = self.path(id);
        let directory = self.directory.clone();
        blocking::run(move || create_directory(&directory).and_then(|()| save(&path))).await??;
        self.added.notify_one();
        Ok(())
    }

    /// Deletes the file if it is damaged.
    pub async fn verify(&self, id: FileId) -> io::Result<()> {
        self.read(id, 0, 0).await.map(drop)
    }

    /// Reads at most `length` bytes. A read from the start verifies the whole file, and deletes a damaged one.
    pub async fn read(&self, id: FileId, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let path = self.path(id);
        let read = move || -> io::Result<Vec<u8>> {
            let mut file = File::open(&path)?;
            if offset == 0 && checksum(&mut file)? != id {
                fs::remove_file(&path)?;
                return Err(wrong_checksum());
            }
            file.seek(SeekFrom::Start(offset))?;
            let mut bytes = Vec::new();
            file.take(length).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        blocking::run(read).await?
    }

    pub async fn list(&self) -> io::Result<BTreeSet<FileId>> {
        let directory = self.directory.clone();
        if !directory.exists() {
            return Ok(BTreeSet::new());
        }
        let list = move || -> io::Result<BTreeSet<FileId>> {
            let mut ids = BTreeSet::new();
            for entry in fs::read_dir(directory)? {
                ids.extend(FileId::parse(&entry?.file_name().to_string_lossy()));
            }
            Ok(ids)
        };
        blocking::run(list).await?
    }

    /// Deletes these files at once. A missing one is no error.
    pub async fn remove(&self, ids: BTreeSet<FileId>) -> io::Result<()> {
        let paths: Vec<PathBuf> = ids.into_iter().map(|id| self.path(id)).collect();
        let remove = move || paths.iter().filter(|path| path.exists()).try_for_each(fs::remove_file);
        blocking::run(remove).await?
    }

    /// Deletes the least recently used files until `is_enough`. Blocks.
    pub fn shrink(&self, is_enough: impl Fn() -> bool) -> io::Result<()> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let mut ids: Vec<FileId> = entries.filter_map(|entry| FileId::parse(&entry.file_name().to_string_lossy())).collect();
        let used_at = lock(&self.used_at);
        ids.sort_by_key(|id| (used_at.get(id).copied(), *id));
        ids.into_iter().take_while(|_| !is_enough()).try_for_each(|id| fs::remove_file(self.path(id)))
    }

    /// Deletes the files that every call has named as `unneeded` for the time `grace`, and that were not renewed in it.
    pub async fn sweep(self: &Arc<Self>, unneeded: BTreeSet<FileId>, grace: Duration) -> io::Result<()> {
        let files = Arc::clone(self);
        let now = Instant::now();
        let sweep = move || -> io::Result<()> {
            lock(&files.used_at).retain(|id, _| unneeded.contains(id));
            for id in unneeded {
                let mut used_at = lock(&files.used_at);
                let since = *used_at.entry(id).or_insert(now);
                if now.duration_since(since) >= grace {
                    fs::remove_file(files.path(id))?;
                }
            }
            Ok(())
        };
        blocking::run(sweep).await?
    }
}

impl PartialFile {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// What has been written so far.
    pub fn content(&self) -> HashedFile {
        HashedFile { id: FileId(self.hash.clone().finalize().into()), bytes: self.bytes }
    }

    pub async fn append(mut self, piece: impl AsRef<[u8]> + Send + 'static) -> io::Result<Self> {
        let append = move || -> io::Result<Self> {
            let piece = piece.as_ref();
            self.file.write_all(piece)?;
            self.hash.update(piece);
            self.bytes += piece.len() as u64;
            Ok(self)
        };
        blocking::run(append).await?
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        remove_partial(&self.path);
    }
}

fn create_directory(directory: &Path) -> io::Result<()> {
    if directory.exists() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    File::open(directory.join(".."))?.sync_all()
}

fn remove_partial(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot remove a partial file");
    }
}

fn checksum(file: &mut File) -> io::Result<FileId> {
    let mut hash = IoWrapper(Sha256::new());
    io::copy(file, &mut hash)?;
    Ok(FileId(hash.0.finalize().into()))
}

fn wrong_checksum() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the file does not match its checksum")
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn add(files: &HashedFiles, text: &'static str) -> HashedFile {
        let partial = files.begin().await.unwrap().append(text).await.unwrap();
        let file = partial.content();
        files.finish(partial, file).await.unwrap();
        file
    }

    #[tokio::test]
    async fn wrong_content_is_neither_stored_nor_read() {
        let directory = tempfile::tempdir().unwrap();
        let files = HashedFiles::open(directory.path().join("files"));
        let file = add(&files, "abc").await;
        assert!(file.id.to_string().starts_with("ba7816bf8f01"));
        let other = files.begin().await.unwrap().append("abd").await.unwrap();
        assert!(files.finish(other, file).await.is_err());
        assert_eq!(files.read(file.id, 1, 9).await.unwrap(), b"bc");

        fs::write(files.path(file.id), "abd").unwrap();
        assert!(files.read(file.id, 0, 1).await.is_err());
        assert_eq!(fs::read_dir(files.directory()).unwrap().count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_unneeded_files_are_deleted_and_only_after_their_grace() {
        let directory = tempfile::tempdir().unwrap();
        let files = HashedFiles::open(directory.path().join("files"));
        let needed = add(&files, "needed").await.id;
        let renewed = add(&files, "renewed").await.id;
        let old = add(&files, "old").await.id;
        let grace = Duration::from_secs(60);
        tokio::time::advance(grace).await;
        assert!(files.renew(renewed));
        files.sweep(BTreeSet::from([renewed, old]), grace).await.unwrap();
        assert_eq!(files.list().await.unwrap(), BTreeSet::from([needed, renewed]));
    }
}
