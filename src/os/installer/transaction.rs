//! Applies the steps of a plan, and rolls them back if the agent does not start afterwards.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::mem;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use crate::error::InstallError;
use crate::plan::Step;
use crate::root::Root;

/// The changes made so far. They stay unless [`Self::roll_back`] is called, also after Ctrl-C while the agent starts.
#[derive(Default)]
pub struct Transaction(Vec<Change>);

enum Change {
    Created(PathBuf),
    Replaced { path: PathBuf, before: PathBuf },
}

impl Transaction {
    /// Stops at the first step that fails. The steps before it stay applied.
    pub fn apply(&mut self, root: &Root, steps: &[Step]) -> Result<(), InstallError> {
        steps.iter().try_for_each(|step| {
            let path = root.path(step.path());
            self.apply_step(step, &path).map_err(InstallError::file(&path))
        })
    }

    fn apply_step(&mut self, step: &Step, path: &Path) -> io::Result<()> {
        match step {
            Step::Directory { mode, .. } => self.make_directory(path, *mode),
            Step::File { content, mode, .. } => self.replace(path, |new| {
                let mut file = OpenOptions::new().write(true).create_new(true).mode(*mode).open(new)?;
                file.write_all(content)?;
                fs::set_permissions(new, Permissions::from_mode(*mode))?;
                file.sync_all()
            }),
            Step::Copy { from, .. } => self.replace(path, |new| {
                fs::copy(from, new)?;
                fs::set_permissions(new, Permissions::from_mode(0o755))?;
                File::open(new)?.sync_all()
            }),
            Step::Link { target, .. } => self.replace(path, |new| symlink(target, new)),
            Step::Remove { .. } if path.is_dir() && !path.is_symlink() => pannier_files::removal::remove_tree(path),
            Step::Remove { .. } => fs::remove_file(path),
            Step::RemoveEmpty { .. } => match fs::remove_dir(path) {
                // A disk may be mounted there.
                Err(error) if matches!(error.kind(), io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::ResourceBusy) => Ok(()),
                removed => removed,
            },
        }
    }

    /// Missing parents are created too, readable for everybody.
    fn make_directory(&mut self, path: &Path, mode: u32) -> io::Result<()> {
        let missing: Vec<&Path> = path.ancestors().skip(1).take_while(|parent| !parent.exists()).collect();
        for parent in missing.into_iter().rev() {
            DirBuilder::new().mode(0o755).create(parent)?;
            self.0.push(Change::Created(parent.to_owned()));
        }
        DirBuilder::new().mode(mode).create(path)?;
        self.0.push(Change::Created(path.to_owned()));
        fs::set_permissions(path, Permissions::from_mode(mode))
    }

    /// Replaces `path` atomically by the file that `make` creates under a temporary name. Keeps a backup until the transaction ends.
    fn replace(&mut self, path: &Path, make: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let parent = path.parent().unwrap_or(Path::new("/"));
        if !parent.exists() {
            self.make_directory(parent, 0o755)?;
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let (new, before) = (parent.join(format!(".{name}.new")), backup_path(path));
        // An interrupted installation leaves these files.
        for left_over in [&new, &before] {
            let _ = fs::remove_file(left_over);
        }
        make(&new).inspect_err(|_| drop(fs::remove_file(&new)))?;
        match fs::hard_link(path, &before) {
            Ok(()) => self.0.push(Change::Replaced { path: path.to_owned(), before }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.0.push(Change::Created(path.to_owned())),
            Err(error) => return Err(error),
        }
        fs::rename(&new, path)
    }

    /// Undoes the changes in reverse order. Errors are ignored: the operator needs the error that caused the rollback.
    pub fn roll_back(mut self) {
        for change in mem::take(&mut self.0).into_iter().rev() {
            let _ = match change {
                Change::Replaced { path, before } => fs::rename(before, path),
                // A data directory with content stays: it may hold the certificate for which a token was spent.
                Change::Created(path) if path.is_dir() && !path.is_symlink() => fs::remove_dir(path),
                Change::Created(path) => fs::remove_file(path),
            };
        }
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        for change in &self.0 {
            if let Change::Replaced { before, .. } = change {
                let _ = fs::remove_file(before);
            }
        }
    }
}

/// Where a transaction keeps the earlier content of a file.
pub fn backup_path(path: &Path) -> PathBuf {
    path.with_file_name(format!(".{}.before", path.file_name().unwrap_or_default().to_string_lossy()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, content: &str) -> Step {
        Step::File { path: path.into(), content: content.into(), mode: 0o600 }
    }

    #[test]
    fn a_rollback_leaves_everything_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::new(dir.path());
        let steps = [
            Step::Directory { path: "/etc/pannier.d".into(), mode: 0o700 },
            file("/etc/pannier.d/a.hcl", "one"),
            Step::Link { path: "/etc/wants/a".into(), target: "/etc/pannier.d/a.hcl".into() },
        ];
        let mut first = Transaction::default();
        first.apply(&root, &steps).unwrap();
        drop(first);
        assert!(steps.iter().all(|step| root.is_applied(step)));
        assert_eq!(dir.path().join("etc/pannier.d").metadata().unwrap().permissions().mode() & 0o777, 0o700);

        let mut second = Transaction::default();
        second.apply(&root, &[file("/etc/pannier.d/a.hcl", "two"), file("/opt/bin/b", "new")]).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("etc/pannier.d/a.hcl")).unwrap(), "two");
        second.roll_back();
        assert!(steps.iter().all(|step| root.is_applied(step)));
        assert!(!dir.path().join("opt").exists());
        let names = fs::read_dir(dir.path().join("etc/pannier.d")).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>();
        assert_eq!(names, ["a.hcl"], "nothing is left beside the file");
    }

    #[test]
    fn the_steps_of_a_killed_installation_are_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::new(dir.path());
        Transaction::default().apply(&root, &[file("/a.hcl", "one")]).unwrap();
        let steps = [file("/a.hcl", "two")];
        let mut killed = Transaction::default();
        killed.apply(&root, &steps).unwrap();
        killed.0.clear();
        assert!(!root.is_applied(&steps[0]), "the agent may not have been restarted");
        Transaction::default().apply(&root, &steps).unwrap();
        assert!(root.is_applied(&steps[0]));
    }

    #[test]
    fn a_directory_with_other_files_stays() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("data")).unwrap();
        fs::write(dir.path().join("data/photo"), "").unwrap();
        let steps = [Step::RemoveEmpty { path: "/data".into() }];
        Transaction::default().apply(&Root::new(dir.path()), &steps).unwrap();
        assert!(dir.path().join("data/photo").exists());
        fs::remove_file(dir.path().join("data/photo")).unwrap();
        Transaction::default().apply(&Root::new(dir.path()), &steps).unwrap();
        assert!(!dir.path().join("data").exists());
    }

    #[test]
    fn a_step_that_cannot_be_done_names_its_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("etc"), "a file").unwrap();
        let error = Transaction::default().apply(&Root::new(dir.path()), &[file("/etc/a", "x")]).unwrap_err().to_string();
        assert!(error.contains("/etc/a: "), "{error}");
    }
}
