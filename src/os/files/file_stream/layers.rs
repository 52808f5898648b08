//! Sends the files of a container that does not run. Nothing is mounted: its layers are merged by the rules of overlayfs.
//!
//! The kernel follows no link here, because other containers may change a volume meanwhile. Links are resolved in the container's paths.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, readlinkat};
use nix::sys::stat::Mode;
use nix::sys::statfs::{PROC_SUPER_MAGIC, SYSFS_MAGIC, fstatfs};

use super::{DIRECTORY, LINK, Sender, at, below};
use crate::confined::{self, Links};

/// The limit of Linux for one path.
const MAX_LINKS: usize = 40;

const OPAQUE: &str = "trusted.overlay.opaque";
/// Some kernels record a renamed directory or a changed owner this way, and leave the content in a lower layer.
const REFERENCES: [&str; 2] = ["trusted.overlay.redirect", "trusted.overlay.metacopy"];

/// The file system of a container. All paths are absolute, and those of the machine contain no link.
pub struct Layers {
    /// The topmost first.
    pub layers: Vec<PathBuf>,
    /// The path in the container, and its source. `None`: it existed only while the container ran.
    pub mounts: Vec<(PathBuf, Option<PathBuf>)>,
}

struct Entry {
    /// In the container.
    path: PathBuf,
    /// On the machine, the topmost first. Only a directory has several, and only a mount without a source has none.
    places: Vec<PathBuf>,
}

impl Layers {
    /// Writes the stream for `source` and everything below it. Returns the paths that were left out.
    pub fn send(&self, source: &Path, output: &mut dyn Write) -> io::Result<Vec<PathBuf>> {
        // The runtime follows the links in the target of a mount, such as from `/var/run` to `/run`.
        let mut resolved = Self { layers: self.layers.clone(), mounts: Vec::new() };
        for (target, mounted) in &self.mounts {
            let real_target = resolved.resolve(target).map_or_else(|_| target.clone(), |entry| entry.path);
            resolved.mounts.push((real_target, mounted.clone()));
        }
        resolved.send_tree(source, output)
    }

    fn send_tree(&self, source: &Path, output: &mut dyn Write) -> io::Result<Vec<PathBuf>> {
        let root = self.resolve(source).map_err(|error| at(source, &error))?;
        if root.places.is_empty() {
            return Err(io::Error::other(format!("{source:?} exists only while the container runs")));
        }
        let mut sender = Sender::new(source, output);
        let mut waiting = vec![(PathBuf::new(), root)];
        while let Some((path, entry)) = waiting.pop() {
            let children = self.send_entry(&mut sender, &path, &entry).map_err(|error| at(&entry.path, &error))?;
            waiting.extend(children.into_iter().map(|(name, child)| (path.join(name), child)));
        }
        sender.finish()
    }

    /// Returns the entries of a directory.
    fn send_entry(&self, sender: &mut Sender<'_>, path: &Path, entry: &Entry) -> io::Result<Vec<(OsString, Entry)>> {
        let mut children = Vec::new();
        match entry.places.first().map(|place| examine(place).map(|found| (place, found))).transpose()? {
            Some((_, found)) if found.is_dir() => {
                sender.head(DIRECTORY, found.mode(), path)?;
                for name in names(entry)? {
                    children.extend(self.child(entry, &name)?.map(|child| (name, child)));
                }
            }
            Some((place, found)) if found.is_symlink() => {
                let target = link_target(place)?;
                sender.head(LINK, found.mode(), path)?;
                sender.piece(target.as_os_str().as_bytes())?;
            }
            Some((place, found)) if found.is_file() => {
                let file = read(place)?;
                sender.file(path, &file, &file.metadata()?)?;
            }
            _ => sender.skipped.push(below(sender.root, path)),
        }
        Ok(children)
    }

    /// Follows links as the container would: `/` is its root, and `..` ends there.
    fn resolve(&self, path: &Path) -> io::Result<Entry> {
        let reversed = |path: &Path| path.iter().rev().map(OsStr::to_owned).collect::<Vec<_>>();
        let root = Entry { path: "/".into(), places: self.layers.clone() };
        let mut ancestors: Vec<Entry> = Vec::new();
        let mut names = reversed(path);
        let mut links = 0;
        while let Some(name) = names.pop() {
            match name.as_bytes() {
                b"." => {}
                b"/" => ancestors.clear(),
                b".." => ancestors.truncate(ancestors.len().saturating_sub(1)),
                _ => {
                    let child = self.child(ancestors.last().unwrap_or(&root), &name)?.ok_or(Errno::ENOENT)?;
                    match child.places.first() {
                        Some(place) if examine(place)?.is_symlink() => {
                            names.extend(reversed(&link_target(place)?));
                            links += 1;
                        }
                        _ => ancestors.push(child),
                    }
                }
            }
            if links > MAX_LINKS {
                return Err(Errno::ELOOP.into());
            }
        }
        Ok(ancestors.pop().unwrap_or(root))
    }

    fn child(&self, parent: &Entry, name: &OsStr) -> io::Result<Option<Entry>> {
        let path = parent.path.join(name);
        if let Some((_, source)) = self.mounts.iter().rfind(|(target, _)| *target == path) {
            let places = source.iter().filter(|source| source.exists()).cloned().collect();
            return Ok(Some(Entry { path, places }));
        }
        let mut places = Vec::new();
        for place in parent.places.iter().map(|directory| directory.join(name)) {
            let found = match examine(&place) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                other => other?,
            };
            let is_whiteout = found.file_type().is_char_device() && found.rdev() == 0;
            if is_whiteout || !(found.is_dir() || places.is_empty()) {
                break;
            }
            let hides_lower_layers = !found.is_dir() || attribute(&read(&place)?, OPAQUE) == Some(b'y');
            places.push(place);
            if hides_lower_layers {
                break;
            }
        }
        Ok((!places.is_empty()).then_some(Entry { path, places }))
    }
}

/// The names in all layers of a directory, with those that are deleted.
fn names(directory: &Entry) -> io::Result<BTreeSet<OsString>> {
    let mut names = BTreeSet::new();
    for place in &directory.places {
        for entry in rustix::fs::Dir::read_from(read(place)?)? {
            names.insert(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned());
        }
    }
    names.retain(|name| !matches!(name.as_bytes(), b"." | b".."));
    Ok(names)
}

fn open(place: &Path, flags: OFlag) -> io::Result<File> {
    let relative = place.strip_prefix("/").map_err(io::Error::other)?;
    Ok(confined::open_at(File::open("/")?, relative, flags | OFlag::O_NOFOLLOW, Mode::empty(), Links::Refused)?.into())
}

fn examine(place: &Path) -> io::Result<Metadata> {
    open(place, OFlag::O_PATH)?.metadata()
}

fn link_target(place: &Path) -> io::Result<PathBuf> {
    Ok(readlinkat(open(place, OFlag::O_PATH)?, "")?.into())
}

/// Opens a file or directory.
fn read(place: &Path) -> io::Result<File> {
    let file = open(place, OFlag::O_RDONLY | OFlag::O_NONBLOCK)?;
    // The kernel would show the agent more than the container.
    let is_of_kernel = [PROC_SUPER_MAGIC, SYSFS_MAGIC].contains(&fstatfs(&file)?.filesystem_type());
    if is_of_kernel || REFERENCES.iter().any(|name| attribute(&file, name).is_some()) {
        return Err(io::Error::other("it can be copied only while the container runs"));
    }
    Ok(file)
}

/// The first byte of an extended attribute.
fn attribute(file: &File, name: &str) -> Option<u8> {
    let mut value = [0_u8; 1024];
    rustix::fs::fgetxattr(file, name, &mut value[..]).ok()?;
    Some(value[0])
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::file_stream::{Trust, receive};

    #[test]
    fn layers_and_mounts_are_merged_and_links_stay_inside() {
        let temporary = tempfile::tempdir().unwrap();
        let base = temporary.path().canonicalize().unwrap();
        for name in ["upper/app/both", "lower/app/both", "lower/app/old", "lower/app/data/hidden", "volume/row", "outside"] {
            fs::create_dir_all(base.join(name).parent().unwrap()).unwrap();
            fs::write(base.join(name), name).unwrap();
        }
        symlink(base.join("outside"), base.join("upper/absolute")).unwrap();
        symlink("../outside", base.join("upper/relative")).unwrap();
        symlink("/../app", base.join("upper/inside")).unwrap();
        symlink("loop", base.join("upper/loop")).unwrap();
        let mounts = vec![("/app/data".into(), Some(base.join("volume")))];
        let layers = Layers { layers: vec![base.join("upper"), base.join("lower")], mounts };

        let mut stream = Vec::new();
        layers.send(Path::new("/inside/."), &mut stream).unwrap();
        receive(&mut stream.as_slice(), &base.join("copy"), Trust::None).unwrap();
        let copied = ["both", "old", "data/row", "data/hidden"].map(|name| fs::read_to_string(base.join("copy").join(name)).ok());
        assert_eq!(copied.each_ref().map(Option::as_deref), [Some("upper/app/both"), Some("lower/app/old"), Some("volume/row"), None]);
        for source in ["/absolute", "/relative", "/../outside", "/loop"] {
            assert!(layers.send(Path::new(source), &mut Vec::new()).is_err(), "{source}");
        }
    }
}
