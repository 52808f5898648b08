//! The files that a rule of `develop.watch` covers, and their changes.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::notifier::Notifier;
use super::patterns::Patterns;
use crate::allocations::channel::Upload;
use pannier_compose::{Service, WatchRule};
use pannier_files::file_stream::Sender;

/// Version control, and the temporary files of editors.
const ALWAYS_IGNORED: [&str; 7] = ["**/.git", "**/*~", "**/.*.sw?", "**/4913", "**/*___jb_*___", "**/.#*", "**/#*#"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stamp {
    Directory,
    /// The inode, the size, and the time of the last change.
    File(u64, u64, i64, i64),
}

pub struct Tree {
    root: PathBuf,
    ignored: Patterns,
    included: Patterns,
    /// By the path below the root. A directory comes before its content.
    stamps: BTreeMap<PathBuf, Stamp>,
}

#[derive(Clone, Default)]
pub struct Changes {
    pub removed: Vec<PathBuf>,
    pub written: Vec<PathBuf>,
}

impl Tree {
    pub fn new(service: &Service, rule: &WatchRule, notifier: &Notifier) -> anyhow::Result<Self> {
        let (mut ignored, mut included) = (Patterns::default(), Patterns::default());
        if let Some(context) = service.build.as_ref().map(|build| Path::new(&build.context)) {
            let file = context.join(".dockerignore");
            if file.exists() {
                let text = pannier_util::text_file::read_lossy(&file).with_context(|| format!("cannot read {}", file.display()))?;
                ignored.add(context, &mut text.lines()).with_context(|| file.display().to_string())?;
            }
        }
        ignored.add(&rule.path, &mut rule.ignore.iter().map(String::as_str).chain(ALWAYS_IGNORED))?;
        included.add(&rule.path, &mut rule.include.iter().map(String::as_str))?;
        let mut tree = Self { root: rule.path.clone(), ignored, included, stamps: BTreeMap::new() };
        tree.scan(notifier);
        Ok(tree)
    }

    /// The changes since the last scan.
    pub fn scan(&mut self, notifier: &Notifier) -> Changes {
        let mut stamps = BTreeMap::new();
        let mut waiting = Vec::from_iter(fs::metadata(&self.root).ok().map(|found| (PathBuf::new(), found)));
        // Editors replace a file, so its directory is watched.
        self.root.parent().into_iter().for_each(|parent| notifier.add(parent));
        while let Some((path, found)) = waiting.pop() {
            let (full, is_root) = (self.root.join(&path), path.as_os_str().is_empty());
            if found.is_dir() && (is_root || !self.ignored.matches_all_below(&full)) {
                notifier.add(&full);
                let children = fs::read_dir(&full).into_iter().flatten().flatten();
                waiting.extend(children.filter_map(|child| Some((path.join(child.file_name()), child.metadata().ok()?))));
            }
            let stamp =
                if found.is_dir() { Stamp::Directory } else { Stamp::File(found.ino(), found.len(), found.ctime(), found.ctime_nsec()) };
            if is_root || self.stamps.contains_key(&path) || self.covers(&full) {
                stamps.insert(path, stamp);
            }
        }
        let before = std::mem::replace(&mut self.stamps, stamps);
        let is_gone = |(path, old): &(&PathBuf, &Stamp)| {
            self.stamps.get(*path).is_none_or(|new| (*new == Stamp::Directory) != (**old == Stamp::Directory))
        };
        // A missing root is usually a step of a checkout or a build. The target itself is never removed.
        let removed = before.iter().filter(|(path, _)| !path.as_os_str().is_empty()).filter(is_gone);
        let written = self.stamps.iter().filter(|(path, new)| before.get(*path) != Some(*new));
        Changes { removed: removed.map(|(path, _)| path.clone()).collect(), written: written.map(|(path, _)| path.clone()).collect() }
    }

    fn covers(&self, path: &Path) -> bool {
        !self.ignored.matches(path) && (self.included.is_empty() || self.included.matches(path))
    }

    pub fn everything(&self) -> Vec<PathBuf> {
        self.stamps.keys().cloned().collect()
    }

    /// The name of the copy inside the target: a single file keeps its name if the target is a directory.
    pub fn name(&self) -> String {
        let name = self.root.file_name().filter(|_| self.root.is_file());
        name.unwrap_or_default().to_string_lossy().into_owned()
    }

    pub fn upload(&self, changes: Changes) -> Upload {
        let root = self.root.clone();
        Box::new(move |output| {
            let mut sender = Sender::new(&root, output);
            changes.removed.iter().try_for_each(|path| sender.removal(path))?;
            for path in &changes.written {
                // The next scan finds a file that has gone.
                if let Some(error) = sender.entry(path).err().filter(|error| error.kind() != ErrorKind::NotFound) {
                    return Err(error);
                }
            }
            sender.finish().map(drop)
        })
    }
}

impl Changes {
    pub fn append(&mut self, other: Self) {
        self.removed.extend(other.removed);
        self.written.extend(other.written);
    }

    pub fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.written.is_empty()
    }
}
