//! Finds and syncs the result of a run: its logs, its result files and the outputs of a step. All calls block.
//!
//! The result must be on the disk before any record of the run's end. The agent syncs it before the journal, and the shim before
//! `exit.json`. Each file is synced by itself, because a sync of the file system would also wait for every other writer.
#![allow(unsafe_code, reason = "nix does not wrap sync_file_range")]

use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;

use pannier_files::confined::{self, Links};

/// The directory of the result files. Like all paths here, it is relative to the allocation's directory.
pub const FILES: &str = "alloc/data";
pub const LOGS: &str = "alloc/logs";
const STEP_OUTPUTS: &str = "alloc/tmp";

/// What the tasks of a run have written. It is empty if they wrote nothing.
#[derive(Debug, Default)]
pub struct Written {
    /// The regular files, with their sizes.
    pub files: Vec<(PathBuf, u64)>,
    /// The directories of result files that have entries.
    directories: Vec<PathBuf>,
}

impl Written {
    pub fn list(allocation: &Path) -> io::Result<Self> {
        let mut written = Self::default();
        let root = match File::open(allocation) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(written),
            root => root?,
        };
        // The shim creates empty logs. The hidden files have only the times of their lines.
        written.add_files(&root, LOGS, |name| !name.starts_with(b"."))?;
        written.add_files(&root, STEP_OUTPUTS, |name| name.ends_with(b".outputs"))?;
        let mut unvisited = vec![PathBuf::from(FILES)];
        while let Some(directory) = unvisited.pop() {
            let entries = entries(&root, &directory)?;
            for (name, metadata) in &entries {
                if metadata.is_dir() {
                    unvisited.push(directory.join(name));
                } else if metadata.is_file() {
                    written.files.push((directory.join(name), metadata.len()));
                }
            }
            if !entries.is_empty() {
                written.directories.push(directory);
            }
        }
        Ok(written)
    }

    fn add_files(&mut self, root: &File, directory: &str, is_wanted: impl Fn(&[u8]) -> bool) -> io::Result<()> {
        for (name, metadata) in entries(root, Path::new(directory))? {
            if metadata.is_file() && metadata.len() > 0 && is_wanted(name.as_encoded_bytes()) {
                self.files.push((Path::new(directory).join(name), metadata.len()));
            }
        }
        Ok(())
    }

    /// Writes everything to the disk.
    ///
    /// The writing of all files begins before the first sync. So they share a commit of the file system, also with other runs that end
    /// at that time. The directories above are left out: ext4, XFS and Btrfs store the path of a new file with the file.
    pub fn sync(&self, allocation: &Path) -> io::Result<()> {
        if self.files.is_empty() && self.directories.is_empty() {
            return Ok(());
        }
        let root = File::open(allocation)?;
        let files = self.files.iter().map(|(path, _)| path);
        for path in files.clone() {
            if let Some(file) = open(&root, path, OFlag::empty())? {
                start_writing(&file);
            }
        }
        for path in files.chain(&self.directories) {
            if let Some(file) = open(&root, path, OFlag::empty())? {
                file.sync_all()?;
            }
        }
        Ok(())
    }
}

/// Does not wait. The sync that follows reports the errors.
fn start_writing(file: &File) {
    // SAFETY: the call takes no pointer, and the descriptor is open.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

pub(crate) fn entries(root: &File, path: &Path) -> io::Result<Vec<(OsString, Metadata)>> {
    let mut entries = Vec::new();
    let Some(directory) = open(root, path, OFlag::O_DIRECTORY)? else { return Ok(entries) };
    for entry in fs::read_dir(format!("/proc/self/fd/{}", directory.as_raw_fd()))? {
        let entry = entry?;
        match entry.metadata() {
            Ok(metadata) => entries.push((entry.file_name(), metadata)),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(entries)
}

/// `None`: a task has removed the entry, replaced it by a link, or made it unreadable. Nobody can then download it either.
fn open(root: &File, path: &Path, flags: OFlag) -> io::Result<Option<File>> {
    let flags = flags | OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_NOCTTY;
    match confined::open_at(root, path, flags, Mode::empty(), Links::Refused) {
        Ok(file) => Ok(Some(file.into())),
        Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP | Errno::EACCES) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_strict_disk::StrictDisk;

    fn allocation(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for directory in [LOGS, STEP_OUTPUTS, FILES] {
            fs::create_dir_all(dir.path().join(directory)).unwrap();
        }
        for (path, content) in files {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        dir
    }

    #[test]
    fn a_run_that_wrote_nothing_has_nothing_to_sync() {
        let dir = allocation(&[("alloc/logs/t.stdout.0", ""), ("alloc/tmp/scratch", "x")]);
        let written = Written::list(dir.path()).unwrap();
        assert!(written.files.is_empty());
        assert!(written.directories.is_empty());
    }

    #[test]
    fn a_result_has_logs_outputs_and_files_but_nothing_behind_a_link() {
        let files = [("alloc/data/deep/done", ""), ("alloc/logs/t.stdout.0", "42\n"), ("alloc/tmp/t.outputs", "A=1")];
        let dir = allocation(&files);
        std::os::unix::fs::symlink(dir.path().join(LOGS), dir.path().join("alloc/data/link")).unwrap();
        let mut written = Written::list(dir.path()).unwrap();
        written.files.sort();
        assert_eq!(written.files, files.map(|(path, content)| (PathBuf::from(path), content.len() as u64)));
        written.sync(dir.path()).unwrap();
    }

    #[test]
    fn a_synced_result_survives_a_power_cut() {
        let files = [("alloc/data/deep/table.csv", "1,2"), ("alloc/logs/t.stdout.0", "42\n"), ("alloc/tmp/t.outputs", "A=1")];
        let dir = allocation(&[]);
        let Some(disk) = StrictDisk::watch(dir.path()) else { return };
        fs::create_dir(dir.path().join("alloc/data/deep")).unwrap();
        fs::create_dir(dir.path().join("alloc/data/empty")).unwrap();
        for (path, content) in files {
            fs::write(dir.path().join(path), content).unwrap();
        }
        Written::list(dir.path()).unwrap().sync(dir.path()).unwrap();
        disk.cut_power();
        for (path, content) in files {
            assert_eq!(fs::read_to_string(dir.path().join(path)).unwrap(), content, "{path}");
        }
        assert!(dir.path().join("alloc/data/empty").is_dir());
    }

    #[test]
    fn a_missing_allocation_has_an_empty_result_and_an_unreadable_one_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("allocation");
        Written::list(&path).unwrap().sync(&path).unwrap();
        // A link to itself cannot be opened.
        std::os::unix::fs::symlink(&path, &path).unwrap();
        assert!(Written::list(&path).is_err());
    }

    #[test]
    fn a_result_of_only_logs_or_only_directories_survives_a_power_cut() {
        let dir = allocation(&[]);
        let Some(disk) = StrictDisk::watch(dir.path()) else { return };
        let log = dir.path().join("alloc/logs/t.stdout.0");
        fs::write(&log, "42\n").unwrap();
        Written::list(dir.path()).unwrap().sync(dir.path()).unwrap();
        disk.cut_power();
        assert_eq!(fs::read_to_string(&log).unwrap(), "42\n");

        let empty = dir.path().join("alloc/data/empty");
        fs::remove_file(&log).unwrap();
        fs::create_dir(&empty).unwrap();
        Written::list(dir.path()).unwrap().sync(dir.path()).unwrap();
        disk.cut_power();
        assert!(empty.is_dir());
    }

    #[test]
    fn hidden_logs_are_no_result_and_a_removed_file_does_not_fail_the_sync() {
        let dir = allocation(&[("alloc/logs/.t.stdout.0", "times"), ("alloc/data/gone", "x")]);
        let written = Written::list(dir.path()).unwrap();
        assert_eq!(written.files, [(PathBuf::from("alloc/data/gone"), 1)]);
        fs::remove_file(dir.path().join("alloc/data/gone")).unwrap();
        written.sync(dir.path()).unwrap();
    }
}
