//! A nameless file with copies of changed files. Copying is much faster than compressing and uploading.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::{SeekFrom as Search, seek};
use rustix::io::Errno;

use pannier_util::random::random_u128;

/// File systems that can share blocks between files do so only at aligned offsets.
const BLOCK: u64 = 4096;

pub struct Spool(pub File);

impl Spool {
    pub fn new(directory: &Path) -> io::Result<Self> {
        let path = directory.join(format!("spool-{:x}", random_u128()));
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(&path)?;
        Ok(Self(file))
    }

    /// Copies at most `size` bytes, and keeps holes. Returns the offset and the length of the copy.
    pub fn add(&self, mut file: &File, size: u64) -> io::Result<(u64, u64)> {
        let mut spool = &self.0;
        let offset = spool.metadata()?.len().next_multiple_of(BLOCK);
        let mut length = size.min(file.metadata()?.len());
        let mut position = 0;
        while position < length {
            let found = seek(file, Search::Data(position)).and_then(|start| Ok((start, seek(file, Search::Hole(start))?)));
            let (start, end) = match found {
                Ok((start, end)) => (start.min(length), end.min(length)),
                // Only a hole follows.
                Err(Errno::NXIO) => break,
                Err(error) => return Err(error.into()),
            };
            file.seek(SeekFrom::Start(start))?;
            spool.seek(SeekFrom::Start(offset + start))?;
            position = start + io::copy(&mut file.take(end - start), &mut spool)?;
            if position < end {
                length = position;
            }
        }
        spool.set_len(offset + length)?;
        Ok((offset, length))
    }
}
