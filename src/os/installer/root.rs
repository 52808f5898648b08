//! The root directory of the machine that is changed.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use nix::unistd::Uid;

use crate::error::InstallError;
use crate::plan::Step;
use crate::transaction::backup_path;

/// `/`, or a directory with the image of another machine.
pub struct Root(PathBuf);

impl Root {
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub fn is_this_machine(&self) -> bool {
        self.0 == Path::new("/")
    }

    /// Translates an absolute path of that machine to a path of this one.
    pub fn path(&self, path: &Path) -> PathBuf {
        self.0.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// The entries of a directory, as paths of that machine.
    pub fn entries(&self, directory: &Path) -> Vec<PathBuf> {
        fs::read_dir(self.path(directory)).into_iter().flatten().flatten().map(|entry| directory.join(entry.file_name())).collect()
    }

    pub fn check_privileges(&self) -> Result<(), InstallError> {
        if self.is_this_machine() && !Uid::effective().is_root() { Err(InstallError::NotRoot) } else { Ok(()) }
    }

    /// Whether the machine already has the result of a step.
    pub fn is_applied(&self, step: &Step) -> bool {
        let path = self.path(step.path());
        match step {
            // The installation that left this backup was killed, perhaps before it restarted the agent.
            Step::File { .. } | Step::Copy { .. } if backup_path(&path).exists() => false,
            Step::Directory { .. } => path.is_dir(),
            Step::File { content, .. } => fs::read(path).is_ok_and(|found| found == *content),
            Step::Copy { from, .. } => have_same_content(from, &path).unwrap_or(false),
            Step::Link { target, .. } => fs::read_link(path).is_ok_and(|found| found == *target),
            Step::Remove { .. } | Step::RemoveEmpty { .. } => path.symlink_metadata().is_err(),
        }
    }

    /// Removes a file if it exists.
    pub fn remove_file(&self, path: &str) {
        let _ = fs::remove_file(self.path(Path::new(path)));
    }
}

fn have_same_content(one: &Path, other: &Path) -> io::Result<bool> {
    let (one, other) = (File::open(one)?, File::open(other)?);
    if one.metadata()?.len() != other.metadata()?.len() {
        return Ok(false);
    }
    let (mut one, mut other) = (BufReader::with_capacity(1 << 20, one), BufReader::with_capacity(1 << 20, other));
    loop {
        let (first, second) = (one.fill_buf()?, other.fill_buf()?);
        let length = first.len().min(second.len());
        if length == 0 || first[..length] != second[..length] {
            return Ok(first.is_empty() && second.is_empty());
        }
        one.consume(length);
        other.consume(length);
    }
}
