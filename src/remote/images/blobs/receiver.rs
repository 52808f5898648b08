//! Writes an uploaded part to a temporary file, and computes its digest on the way.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use flate2::write::MultiGzDecoder;

use super::{Blobs, UNFINISHED, create_directory};
use crate::error::Cause;
use crate::store::max_unpacked_size;
use pannier_download::digest::{Digest, Hasher};
use pannier_files::room;
use pannier_util::errors::OrLog as _;

static NEXT: AtomicU64 = AtomicU64::new(0);

pub struct Receiver {
    path: TemporaryPath,
    file: File,
    length: u64,
    decoder: Box<MultiGzDecoder<Measure>>,
}

/// Dropping this removes the file.
pub struct TemporaryPath(pub PathBuf);

impl TemporaryPath {
    /// The file does not exist yet.
    pub fn new(blobs: &Blobs) -> io::Result<Self> {
        let directory = blobs.root.join(UNFINISHED);
        create_directory(&directory)?;
        Ok(Self(directory.join(NEXT.fetch_add(1, Ordering::Relaxed).to_string())))
    }
}

impl Drop for TemporaryPath {
    fn drop(&mut self) {
        // The file may have been moved.
        fs::remove_file(&self.0).or_log();
    }
}

/// Hashes what is written, and fails after `limit` bytes.
struct Measure {
    hasher: Hasher,
    count: u64,
    limit: u64,
}

impl Write for Measure {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.count += bytes.len() as u64;
        if self.count > self.limit {
            return Err(io::Error::other(format!("it has more than {} bytes", self.limit)));
        }
        self.hasher.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Receiver {
    pub fn new(blobs: &Blobs) -> io::Result<Self> {
        let path = TemporaryPath::new(blobs)?;
        let decoder = Box::new(MultiGzDecoder::new(Measure { hasher: Hasher::default(), count: 0, limit: 0 }));
        Ok(Self { file: File::create(&path.0)?, path, length: 0, decoder })
    }

    pub fn path(&self) -> &Path {
        &self.path.0
    }

    pub fn length(&self) -> u64 {
        self.length
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Cause> {
        room::make_for_piece(self.path(), bytes.len() as u64)?;
        self.length += bytes.len() as u64;
        self.decoder.get_mut().limit = max_unpacked_size(self.length);
        self.decoder.write_all(bytes).map_err(unreadable)?;
        Ok(self.file.write_all(bytes)?)
    }

    /// Returns the synced file if the blob has the digest.
    pub fn finish(self, expected: Digest) -> Result<TemporaryPath, Cause> {
        let received = self.decoder.finish().map_err(unreadable)?.hasher.finish();
        if received != expected {
            return Err(Cause::Invalid(format!("its part {expected} has content with the digest {received}")));
        }
        self.file.sync_all()?;
        Ok(self.path)
    }
}

fn unreadable(error: io::Error) -> Cause {
    Cause::Invalid(format!("one of its parts cannot be read: {error}"))
}
