//! Creates files below `/`, which is the destination: the process has changed its root.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use pannier_images::unpack::tar::invalid;

const DIRECTORY_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o644;
const PROGRAM_MODE: u32 = 0o755;

pub struct Tree {
    /// The name of the file if only one is wanted.
    only: Option<OsString>,
    /// Patterns for the directories that contain the wanted part.
    filter: Vec<String>,
    /// The directory that the patterns have matched so far.
    selected: Option<PathBuf>,
    owner: Option<(u32, u32)>,
    files: u64,
}

impl Tree {
    pub fn new(only: Option<OsString>, filter: &str, owner: Option<(u32, u32)>) -> Self {
        let filter = filter.split('/').filter(|part| !matches!(*part, "" | ".")).map(str::to_owned).collect();
        Self { only, filter, selected: None, owner, files: 0 }
    }

    /// The destination of an archive's entry. `None`: the entry is not wanted, or is the destination itself.
    pub fn select(&mut self, path: &Path, is_directory: bool) -> io::Result<Option<PathBuf>> {
        let names = names(path)?;
        let depth = self.filter.len();
        let is_wanted = names.len() >= depth && self.filter.iter().zip(&names).all(|(pattern, name)| matches(pattern, name));
        if !is_wanted {
            return Ok(None);
        }
        let prefix: PathBuf = names[..depth].iter().collect();
        if let Some(selected) = self.selected.replace(prefix.clone())
            && selected != prefix
        {
            let filter = self.filter.join("/");
            return Err(invalid(format!("{filter:?} stands for {selected:?} and for {prefix:?}")));
        }
        let rest: PathBuf = if names.len() > depth {
            names[depth..].iter().collect()
        } else if is_directory {
            return Ok(None);
        } else {
            // The filter selects a file.
            names.into_iter().next_back().map(PathBuf::from).ok_or_else(|| invalid("an entry has no name"))?
        };
        Ok(Some(rest))
    }

    pub fn directory(&mut self, path: &Path, mode: u32) -> io::Result<()> {
        if self.only.is_some() {
            return Ok(());
        }
        make_directories(path, self.owner)?;
        fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o777 | 0o700))
    }

    pub fn file(&mut self, path: &Path, mode: u32, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        let path = self.next_file(path)?;
        self.write(&path, write)?;
        fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o777 | 0o600))
    }

    /// Writes content that is a single file.
    pub fn only_file(&mut self, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        self.file_without_mode(Path::new("file"), write)
    }

    /// Writes a file that comes without a mode. Programs are detected and made executable.
    pub fn file_without_mode(&mut self, path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        let path = self.next_file(path)?;
        let file = self.write(&path, write)?;
        let mut start = [0; 4];
        let is_program = file.read_at(&mut start, 0).is_ok() && (start == *b"\x7fELF" || start.starts_with(b"#!"));
        file.set_permissions(fs::Permissions::from_mode(if is_program { PROGRAM_MODE } else { FILE_MODE }))
    }

    pub fn symlink(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        if self.only.is_some() {
            return Ok(());
        }
        self.clear(path)?;
        symlink(target, path)?;
        self.files += 1;
        own(path, self.owner)
    }

    pub fn hard_link(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        let source = self.select(target, false)?.ok_or_else(|| invalid(format!("it is a link to {target:?}, which is not wanted")))?;
        let path = self.next_file(path)?;
        if source == path {
            return Ok(());
        }
        self.clear(&path)?;
        fs::hard_link(source, path)
    }

    pub fn finish(self) -> io::Result<()> {
        let filter = self.filter.join("/");
        if !filter.is_empty() && self.selected.is_none() {
            return Err(invalid(format!("it has no {filter:?}")));
        }
        if self.only.is_some() && self.files == 0 {
            return Err(invalid("it holds no file"));
        }
        Ok(())
    }

    fn next_file(&mut self, path: &Path) -> io::Result<PathBuf> {
        self.files += 1;
        match &self.only {
            Some(_) if self.files > 1 => Err(invalid("it holds more than one file: use mode \"any\", or name one after // in the source")),
            Some(name) => Ok(name.into()),
            None => Ok(path.to_owned()),
        }
    }

    fn write(&self, path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<File> {
        self.clear(path)?;
        // Only new files are opened: an existing one might be a link.
        let mut file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)?;
        write(&mut file)?;
        if let Some((user, group)) = self.owner {
            fchown(&file, Some(user), Some(group))?;
        }
        Ok(file)
    }

    /// Removes an existing file at `path`, and creates the parent directories.
    fn clear(&self, path: &Path) -> io::Result<()> {
        if let Some(parent) = path.parent() {
            make_directories(parent, self.owner)?;
        }
        match fs::symlink_metadata(path) {
            Ok(found) if found.is_dir() => Err(invalid("there is a directory of that name")),
            Ok(_) => fs::remove_file(path),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Creates the directory `path` and its missing parents.
pub fn make_directories(path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    let mut directory = PathBuf::new();
    for component in path.components() {
        directory.push(component);
        match DirBuilder::new().mode(DIRECTORY_MODE).create(&directory) {
            Ok(()) => own(&directory, owner)?,
            Err(_) if directory.is_dir() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn own(path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    owner.map_or(Ok(()), |(user, group)| lchown(path, Some(user), Some(group)))
}

fn names(path: &Path) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name.to_owned()),
            Component::ParentDir => return Err(invalid(format!("{path:?} leads out of the archive"))),
            _ => {}
        }
    }
    Ok(names)
}

/// `*` matches any number of characters, `?` matches one.
fn matches(pattern: &str, name: &std::ffi::OsStr) -> bool {
    fn rest(pattern: &[char], name: &[char]) -> bool {
        match pattern.split_first() {
            None => name.is_empty(),
            Some(('*', after)) => (0..=name.len()).any(|skipped| rest(after, &name[skipped..])),
            Some((wanted, after)) => {
                name.split_first().is_some_and(|(found, name)| (*wanted == '?' || wanted == found) && rest(after, name))
            }
        }
    }
    let name = name.to_string_lossy();
    if !pattern.contains(['*', '?']) {
        return pattern == name;
    }
    // Each star multiplies the run time. One or two are sufficient in practice.
    let stars = pattern.matches('*').count();
    stars <= 4 && rest(&pattern.chars().collect::<Vec<_>>(), &name.chars().collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_selects_one_directory() {
        let mut tree = Tree::new(None, "repo-*/docs", None);
        let mut select = |path: &str| tree.select(Path::new(path), false).map_err(|error| error.to_string());
        assert_eq!(select("repo-1/README"), Ok(None));
        assert_eq!(select("./repo-1/docs/a/b"), Ok(Some("a/b".into())));
        assert!(select("repo-2/docs/a").unwrap_err().contains("repo-2"));
        assert!(select("repo-1/../x").unwrap_err().contains("leads out"));
        let select = |path: &str, is_directory| Tree::new(None, "a/b", None).select(Path::new(path), is_directory).unwrap();
        assert_eq!((select("a/b", false), select("a/b", true), select("a/b/c", true)), (Some("b".into()), None, Some("c".into())));
    }
}
