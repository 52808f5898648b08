//! Carries out the steps of a plan, and undoes them if the agent does not start afterwards.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::mem;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use nix::unistd::Uid;

use crate::error::InstallError;
use crate::plan::Step;

/// The root directory of the machine that is changed.
pub struct Root(PathBuf);

impl Root {
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub fn is_this_machine(&self) -> bool {
        self.0 == Path::new("/")
    }

    /// Where an absolute path of that machine is here.
    pub fn path(&self, path: &Path) -> PathBuf {
        self.0.join(path.strip_prefix("/").unwrap_or(path))
    }

    pub fn check_rights(&self) -> Result<(), InstallError> {
        if self.is_this_machine() && !Uid::effective().is_root() { Err(InstallError::NotRoot) } else { Ok(()) }
    }

    /// Whether nothing is left to do for a step.
    pub fn has(&self, step: &Step) -> bool {
        let path = self.path(step.path());
        match step {
            Step::Directory { .. } => path.is_dir(),
            Step::File { content, .. } => fs::read(path).is_ok_and(|found| found == *content),
            Step::Copy { from, .. } => is_same(from, &path).unwrap_or(false),
            Step::Link { target, .. } => fs::read_link(path).is_ok_and(|found| found == *target),
            Step::Remove { .. } | Step::RemoveEmpty { .. } => path.symlink_metadata().is_err(),
        }
    }

    /// Removes a file that is of no use any more.
    pub fn forget(&self, path: &str) {
        let _ = fs::remove_file(self.path(Path::new(path)));
    }
}

/// Whether two files have the same content.
fn is_same(one: &Path, other: &Path) -> io::Result<bool> {
    let (one, other) = (File::open(one)?, File::open(other)?);
    if one.metadata()?.len() != other.metadata()?.len() {
        return Ok(false);
    }
    let (mut one, mut other) = (io::BufReader::with_capacity(1 << 20, one), io::BufReader::with_capacity(1 << 20, other));
    loop {
        let (first, second) = (io::BufRead::fill_buf(&mut one)?, io::BufRead::fill_buf(&mut other)?);
        let length = first.len().min(second.len());
        if length == 0 || first[..length] != second[..length] {
            return Ok(first.is_empty() && second.is_empty());
        }
        io::BufRead::consume(&mut one, length);
        io::BufRead::consume(&mut other, length);
    }
}

/// What was changed, and how to take it back. Without [`Self::take_back`] it stays, also after Ctrl-C while the agent starts.
#[derive(Default)]
pub struct Done(Vec<Change>);

enum Change {
    Made(PathBuf),
    Replaced { path: PathBuf, before: PathBuf },
}

impl Done {
    /// Each step counts as soon as it is done, also when the next one fails.
    pub fn carry_out(&mut self, root: &Root, steps: &[Step]) -> Result<(), InstallError> {
        steps.iter().try_for_each(|step| {
            let path = root.path(step.path());
            self.carry_out_one(step, &path).map_err(InstallError::file(&path))
        })
    }

    fn carry_out_one(&mut self, step: &Step, path: &Path) -> io::Result<()> {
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
            Step::Remove { .. } if path.is_dir() && !path.is_symlink() => fs::remove_dir_all(path),
            Step::Remove { .. } => fs::remove_file(path),
            Step::RemoveEmpty { .. } => match fs::remove_dir(path) {
                // A disk may be mounted there.
                Err(error) if matches!(error.kind(), io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::ResourceBusy) => Ok(()),
                removed => removed,
            },
        }
    }

    /// Its missing parents can be read by everybody.
    fn make_directory(&mut self, path: &Path, mode: u32) -> io::Result<()> {
        let missing: Vec<&Path> = path.ancestors().skip(1).take_while(|parent| !parent.exists()).collect();
        for parent in missing.into_iter().rev() {
            DirBuilder::new().mode(0o755).create(parent)?;
            self.0.push(Change::Made(parent.to_owned()));
        }
        DirBuilder::new().mode(mode).create(path)?;
        self.0.push(Change::Made(path.to_owned()));
        fs::set_permissions(path, Permissions::from_mode(mode))
    }

    /// `make` gets a name beside `path`; what it makes there takes its place at once. What was there is kept as long as it can be taken back.
    fn replace(&mut self, path: &Path, make: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let parent = path.parent().unwrap_or(Path::new("/"));
        if !parent.exists() {
            self.make_directory(parent, 0o755)?;
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let (new, before) = (parent.join(format!(".{name}.new")), parent.join(format!(".{name}.before")));
        // Of a try that was interrupted.
        for left_over in [&new, &before] {
            let _ = fs::remove_file(left_over);
        }
        make(&new).inspect_err(|_| drop(fs::remove_file(&new)))?;
        match fs::hard_link(path, &before) {
            Ok(()) => self.0.push(Change::Replaced { path: path.to_owned(), before }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.0.push(Change::Made(path.to_owned())),
            Err(error) => return Err(error),
        }
        fs::rename(&new, path)
    }

    /// The last change first. What cannot be taken back is left: the reason for doing this is what the operator has to hear.
    pub fn take_back(mut self) {
        for change in mem::take(&mut self.0).into_iter().rev() {
            let _ = match change {
                Change::Replaced { path, before } => fs::rename(before, path),
                // A data directory with content stays: it may hold the certificate for which a token was spent.
                Change::Made(path) if path.is_dir() && !path.is_symlink() => fs::remove_dir(path),
                Change::Made(path) => fs::remove_file(path),
            };
        }
    }
}

impl Drop for Done {
    fn drop(&mut self) {
        for change in &self.0 {
            if let Change::Replaced { before, .. } = change {
                let _ = fs::remove_file(before);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, content: &str) -> Step {
        Step::File { path: path.into(), content: content.into(), mode: 0o600 }
    }

    #[test]
    fn what_is_taken_back_leaves_everything_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::new(dir.path());
        let steps = [
            Step::Directory { path: "/etc/pannier.d".into(), mode: 0o700 },
            file("/etc/pannier.d/a.hcl", "one"),
            Step::Link { path: "/etc/wants/a".into(), target: "/etc/pannier.d/a.hcl".into() },
        ];
        let mut first = Done::default();
        first.carry_out(&root, &steps).unwrap();
        drop(first);
        assert!(steps.iter().all(|step| root.has(step)));
        assert_eq!(dir.path().join("etc/pannier.d").metadata().unwrap().permissions().mode() & 0o777, 0o700);

        let mut second = Done::default();
        second.carry_out(&root, &[file("/etc/pannier.d/a.hcl", "two"), file("/opt/bin/b", "new")]).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("etc/pannier.d/a.hcl")).unwrap(), "two");
        second.take_back();
        assert!(steps.iter().all(|step| root.has(step)));
        assert!(!dir.path().join("opt").exists());
        let names = fs::read_dir(dir.path().join("etc/pannier.d")).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>();
        assert_eq!(names, ["a.hcl"], "nothing is left beside the file");
    }

    #[test]
    fn a_directory_with_other_files_stays() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("data")).unwrap();
        fs::write(dir.path().join("data/photo"), "").unwrap();
        let steps = [Step::RemoveEmpty { path: "/data".into() }];
        Done::default().carry_out(&Root::new(dir.path()), &steps).unwrap();
        assert!(dir.path().join("data/photo").exists());
        fs::remove_file(dir.path().join("data/photo")).unwrap();
        Done::default().carry_out(&Root::new(dir.path()), &steps).unwrap();
        assert!(!dir.path().join("data").exists());
    }

    #[test]
    fn a_step_that_cannot_be_done_names_its_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("etc"), "a file").unwrap();
        let error = Done::default().carry_out(&Root::new(dir.path()), &[file("/etc/a", "x")]).unwrap_err().to_string();
        assert!(error.contains("/etc/a: "), "{error}");
    }
}
