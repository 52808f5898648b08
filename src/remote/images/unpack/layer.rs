//! Applies the entries of a layer to `/`, which is the layer's directory: the process has changed its root.
//!
//! Paths may lead through symbolic links, including those of the layer itself, but cannot leave the root. Removals of lower entries are
//! converted to the format of overlayfs: a whiteout is a character device 0:0, an opaque directory has the attribute
//! `trusted.overlay.opaque`.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{self as unix_fs, DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, FileType, Gid, Mode, Timespec, Timestamps, Uid, XattrFlags, chmodat, chownat, lsetxattr, makedev, mknodat, utimensat,
};
use rustix::io::Errno;

use super::tar::{Entry, Kind, Reader, Time, invalid};

/// Deeper directories are rejected, since removing them needs a file descriptor for each level.
const MAX_DEPTH: usize = 256;

/// The kernel's limit for symbolic links in a path.
const MAX_LINKS: usize = 40;

const OPAQUE_MARKER: &str = ".wh..wh..opq";
const WHITEOUT_PREFIX: &[u8] = b".wh.";

#[derive(Default)]
pub struct Layer {
    /// Directories that are needed for entries but have no entry of their own. They get their attributes from the layer below.
    implied: BTreeSet<PathBuf>,
    /// Hard links to files of the layers below, with their targets. An empty file stands in for each.
    lower_links: BTreeMap<PathBuf, PathBuf>,
    /// Modification times of directories. They are set at the end, since adding entries changes them.
    directories: BTreeMap<PathBuf, Time>,
    /// The last parent directory: its path in the layer, and the path without symbolic links.
    last_parent: Option<(PathBuf, PathBuf)>,
}

impl Layer {
    pub fn new() -> Self {
        Self { implied: BTreeSet::from([PathBuf::from("/")]), ..Self::default() }
    }

    pub fn apply(&mut self, entry: &Entry, data: &mut Reader<impl Read>) -> io::Result<()> {
        let path = normalise(&entry.path)?;
        let Some(name) = path.file_name() else {
            return match entry.kind {
                Kind::Directory => self.describe_directory(Path::new("/"), entry),
                _ => Err(invalid("its root is not a directory")),
            };
        };
        let parent = self.parent(path.parent().unwrap_or(Path::new("")))?;
        if name == OPAQUE_MARKER {
            return set_opaque(&parent);
        }
        if let Some(hidden) = name.as_bytes().strip_prefix(WHITEOUT_PREFIX) {
            return whiteout(&parent, OsStr::from_bytes(hidden));
        }
        self.create(&parent.join(name), entry, data)
    }

    /// Sets the times of directories. Returns the directories that get their attributes from the layer below, and the hard links to
    /// files there.
    pub fn finish(self) -> io::Result<(BTreeSet<PathBuf>, BTreeMap<PathBuf, PathBuf>)> {
        for (path, time) in self.directories {
            set_times(&path, time)?;
        }
        Ok((self.implied, self.lower_links))
    }

    fn create(&mut self, path: &Path, entry: &Entry, data: &mut Reader<impl Read>) -> io::Result<()> {
        let existing = existing(path)?;
        if entry.kind == Kind::Directory {
            match existing {
                Some(metadata) if metadata.is_dir() => {}
                Some(metadata) => {
                    self.remove(path, &metadata)?;
                    make_directory(path)?;
                    if is_whiteout(&metadata) {
                        set_opaque(path)?;
                    }
                }
                None => make_directory(path)?,
            }
            return self.describe_directory(path, entry);
        }
        // Resolved before `path` is removed, since a hard link to itself must not change anything.
        let source = if entry.kind == Kind::HardLink { Some(self.link_source(&entry.target)?) } else { None };
        if source.as_deref() == Some(path) {
            return Ok(());
        }
        if let Some(metadata) = existing {
            self.remove(path, &metadata)?;
        }
        match entry.kind {
            Kind::File => return write_file(path, entry, data),
            Kind::HardLink => return self.hard_link(&source.unwrap_or_default(), path),
            Kind::Symlink => unix_fs::symlink(&entry.target, path)?,
            Kind::CharDevice => make_node(path, FileType::CharacterDevice, entry.device)?,
            Kind::BlockDevice => make_node(path, FileType::BlockDevice, entry.device)?,
            Kind::Fifo => make_node(path, FileType::Fifo, (0, 0))?,
            Kind::Directory => {}
        }
        set_owner_and_mode(path, entry)?;
        set_attributes(path, entry)?;
        set_times(path, entry.modified)
    }

    fn hard_link(&mut self, source: &Path, path: &Path) -> io::Result<()> {
        let below = match self.lower_links.get(source) {
            Some(target) => target.clone(),
            None if existing(source)?.is_some() => return fs::hard_link(source, path),
            None => source.to_owned(),
        };
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        self.lower_links.insert(path.to_owned(), below);
        Ok(())
    }

    fn describe_directory(&mut self, path: &Path, entry: &Entry) -> io::Result<()> {
        set_owner_and_mode(path, entry)?;
        set_attributes(path, entry)?;
        self.implied.remove(path);
        self.directories.insert(path.to_owned(), entry.modified);
        Ok(())
    }

    fn remove(&mut self, path: &Path, metadata: &fs::Metadata) -> io::Result<()> {
        self.last_parent = None;
        while let Some(link) =
            self.lower_links.range(path.to_owned()..).next().map(|(link, _)| link.clone()).filter(|p| p.starts_with(path))
        {
            self.lower_links.remove(&link);
        }
        if !metadata.is_dir() {
            return fs::remove_file(path);
        }
        while let Some(below) =
            self.directories.range(path.to_owned()..).next().map(|(below, _)| below.clone()).filter(|p| p.starts_with(path))
        {
            self.directories.remove(&below);
        }
        while let Some(below) = self.implied.range(path.to_owned()..).next().cloned().filter(|p| p.starts_with(path)) {
            self.implied.remove(&below);
        }
        pannier_files::removal::remove_tree(path)
    }

    /// Resolves the directory `path` of the layer without symbolic links. Creates missing directories.
    fn parent(&mut self, path: &Path) -> io::Result<PathBuf> {
        if let Some((last, real)) = &self.last_parent
            && last == path
        {
            return Ok(real.clone());
        }
        let real = resolve(path, |missing, hidden| {
            make_directory(missing)?;
            set_mode(missing, 0o755)?;
            if hidden {
                return set_opaque(missing);
            }
            self.implied.insert(missing.to_owned());
            Ok(())
        })?;
        if real.components().count() > MAX_DEPTH {
            return Err(invalid(format!("its directories are nested deeper than {MAX_DEPTH}")));
        }
        self.last_parent = Some((path.to_owned(), real.clone()));
        Ok(real)
    }

    /// The path of a link's target without symbolic links. The target may be missing, since it can be in a layer below.
    fn link_source(&self, target: &Path) -> io::Result<PathBuf> {
        let missing = || invalid(format!("it is a hard link to {target:?}, which is not in the layer"));
        let target_in_layer = normalise(target).map_err(|_| missing())?;
        let name = target_in_layer.file_name().ok_or_else(missing)?;
        let parent = resolve(target_in_layer.parent().unwrap_or(Path::new("")), |_, hidden| if hidden { Err(missing()) } else { Ok(()) })?;
        let source = parent.join(name);
        match existing(&source)? {
            Some(metadata) if metadata.is_dir() => Err(invalid(format!("it is a hard link to the directory {target:?}"))),
            _ => Ok(source),
        }
    }
}

/// Converts a path to a relative one without `.` and `..`. Rejects paths that leave the root, although the kernel would stop at the root.
fn normalise(path: &Path) -> io::Result<PathBuf> {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir if !normal.pop() => return Err(invalid("its path leaves the layer")),
            _ => {}
        }
    }
    Ok(normal)
}

/// Resolves `path` from the root like the kernel. `make` is called for each missing directory, with whether it replaces a whiteout.
fn resolve(path: &Path, mut make: impl FnMut(&Path, bool) -> io::Result<()>) -> io::Result<PathBuf> {
    let names = |path: &Path| path.components().rev().map(|component| component.as_os_str().to_owned()).collect::<Vec<OsString>>();
    let mut rest = names(path);
    let mut real = PathBuf::from("/");
    let mut links = 0;
    while let Some(name) = rest.pop() {
        if name == "." || name == "/" {
            continue;
        }
        if name == ".." {
            real.pop();
            continue;
        }
        let next = real.join(name);
        match existing(&next)? {
            None => make(&next, false)?,
            Some(metadata) if metadata.is_dir() => {}
            Some(metadata) if metadata.is_symlink() => {
                links += 1;
                if links > MAX_LINKS {
                    return Err(invalid(format!("{path:?} leads through more than {MAX_LINKS} symbolic links")));
                }
                let target = fs::read_link(&next)?;
                if target.is_absolute() {
                    real = PathBuf::from("/");
                }
                rest.extend(names(&target));
                continue;
            }
            Some(metadata) if is_whiteout(&metadata) => {
                fs::remove_file(&next)?;
                make(&next, true)?;
            }
            Some(_) => return Err(invalid(format!("{next:?} is not a directory"))),
        }
        real = next;
    }
    Ok(real)
}

/// Hides `name` in the layers below. An entry of this layer with that name is kept.
fn whiteout(parent: &Path, name: &OsStr) -> io::Result<()> {
    if name.as_bytes().starts_with(WHITEOUT_PREFIX) {
        // Metadata of AUFS.
        return Ok(());
    }
    if matches!(name.as_bytes(), b"" | b"." | b"..") {
        return Err(invalid("it removes nothing that has a name"));
    }
    let path = parent.join(name);
    match existing(&path)? {
        Some(metadata) if metadata.is_dir() => set_opaque(&path),
        Some(_) => Ok(()),
        None => make_whiteout(&path),
    }
}

pub fn make_whiteout(path: &Path) -> io::Result<()> {
    make_node(path, FileType::CharacterDevice, (0, 0))
}

fn existing(path: &Path) -> io::Result<Option<fs::Metadata>> {
    match fs::symlink_metadata(path) {
        Ok(metadata) => Ok(Some(metadata)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_whiteout(metadata: &fs::Metadata) -> bool {
    metadata.file_type().is_char_device() && metadata.rdev() == 0
}

fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

fn make_node(path: &Path, kind: FileType, (major, minor): (u32, u32)) -> io::Result<()> {
    mknodat(CWD, path, kind, Mode::from_raw_mode(0o600), makedev(major, minor)).map_err(|error| needs(error, "CAP_MKNOD"))
}

pub fn set_opaque(directory: &Path) -> io::Result<()> {
    lsetxattr(directory, "trusted.overlay.opaque", b"y", XattrFlags::empty()).map_err(|error| needs(error, "CAP_SYS_ADMIN"))
}

fn write_file(path: &Path, entry: &Entry, data: &mut Reader<impl Read>) -> io::Result<()> {
    // Only new files are opened: an existing one might be a device.
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    data.write_data(entry, &mut file)?;
    set_owner_and_mode(path, entry)?;
    set_attributes(path, entry)?;
    set_times(path, entry.modified)
}

/// The order matters: changing the owner clears setuid, setgid and file capabilities.
fn set_owner_and_mode(path: &Path, entry: &Entry) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(entry.uid), Gid::from_raw(entry.gid));
    chownat(CWD, path, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW).map_err(|error| needs(error, "CAP_CHOWN"))?;
    if entry.kind == Kind::Symlink { Ok(()) } else { set_mode(path, entry.mode) }
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    Ok(chmodat(CWD, path, Mode::from_raw_mode(mode), AtFlags::empty())?)
}

fn set_attributes(path: &Path, entry: &Entry) -> io::Result<()> {
    for (name, value) in &entry.attributes {
        // These attributes would control overlayfs, which reads the layer's directory.
        if name.as_bytes().starts_with(b"trusted.overlay.") || name.as_bytes().starts_with(b"user.overlay.") {
            continue;
        }
        match lsetxattr(path, name, value, XattrFlags::empty()) {
            Ok(()) => {}
            // Ignores labels of security modules that this machine does not have, and user attributes on links.
            Err(Errno::OPNOTSUPP | Errno::PERM) if name != "security.capability" => {}
            Err(error) => return Err(invalid(format!("the attribute {name:?} cannot be set: {}", needs(error, "CAP_SETFCAP")))),
        }
    }
    Ok(())
}

fn set_times(path: &Path, time: Time) -> io::Result<()> {
    let time = Timespec { tv_sec: time.seconds, tv_nsec: time.nanoseconds.into() };
    Ok(utimensat(CWD, path, &Timestamps { last_access: time, last_modification: time }, AtFlags::SYMLINK_NOFOLLOW)?)
}

fn needs(error: Errno, capability: &str) -> io::Error {
    match error {
        Errno::PERM => io::Error::new(io::ErrorKind::PermissionDenied, format!("not permitted: it takes {capability}")),
        error => error.into(),
    }
}
