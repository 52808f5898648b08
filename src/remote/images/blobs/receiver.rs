//! Writes a blob to a temporary file, and computes its digest on the way.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use flate2::write::MultiGzDecoder;

use super::{Blobs, UNFINISHED, create_directory};
use crate::error::Cause;
use crate::store::max_unpacked_size;
use pannier_download::digest::{Digest, Hasher};
use pannier_util::errors::OrLog as _;

/// Bytes of the disk that blobs leave free.
const MIN_FREE: u64 = 256 << 20;

static NEXT: AtomicU64 = AtomicU64::new(0);

/// What the digest of a blob is computed from.
#[derive(Clone, Copy)]
pub enum DigestOf {
    /// The bytes as they are, as in a registry. The blob has this size.
    Bytes(u64),
    /// The content of a gzip file.
    Content,
}

pub struct Receiver {
    path: TemporaryPath,
    file: File,
    length: u64,
    check: Check,
}

enum Check {
    Bytes(Box<Measure>),
    Content(Box<MultiGzDecoder<Measure>>),
}

/// Dropping this removes the file.
pub struct TemporaryPath(pub PathBuf);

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
    pub fn new(blobs: &Blobs, digest_of: DigestOf) -> io::Result<Self> {
        let directory = blobs.root.join(UNFINISHED);
        create_directory(&directory)?;
        let path = TemporaryPath(directory.join(NEXT.fetch_add(1, Ordering::Relaxed).to_string()));
        let measure = |limit| Measure { hasher: Hasher::default(), count: 0, limit };
        let check = match digest_of {
            DigestOf::Bytes(size) => Check::Bytes(Box::new(measure(size))),
            DigestOf::Content => Check::Content(Box::new(MultiGzDecoder::new(measure(0)))),
        };
        Ok(Self { file: File::create(&path.0)?, path, length: 0, check })
    }

    pub fn path(&self) -> &Path {
        &self.path.0
    }

    pub fn length(&self) -> u64 {
        self.length
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Cause> {
        let disk = rustix::fs::fstatvfs(&self.file).map_err(io::Error::from)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < MIN_FREE {
            return Err(Cause::Store("the node's disk is nearly full".to_owned()));
        }
        self.length += bytes.len() as u64;
        let checked = match &mut self.check {
            Check::Bytes(measure) => measure.write_all(bytes),
            Check::Content(decoder) => {
                decoder.get_mut().limit = max_unpacked_size(self.length);
                decoder.write_all(bytes)
            }
        };
        checked.map_err(unreadable)?;
        Ok(self.file.write_all(bytes)?)
    }

    /// Returns the synced file if the blob has the digest.
    pub fn finish(self, expected: Digest) -> Result<TemporaryPath, Cause> {
        let received = match self.check {
            Check::Bytes(measure) => measure.hasher.finish(),
            Check::Content(decoder) => decoder.finish().map_err(unreadable)?.hasher.finish(),
        };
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
