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

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;
    use pannier_strict_disk::StrictDisk;

    const CONTENT: &[u8] = b"the files of a layer";

    fn compressed() -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(CONTENT).unwrap();
        encoder.finish().unwrap()
    }

    fn receiver(root: &Path) -> Receiver {
        Receiver::new(&Blobs::new(root.to_owned(), 0)).unwrap()
    }

    #[test]
    fn a_part_that_arrives_in_pieces_survives_a_power_cut_once_it_is_finished() {
        let directory = tempfile::tempdir().unwrap();
        let Some(disk) = StrictDisk::watch(directory.path()) else { return };
        let mut receiver = receiver(directory.path());
        let part = compressed();
        for piece in part.chunks(7) {
            receiver.write(piece).unwrap();
        }
        assert_eq!(receiver.length(), part.len() as u64);
        let path = receiver.path().to_owned();
        let _finished = receiver.finish(Digest::of(CONTENT)).unwrap();
        disk.cut_power();
        assert_eq!(fs::read(path).unwrap(), part);
    }

    #[test]
    fn a_wrong_part_is_refused_and_leaves_no_file() {
        let part = compressed();
        for (bytes, content) in [(&part[..], &b"other files"[..]), (&part[..part.len() - 1], CONTENT), (CONTENT, CONTENT)] {
            let directory = tempfile::tempdir().unwrap();
            let mut receiver = receiver(directory.path());
            let path = receiver.path().to_owned();
            let result = receiver.write(bytes).and_then(move |()| receiver.finish(Digest::of(content)));
            assert!(matches!(result, Err(Cause::Invalid(_))));
            assert!(!path.exists());
        }
    }

    #[test]
    fn content_is_refused_beyond_the_limit_of_its_unpacked_size() {
        let mut measure = Measure { hasher: Hasher::default(), count: 0, limit: 5 };
        measure.write_all(b"123").unwrap();
        measure.write_all(b"45").unwrap();
        assert!(measure.write_all(b"6").is_err());
    }
}
