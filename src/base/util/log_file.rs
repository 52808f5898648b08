//! Writes lines to a file, and rotates it when it is full or old.
//!
//! A file that was deleted is created again.
#![allow(clippy::disallowed_methods)] // The file's age is computed from file times, which use the system clock.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogFile {
    /// If this is a directory, the log is a file in it.
    pub path: PathBuf,
    /// 0: no limit.
    pub max_bytes: u64,
    /// Zero: no limit.
    pub max_age: Duration,
    /// Number of rotated files to keep; 0: all.
    pub max_files: usize,
    /// The permissions of new files.
    pub mode: u32,
}

pub struct LogWriter {
    settings: LogFile,
    path: PathBuf,
    file: File,
    written: u64,
    /// When the file was started.
    since: SystemTime,
}

impl LogWriter {
    pub fn open(settings: &LogFile) -> io::Result<Self> {
        let is_directory = settings.path.as_os_str().as_encoded_bytes().ends_with(b"/") || settings.path.is_dir();
        let path = if is_directory { settings.path.join("pannier.log") } else { settings.path.clone() };
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        let file = append_to(&path, settings.mode)?;
        let metadata = file.metadata()?;
        let since = metadata.created().or_else(|_| metadata.modified()).unwrap_or_else(|_| SystemTime::now());
        Ok(Self { settings: settings.clone(), path, written: metadata.len(), since, file })
    }

    /// Appends a whole line or nothing. Unlike [`Write::write`], it fails if the file cannot be rotated, so the limits always hold.
    pub fn append(&mut self, line: &[u8]) -> io::Result<()> {
        self.follow_path()?;
        if self.is_over(line.len()) {
            self.rotate()?;
        }
        if let Err(error) = self.file.write_all(line) {
            // A full disk may have taken a part of the line. The first error is the one to report.
            let _ = self.file.set_len(self.written);
            return Err(error);
        }
        self.written += line.len() as u64;
        Ok(())
    }

    /// Continues at the path after somebody has emptied, deleted or renamed the file, or removed its directory.
    fn follow_path(&mut self) -> io::Result<()> {
        let open = self.file.metadata()?;
        if fs::metadata(&self.path).is_ok_and(|found| found.ino() == open.ino()) {
            self.written = open.len();
            return Ok(());
        }
        if let Some(parent) = self.path.parent() {
            let is_private = self.settings.mode & 0o044 == 0;
            DirBuilder::new().recursive(true).mode(if is_private { 0o700 } else { 0o755 }).create(parent)?;
        }
        self.file = append_to(&self.path, self.settings.mode)?;
        self.written = self.file.metadata()?.len();
        self.since = SystemTime::now();
        Ok(())
    }

    fn is_over(&self, more: usize) -> bool {
        let LogFile { max_bytes, max_age, .. } = self.settings;
        let is_full = max_bytes > 0 && self.written > 0 && self.written + more as u64 > max_bytes;
        is_full || (max_age > Duration::ZERO && self.since.elapsed().is_ok_and(|age| age > max_age))
    }

    /// Renames the file with the current time, starts a new one, and deletes the oldest ones.
    fn rotate(&mut self) -> io::Result<()> {
        let now = SystemTime::now();
        let stamp = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos();
        fs::rename(&self.path, rotated_path(&self.path, &stamp.to_string()))?;
        self.file = append_to(&self.path, self.settings.mode)?;
        (self.written, self.since) = (0, now);
        if self.settings.max_files > 0 {
            let mut old = rotated_files(&self.path)?;
            old.sort();
            let surplus = old.len().saturating_sub(self.settings.max_files);
            old.iter().take(surplus).try_for_each(fs::remove_file)?;
        }
        Ok(())
    }
}

fn append_to(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(mode).open(path)
}

/// Turns `pannier.log` into `pannier-<stamp>.log`.
fn rotated_path(path: &Path, stamp: &str) -> PathBuf {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let extension = path.extension().map_or_else(String::new, |extension| format!(".{}", extension.to_string_lossy()));
    path.with_file_name(format!("{stem}-{stamp}{extension}"))
}

/// The file at `path`, which may not exist, and its rotated files. The newest comes first.
pub fn files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = rotated_files(path)?;
    files.sort();
    files.push(path.to_owned());
    files.reverse();
    Ok(files)
}

fn rotated_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let pattern = rotated_path(path, "*");
    let pattern = pattern.file_name().unwrap_or_default().to_string_lossy();
    let (before, after) = pattern.split_once('*').unwrap_or_default();
    let is_stamp = |name: &str| {
        let stamp = name.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
        stamp.is_some_and(|stamp| !stamp.is_empty() && stamp.bytes().all(|byte| byte.is_ascii_digit()))
    };
    let entries = fs::read_dir(path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))?;
    Ok(entries.filter_map(Result::ok).filter(|entry| is_stamp(&entry.file_name().to_string_lossy())).map(|entry| entry.path()).collect())
}

impl Write for LogWriter {
    /// The caller passes whole lines.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // The open file stays in use after an error, which cannot be logged from here.
        let _ = self.follow_path();
        // If the rotation fails, the current file keeps growing.
        if self.is_over(line.len()) && self.rotate().is_err() {
            self.since = SystemTime::now();
        }
        self.file.write_all(line)?;
        self.written += line.len() as u64;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_is_put_aside_and_the_newest_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let settings =
            LogFile { path: dir.path().join("logs/agent.log"), max_bytes: 10, max_age: Duration::ZERO, max_files: 2, mode: 0o600 };
        let mut log = LogWriter::open(&settings).unwrap();
        for line in ["first-\n", "second\n", "third-\n", "fourth\n", "fifth-\n"] {
            log.write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(fs::read_to_string(&settings.path).unwrap(), "fifth-\n");
        let mut old = rotated_files(&settings.path).unwrap();
        old.sort();
        assert_eq!(old.iter().map(|path| fs::read_to_string(path).unwrap()).collect::<Vec<_>>(), ["third-\n", "fourth\n"]);
        // After a restart, the log continues in the same file.
        drop(log);
        LogWriter::open(&settings).unwrap().write_all(b"a\n").unwrap();
        assert_eq!(fs::read_to_string(&settings.path).unwrap(), "fifth-\na\n");
    }

    #[test]
    fn a_removed_file_is_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let settings = LogFile { path: dir.path().join("logs/agent.log"), mode: 0o600, ..LogFile::default() };
        let mut log = LogWriter::open(&settings).unwrap();
        fs::remove_file(&settings.path).unwrap();
        fs::remove_dir(dir.path().join("logs")).unwrap();
        log.append(b"later\n").unwrap();
        assert_eq!(fs::read_to_string(&settings.path).unwrap(), "later\n");
    }

    #[test]
    fn a_directory_gets_a_file_of_the_usual_name() {
        let dir = tempfile::tempdir().unwrap();
        let settings = LogFile { path: dir.path().to_owned(), mode: 0o600, ..LogFile::default() };
        LogWriter::open(&settings).unwrap();
        assert!(dir.path().join("pannier.log").exists());
    }
}
