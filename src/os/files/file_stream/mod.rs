//! Files, directories and links as a stream of bytes, for `alloc cp` and `compose watch`. Owners and times are not sent.
//!
//! Each entry is one byte for its kind, its permissions, and its path below the root. A link has its target next. A file has its content,
//! in pieces that end with an empty one. Numbers have four bytes, big-endian, and paths and pieces begin with their length.

mod layers;
mod receive;
#[cfg(test)]
mod tests;

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

pub use self::layers::Layers;
pub use self::receive::{Trust, receive};

const DIRECTORY: u8 = b'd';
const FILE: u8 = b'f';
const LINK: u8 = b'l';
const REMOVAL: u8 = b'r';
const END: u8 = b'e';

const MAX_PIECE: u64 = 1 << 20;

/// Where a copy called `name` goes, as for `cp`: into `destination` if that is a directory. An empty `name` means `destination` itself.
pub fn place(destination: &str, name: &str) -> PathBuf {
    let path = PathBuf::from(destination);
    match (name.is_empty(), path.is_dir() || destination.ends_with('/')) {
        (false, true) => path.join(name),
        (true, true) => path.canonicalize().unwrap_or(path),
        (_, false) => path,
    }
}

/// The name of the copy of `source`. It is empty for `directory/.`, which stands for the content of the directory.
pub fn name_of(source: &str) -> &str {
    Some(source.trim_end_matches('/').rsplit('/').next().unwrap_or_default())
        .filter(|name| !matches!(*name, "." | ".."))
        .unwrap_or_default()
}

/// Writes a stream. Paths are relative to the root; the empty path is the root itself.
pub struct Sender<'a> {
    root: &'a Path,
    output: &'a mut dyn Write,
    /// Sockets, pipes, devices and the files of `/proc`.
    skipped: Vec<PathBuf>,
}

impl<'a> Sender<'a> {
    pub fn new(root: &'a Path, output: &'a mut dyn Write) -> Self {
        Self { root, output, skipped: Vec::new() }
    }

    /// Sends the root and everything below it.
    pub fn tree(&mut self) -> io::Result<()> {
        let mut waiting = vec![PathBuf::new()];
        while let Some(path) = waiting.pop() {
            if self.entry(&path)?.is_dir() {
                let full = below(self.root, &path);
                for child in fs::read_dir(&full).map_err(|error| at(&full, &error))? {
                    waiting.push(path.join(child?.file_name()));
                }
            }
        }
        Ok(())
    }

    /// Sends a file, a link, or a directory without its content. Only a link at the root is followed. After `NotFound`, nothing was sent.
    pub fn entry(&mut self, path: &Path) -> io::Result<Metadata> {
        let full = below(self.root, path);
        let failed = |error| at(&full, &error);
        let found = if path.as_os_str().is_empty() { fs::metadata(&full) } else { fs::symlink_metadata(&full) }.map_err(failed)?;
        let mode = found.permissions().mode();
        if found.is_dir() {
            self.head(DIRECTORY, mode, path)?;
        } else if found.is_symlink() {
            let target = fs::read_link(&full).map_err(failed)?;
            self.head(LINK, mode, path)?;
            self.piece(target.as_os_str().as_bytes())?;
        } else if found.is_file() && !is_generated(&full, &found) {
            self.file(path, &File::open(&full).map_err(failed)?, &found)?;
        } else {
            self.skipped.push(full);
        }
        Ok(found)
    }

    pub fn removal(&mut self, path: &Path) -> io::Result<()> {
        self.head(REMOVAL, 0, path)
    }

    /// Marks the stream as complete. Returns the special files that were left out.
    pub fn finish(mut self) -> io::Result<Vec<PathBuf>> {
        self.head(END, 0, Path::new(""))?;
        self.output.flush()?;
        Ok(self.skipped)
    }

    fn file(&mut self, path: &Path, file: &File, found: &Metadata) -> io::Result<()> {
        // A file that keeps growing must not make the stream endless.
        let mut content = file.take(found.len());
        self.head(FILE, found.permissions().mode(), path)?;
        loop {
            let mut piece = Vec::new();
            content.by_ref().take(MAX_PIECE).read_to_end(&mut piece).map_err(|error| at(&below(self.root, path), &error))?;
            self.piece(&piece)?;
            if piece.is_empty() {
                return Ok(());
            }
        }
    }

    fn head(&mut self, kind: u8, mode: u32, path: &Path) -> io::Result<()> {
        self.output.write_all(&[kind])?;
        self.output.write_all(&mode.to_be_bytes())?;
        self.piece(path.as_os_str().as_bytes())
    }

    fn piece(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.output.write_all(&u32::try_from(bytes.len()).map_err(io::Error::other)?.to_be_bytes())?;
        self.output.write_all(bytes)
    }
}

/// The files of `/proc` have content, but no size.
fn is_generated(path: &Path, found: &Metadata) -> bool {
    found.len() == 0
        && File::open(path)
            .is_ok_and(|mut file| file.read(&mut [0]).is_ok_and(|count| count > 0) && file.metadata().is_ok_and(|now| now.len() == 0))
}

/// `Path::join` would add a slash for the empty path, which a file must not have.
fn below(root: &Path, path: &Path) -> PathBuf {
    if path.as_os_str().is_empty() { root.to_owned() } else { root.join(path) }
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{path:?}: {error}"))
}
