//! The child process that writes an artifact into an allocation's directory.
//!
//! Archives are untrusted, and other tasks of the allocation may create links at the destination. So a separate process changes its root to
//! the allocation's directory before it looks for the destination, and to the destination before it reads the first byte.
//!
//! The standard input is the content. The standard output is an error message, or the [`Size`] if that was asked for.

mod tree;
mod zip;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use pannier_images::unpack::compression::decompress;
use pannier_images::unpack::tar::{Kind, Reader, invalid};
use pannier_images::unpack::{change_root, limit, truncated};
use tree::Tree;

/// The first argument that selects this mode.
pub const MODE: &str = "place-artifact";

/// The type of the content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    File,
    /// A single compressed file.
    Compressed,
    /// A tar archive, compressed or not.
    Tar,
    Zip,
    /// A directory, sent as a tar archive.
    Tree,
}

/// The parameters of the child process, passed as JSON on the command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The allocation's directory.
    pub root: PathBuf,
    /// Relative to `root`. With `one_file` this is the file, otherwise the directory for all entries.
    pub destination: PathBuf,
    pub one_file: bool,
    pub content: Content,
    /// The part of the archive to unpack; empty: all of it. May contain the wildcards `*` and `?`.
    pub directory: String,
    /// Owner of the created files, as user and group; `None`: the agent's user.
    pub owner: Option<(u32, u32)>,
    pub max_bytes: u64,
    pub max_entries: u64,
    /// Nothing is written.
    pub only_measures: bool,
}

/// What the content takes when it is unpacked.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Size {
    pub bytes: u64,
    pub entries: u64,
}

impl Size {
    /// An estimate that is rather too high: each entry also counts with one block.
    fn add(&mut self, bytes: u64) {
        const BLOCK: u64 = 4096;
        self.bytes = self.bytes.saturating_add(bytes).saturating_add(BLOCK);
        self.entries += 1;
    }
}

impl Placement {
    /// Parses a command line with its `argv[0]`. `None`: it is not for this mode.
    pub fn parse(args: impl IntoIterator<Item = OsString>) -> Option<Self> {
        let mut args = args.into_iter().skip(1);
        if args.next()? != MODE {
            return None;
        }
        serde_json::from_str(args.next()?.to_str()?).ok()
    }
}

/// Writes the standard input to its destination. To be called before any thread is started. Returns the exit code: 0, or 1 after an error
/// message.
pub fn main(placement: &Placement) -> u8 {
    match run(placement) {
        Ok(()) => 0,
        Err(error) => {
            let _ = io::stdout().write_all(error.to_string().as_bytes());
            1
        }
    }
}

fn run(placement: &Placement) -> io::Result<()> {
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    limit(placement.max_bytes)?;
    own_user_namespace();
    change_root(&placement.root)?;
    if placement.only_measures {
        let size = measure(input, placement).map_err(truncated)?;
        return io::stdout().write_all(&serde_json::to_vec(&size)?);
    }
    let destination = Path::new("/").join(&placement.destination);
    let (directory, name) = match (placement.one_file, destination.parent(), destination.file_name()) {
        (true, Some(parent), Some(name)) => (parent, Some(name.to_owned())),
        (true, ..) => return Err(invalid("the destination is the allocation's directory, not a file")),
        (false, ..) => (&*destination, None),
    };
    tree::make_directories(directory, placement.owner).map_err(|error| about(directory, &error))?;
    change_root(directory)?;

    let mut tree = Tree::new(name, &placement.directory, placement.owner);
    match placement.content {
        Content::File => tree.only_file(|file| io::copy(&mut &input, file).map(drop))?,
        Content::Compressed => {
            let mut content = Limited::new(decompress(input)?, placement.max_bytes);
            tree.only_file(|file| io::copy(&mut content, file).map(drop).map_err(truncated))?;
        }
        Content::Tar | Content::Tree => untar(input, &mut tree, placement)?,
        Content::Zip => zip::unpack(input, &mut tree, placement)?,
    }
    tree.finish()
}

fn measure(input: File, placement: &Placement) -> io::Result<Size> {
    let mut tree = Tree::new(None, &placement.directory, None);
    let mut size = Size::default();
    match placement.content {
        Content::Zip => size = zip::measure(input, &mut tree, placement)?,
        Content::File | Content::Compressed => {
            size.add(io::copy(&mut Limited::new(decompress(input)?, placement.max_bytes), &mut io::sink())?);
        }
        Content::Tar | Content::Tree => {
            let mut reader = Reader::new(Limited::new(decompress(input)?, placement.max_bytes));
            while let Some(entry) = reader.next_entry()? {
                if tree.select(&entry.path, entry.kind == Kind::Directory)?.is_some() {
                    size.add(entry.data_bytes());
                    check_count(size.entries, placement)?;
                }
            }
        }
    }
    Ok(size)
}

fn untar(input: File, tree: &mut Tree, placement: &Placement) -> io::Result<()> {
    let is_archive = placement.content == Content::Tar;
    let mut reader = Reader::new(Limited::new(decompress(input)?, placement.max_bytes));
    let mut entries = 0;
    while let Some(entry) = reader.next_entry().map_err(truncated)? {
        entries += 1;
        check_count(entries, placement)?;
        if entry.size > placement.max_bytes {
            return Err(too_large(placement.max_bytes));
        }
        let Some(path) = tree.select(&entry.path, entry.kind == Kind::Directory)? else { continue };
        let placed = match entry.kind {
            Kind::File => tree.file(&path, entry.mode, |file| reader.write_data(&entry, file).map_err(truncated)),
            Kind::Directory => tree.directory(&path, entry.mode),
            Kind::Symlink => tree.symlink(&path, &entry.target),
            Kind::HardLink => tree.hard_link(&path, &entry.target),
            // Skipped in repositories and directories of the node, since tasks cannot use them.
            Kind::CharDevice | Kind::BlockDevice | Kind::Fifo if !is_archive => Ok(()),
            Kind::CharDevice | Kind::BlockDevice | Kind::Fifo => Err(invalid("it is a device or a pipe, which artifacts may not bring")),
        };
        placed.map_err(|error| about(&entry.path, &error))?;
    }
    Ok(())
}

fn about(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{path:?}: {error}"))
}

fn check_count(entries: u64, placement: &Placement) -> io::Result<()> {
    if placement.content == Content::Tree || entries <= placement.max_entries {
        return Ok(());
    }
    let limit = placement.max_entries;
    Err(invalid(format!(
        "it has more than {limit} entries; client.artifact.decompression_file_count_limit in the agent's configuration allows more"
    )))
}

fn too_large(limit: u64) -> io::Error {
    invalid(format!(
        "it unpacks to more than {limit} bytes; client.artifact.decompression_size_limit in the agent's configuration allows more"
    ))
}

/// Enters a new user namespace. Without root rights, this allows the process to change its root directory.
fn own_user_namespace() {
    #![allow(unsafe_code)]
    if !rustix::process::geteuid().is_root() {
        // SAFETY: this process has a single thread, and its file descriptor table is not unshared. If this fails, so does changing the root
        // directory.
        let _ = unsafe { rustix::thread::unshare_unsafe(rustix::thread::UnshareFlags::NEWUSER) };
    }
}

/// Fails after `limit` bytes.
struct Limited<R> {
    input: R,
    left: u64,
    limit: u64,
}

impl<R: Read> Limited<R> {
    fn new(input: R, limit: u64) -> Self {
        Self { input, left: limit, limit }
    }
}

impl<R: Read> Read for Limited<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.left = self.left.checked_sub(count as u64).ok_or_else(|| too_large(self.limit))?;
        Ok(count)
    }
}
