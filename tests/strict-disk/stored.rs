//! What the disk has stored of a directory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, symlink};
use std::path::{Path, PathBuf};

use crate::sync_calls::SyncCall;
use pannier_files::removal::remove_tree;

type InodeNumber = u64;

pub struct Stored {
    root: PathBuf,
    inodes: BTreeMap<InodeNumber, Inode>,
}

struct Inode {
    /// While it is open, no other file gets its number.
    handle: File,
    content: Content,
}

enum Content {
    File(Vec<u8>),
    Directory(BTreeMap<OsString, InodeNumber>),
    Link(PathBuf),
}

impl Stored {
    pub fn of(root: &Path) -> io::Result<Self> {
        let mut stored = Self { root: root.canonicalize()?, inodes: BTreeMap::new() };
        stored.store_tree(&stored.root.clone())?;
        Ok(stored)
    }

    pub fn note(&mut self, call: &SyncCall) -> io::Result<()> {
        unless_removed(self.carry_out(call))
    }

    fn carry_out(&mut self, call: &SyncCall) -> io::Result<()> {
        if call.is_of_file_system {
            let is_own = fs::metadata(&call.descriptor)?.dev() == fs::metadata(&self.root)?.dev();
            return if is_own { self.store_tree(&self.root.clone()) } else { Ok(()) };
        }
        let path = fs::read_link(&call.descriptor)?;
        if !path.starts_with(&self.root) {
            return Ok(());
        }
        self.store_new_path(&path)?;
        self.store(&path)
    }

    pub fn restore(&mut self) -> io::Result<()> {
        for entry in fs::read_dir(&self.root)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                remove_tree(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        self.write(fs::metadata(&self.root)?.ino(), &self.root)?;
        *self = Self::of(&self.root)?;
        Ok(())
    }

    /// A file or directory that is seen for the first time is empty on the disk.
    fn number_of(&mut self, path: &Path) -> io::Result<InodeNumber> {
        let handle = File::options().read(true).custom_flags(libc::O_PATH | libc::O_NOFOLLOW).open(path)?;
        let metadata = handle.metadata()?;
        if let Entry::Vacant(entry) = self.inodes.entry(metadata.ino()) {
            let content = if metadata.is_dir() {
                Content::Directory(BTreeMap::new())
            } else if metadata.is_symlink() {
                Content::Link(fs::read_link(path)?)
            } else {
                Content::File(Vec::new())
            };
            entry.insert(Inode { handle, content });
        }
        Ok(metadata.ino())
    }

    fn content_mut(&mut self, path: &Path) -> io::Result<&mut Content> {
        let number = self.number_of(path)?;
        Ok(&mut self.inodes.get_mut(&number).expect("each number has its inode").content)
    }

    fn store(&mut self, path: &Path) -> io::Result<()> {
        let kind = fs::symlink_metadata(path)?.file_type();
        if kind.is_file() {
            *self.content_mut(path)? = Content::File(fs::read(path)?);
        } else if kind.is_dir() {
            let mut entries = BTreeMap::new();
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                unless_removed(self.number_of(&entry.path()).map(|number| _ = entries.insert(entry.file_name(), number)))?;
            }
            *self.content_mut(path)? = Content::Directory(entries);
        }
        Ok(())
    }

    fn store_tree(&mut self, path: &Path) -> io::Result<()> {
        self.store(path)?;
        if fs::symlink_metadata(path)?.is_dir() {
            for entry in fs::read_dir(path)? {
                unless_removed(self.store_tree(&entry?.path()))?;
            }
        }
        Ok(())
    }

    fn store_new_path(&mut self, path: &Path) -> io::Result<()> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
        if self.inodes.contains_key(&fs::symlink_metadata(path)?.ino()) {
            return Ok(());
        }
        self.store_new_path(parent)?;
        let number = self.number_of(path)?;
        if let Content::Directory(entries) = self.content_mut(parent)? {
            entries.insert(name.to_owned(), number);
        }
        Ok(())
    }

    fn write(&self, number: InodeNumber, path: &Path) -> io::Result<()> {
        let inode = &self.inodes[&number];
        match &inode.content {
            Content::Link(target) => return symlink(target, path),
            Content::File(bytes) => fs::write(path, bytes)?,
            Content::Directory(entries) => {
                fs::create_dir_all(path)?;
                entries.iter().try_for_each(|(name, number)| self.write(*number, &path.join(name)))?;
            }
        }
        fs::set_permissions(path, inode.handle.metadata()?.permissions())
    }
}

/// Another thread may remove a file during a sync, and the caller may be killed.
fn unless_removed(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
