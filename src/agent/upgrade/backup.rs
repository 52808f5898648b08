//! The copy of the earlier program that is kept while a new program is unconfirmed.
//!
//! The copy is stored beside the program. Its agent holds a lock on it, so a copy without a lock was left by an interrupted upgrade. Its
//! name ends with the checksum of the new program, which tells whether that program is still the installed one.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};

/// A locked copy of the earlier program. The file stays when this is dropped.
pub struct Backup {
    path: PathBuf,
    file: Flock<File>,
}

impl Backup {
    /// Copies the running program. The installed file may already be another one: that of another agent, or of an administrator.
    pub fn create(program: &Path, new_checksum: &str) -> io::Result<Self> {
        // Agents that share a program have one copy each.
        let path = program.with_file_name(format!("{}{}-{new_checksum}", prefix(program), std::process::id()));
        let create = || {
            fs::copy(pannier_helper::OWN_PROGRAM, &path)?;
            fs::set_permissions(&path, Permissions::from_mode(0o755))?;
            let backup = Self::open(path.clone())?;
            backup.file.sync_all()?;
            backup.sync_directory()?;
            Ok(backup)
        };
        create().inspect_err(|_| drop(fs::remove_file(&path)))
    }

    /// Fails if another agent holds the lock.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let file = Flock::lock(File::open(&path)?, FlockArg::LockExclusiveNonblock).map_err(|(_, error)| error)?;
        Ok(Self { path, file })
    }

    /// The copies that interrupted upgrades left beside `program`.
    pub fn abandoned(program: &Path) -> Vec<Self> {
        let prefix = prefix(program);
        let entries = program.parent().and_then(|directory| fs::read_dir(directory).ok()).into_iter().flatten().flatten();
        let copies = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
        copies.filter_map(|entry| Self::open(entry.path()).ok()).collect()
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the copy was made for the upgrade to the program with this checksum.
    pub fn is_for(&self, checksum: &str) -> bool {
        self.path.to_string_lossy().rsplit('-').next() == Some(checksum)
    }

    /// Makes the copy the installed program again.
    pub fn restore(self, program: &Path) -> io::Result<()> {
        fs::rename(&self.path, program)
    }

    /// Removes the copy durably: after the confirmation, the new program may write data that the earlier one cannot read.
    pub fn discard(self) {
        if let Err(error) = fs::remove_file(&self.path).and_then(|()| self.sync_directory()) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the copy of the earlier program");
        }
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(self.path.parent().unwrap_or(Path::new("/")))?.sync_all()
    }
}

fn prefix(program: &Path) -> String {
    format!(".{}.earlier-", program.file_name().unwrap_or_default().to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_abandoned_when_its_lock_is_free() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("pannier");
        let path = dir.path().join(".pannier.earlier-7-abc");
        for file in [&program, &path] {
            fs::write(file, "a program").unwrap();
        }
        let in_use = Backup::open(path).unwrap();
        assert!(Backup::abandoned(&program).is_empty());
        drop(in_use);
        let abandoned = Backup::abandoned(&program);
        assert_eq!(abandoned.len(), 1);
        assert!(abandoned[0].is_for("abc") && !abandoned[0].is_for("bc") && !abandoned[0].is_for(""));
    }
}
