//! Makes a tree equal to one pass of a stream. The stream is not trusted.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{self, AtFlags, FallocateFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::attributes::{Attributes, Entry};
use super::frame::{BLOCK, Frame, MAGIC};
use super::{CopyError, MAX_DEPTH, Progress, Received, Rules, directory};
use pannier_files::room::{self, Need};
use pannier_files::space;

/// Up to this many changed files and directories are synced one by one. Syncing the file system also waits for the writes of other
/// tasks.
const MAX_SINGLE_SYNCS: usize = 256;

const OUT_OF_PLACE: CopyError = CopyError::Invalid("a frame is out of place");

/// Receives one pass into the directory `root`, which nothing else may write. On success, all of it is on the disk. After an error the
/// tree is in no known state: it must be removed, or get a pass without a base or on a new survey.
pub fn receive(input: &mut dyn Read, root: &Path, rules: Rules, on_progress: &mut dyn FnMut(Progress)) -> Result<Received, CopyError> {
    let opened = directory::open_root(root).map_err(|error| CopyError::about(root, error))?;
    let mut receiver = Receiver {
        input: BufReader::with_capacity(BLOCK, input),
        root: &opened,
        rules,
        on_progress,
        path: PathBuf::new(),
        depth: 0,
        changed: Some(Vec::new()),
        progress: Progress::default(),
        written_bytes: 0,
    };
    receiver.begin(root)?;
    let Frame::Directory { attributes, is_changed, .. } = receiver.next()? else { return Err(OUT_OF_PLACE) };
    directory::make_writable(&opened, OsStr::new(".")).map_err(|error| receiver.failure(error))?;
    receiver.directory(opened.try_clone().map_err(|error| receiver.failure(error))?, &attributes, is_changed)?;
    let Frame::End { index, skipped } = receiver.next()? else { return Err(OUT_OF_PLACE) };
    let synced = match &receiver.changed {
        Some(changed) => changed.iter().try_for_each(File::sync_all),
        None => fs::syncfs(&opened).map_err(Into::into),
    };
    synced.map_err(|error| CopyError::about(root, error))?;
    Ok(Received { index, total_bytes: receiver.progress.total_bytes, written_bytes: receiver.written_bytes, skipped })
}

struct Receiver<'a> {
    input: BufReader<&'a mut dyn Read>,
    root: &'a File,
    rules: Rules,
    on_progress: &'a mut dyn FnMut(Progress),
    /// The current entry, relative to the root.
    path: PathBuf,
    depth: usize,
    /// What has to be synced. `None`: the whole file system.
    changed: Option<Vec<File>>,
    progress: Progress,
    written_bytes: u64,
}

impl Receiver<'_> {
    /// Makes room for a first pass, or refuses it before it fills the disk.
    fn begin(&mut self, root: &Path) -> Result<(), CopyError> {
        let mut magic = [0; MAGIC.len()];
        self.input.read_exact(&mut magic).map_err(CopyError::Interrupted)?;
        if magic != *MAGIC {
            return Err(CopyError::Invalid("it has an unknown format"));
        }
        let needed = match Frame::read(&mut self.input)? {
            Frame::Progress(progress) => progress.total_bytes,
            Frame::Failed(reason) => return Err(CopyError::Sender(reason)),
            _ => return Err(OUT_OF_PLACE),
        };
        if directory::names(self.root).is_ok_and(|names| names.is_empty()) && !Need::new(root, needed).free_up() {
            let disk = space::usage(root).map_err(|error| self.failure(error))?;
            let floor = if self.rules.leaves_floor { room::floor_bytes(disk.total_bytes) } else { 0 };
            let free = disk.available_bytes.saturating_sub(floor);
            if needed > free && disk.total_bytes > 0 {
                return Err(CopyError::NoSpace { needed, free });
            }
        }
        (self.on_progress)(Progress { done_bytes: 0, total_bytes: needed });
        Ok(())
    }

    fn next(&mut self) -> Result<Frame, CopyError> {
        loop {
            match Frame::read(&mut self.input)? {
                Frame::Progress(progress) => {
                    self.progress = progress;
                    (self.on_progress)(progress);
                }
                Frame::Failed(reason) => return Err(CopyError::Sender(reason)),
                frame => return Ok(frame),
            }
        }
    }

    fn directory(&mut self, opened: File, attributes: &Attributes, is_changed: bool) -> Result<(), CopyError> {
        if self.depth == MAX_DEPTH {
            return Err(CopyError::Invalid("it has too many levels of directories"));
        }
        self.depth += 1;
        // Without root, the mode was changed to enter the directory.
        let mut is_changed = is_changed || !directory::is_root();
        let mut existing = directory::names(&opened).map_err(|error| self.failure(error))?.into_iter().peekable();
        let mut previous = OsString::new();
        loop {
            let frame = self.next()?;
            let name = match &frame {
                Frame::Close => None,
                Frame::Directory { name, .. } | Frame::File { name, .. } | Frame::Special { name, .. } => Some(name.clone()),
                Frame::HardLink { name, .. } | Frame::Unchanged { name } => Some(name.clone()),
                _ => return Err(OUT_OF_PLACE),
            };
            while let Some(gone) = existing.next_if(|old| name.as_ref().is_none_or(|name| old < name)) {
                directory::remove(&opened, &gone).map_err(|error| CopyError::about(&self.path.join(&gone), error))?;
                is_changed = true;
            }
            let Some(name) = name else { break };
            if name <= previous {
                return Err(CopyError::Invalid("the names of a directory are not in order"));
            }
            self.path.push(&name);
            let old = existing.next_if_eq(&name).map(|name| directory::status(&opened, &name)).transpose();
            let old = old.map_err(|error| self.failure(error))?;
            is_changed |= self.entry(&opened, &name, old.as_ref(), frame)?;
            self.path.pop();
            previous = name;
        }
        self.depth -= 1;
        // New entries change the time of a directory, and its mode may forbid them. So its attributes come last.
        if is_changed { self.finish(opened, attributes) } else { Ok(()) }
    }

    /// Returns whether `parent` has changed.
    fn entry(&mut self, parent: &File, name: &OsStr, old: Option<&Metadata>, frame: Frame) -> Result<bool, CopyError> {
        if !(self.rules.includes)(&self.path, matches!(frame, Frame::Directory { .. })) {
            return Err(CopyError::Invalid("it has an entry that was not asked for"));
        }
        let clear = || if old.is_some() { directory::remove(parent, name) } else { Ok(()) };
        match frame {
            Frame::Directory { attributes, is_changed, .. } => {
                let is_new = !old.is_some_and(Metadata::is_dir);
                let made = if is_new {
                    clear().and_then(|()| Ok(fs::mkdirat(parent, name, Mode::RWXU)?))
                } else {
                    directory::make_writable(parent, name)
                };
                let opened = made.and_then(|()| directory::open(parent, name, OFlags::DIRECTORY)).map_err(|error| self.failure(error))?;
                self.directory(opened, &attributes, is_changed || is_new)?;
                Ok(is_new)
            }
            Frame::File { attributes, size, is_patch, .. } => {
                let opened = match old {
                    _ if !is_patch => clear().and_then(|()| directory::open(parent, name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)),
                    Some(old) if old.is_file() => {
                        directory::make_writable(parent, name).and_then(|()| directory::open(parent, name, OFlags::WRONLY))
                    }
                    _ => return Err(CopyError::Invalid("it changes a file that is not here")),
                };
                let file = opened.map_err(|error| self.failure(error))?;
                self.content(&file, size)?;
                self.finish(file, &attributes)?;
                Ok(!is_patch)
            }
            Frame::Special { attributes, target, .. } => {
                clear().map_err(|error| self.failure(error))?;
                self.special(parent, name, &attributes, &target).map(|()| true)
            }
            Frame::HardLink { first, .. } => self.hard_link(parent, name, old, &first).map_err(|error| self.failure(error)),
            Frame::Unchanged { .. } if old.is_some_and(|old| !old.is_dir()) => Ok(false),
            _ => Err(CopyError::Invalid("it keeps a file that is not here")),
        }
    }

    fn content(&mut self, file: &File, size: u64) -> Result<(), CopyError> {
        file.set_len(size).map_err(|error| self.failure(error))?;
        let is_inside = |offset: u64, length: u64| offset.checked_add(length).is_some_and(|end| end <= size);
        loop {
            let written = match self.next()? {
                Frame::Data { offset, bytes } if is_inside(offset, bytes.len() as u64) => {
                    self.written_bytes += bytes.len() as u64;
                    file.write_all_at(&bytes, offset)
                }
                Frame::Hole { offset, length } if is_inside(offset, length) => punch_hole(file, offset, length),
                Frame::Close => return Ok(()),
                _ => return Err(OUT_OF_PLACE),
            };
            written.map_err(|error| self.failure(error))?;
        }
    }

    fn special(&mut self, parent: &File, name: &OsStr, attributes: &Attributes, target: &OsStr) -> Result<(), CopyError> {
        let made = match FileType::from_raw_mode(attributes.mode) {
            FileType::Symlink => fs::symlinkat(target, parent, name),
            kind @ (FileType::Fifo | FileType::CharacterDevice) => fs::mknodat(parent, name, kind, Mode::RUSR, 0),
            _ => return Err(CopyError::Invalid("an entry is of an unknown type")),
        };
        made.map_err(|error| self.failure(error))?;
        // Such an entry cannot be synced alone.
        self.changed = None;
        attributes.apply(Entry::Named(parent, name), self.rules.needs_extended_attributes).map_err(|error| self.failure(error))
    }

    /// Returns whether the link is new.
    fn hard_link(&mut self, parent: &File, name: &OsStr, old: Option<&Metadata>, first: &Path) -> io::Result<bool> {
        let mut names = first.iter();
        let first_name = names.next_back().ok_or(Errno::NOENT)?;
        let first_parent = names.try_fold(self.root.try_clone()?, |above, name| directory::open(&above, name, OFlags::DIRECTORY))?;
        let inode = directory::status(&first_parent, first_name)?.ino();
        if old.is_some_and(|old| old.ino() == inode && !old.is_dir()) {
            return Ok(false);
        }
        directory::remove(parent, name)?;
        fs::linkat(&first_parent, first_name, parent, name, AtFlags::empty())?;
        self.changed = None;
        Ok(true)
    }

    fn finish(&mut self, file: File, attributes: &Attributes) -> Result<(), CopyError> {
        attributes.apply(Entry::Open(&file), self.rules.needs_extended_attributes).map_err(|error| self.failure(error))?;
        match &mut self.changed {
            Some(changed) if changed.len() < MAX_SINGLE_SYNCS => changed.push(file),
            _ => self.changed = None,
        }
        Ok(())
    }

    fn failure(&self, error: impl Into<io::Error>) -> CopyError {
        CopyError::about(&self.path, error)
    }
}

fn punch_hole(file: &File, offset: u64, length: u64) -> io::Result<()> {
    match fs::fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, length) {
        Err(Errno::NOTSUP) => {
            let (zeros, end) = (vec![0; BLOCK], offset + length);
            (offset..end).step_by(BLOCK).try_for_each(|at| file.write_all_at(&zeros[..(end - at).min(BLOCK as u64) as usize], at))
        }
        result => Ok(result?),
    }
}
