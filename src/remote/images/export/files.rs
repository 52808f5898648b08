//! The files of an archive or a directory, read in place.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use crate::unpack::compression::decompress;
use pannier_util::random::random_u128;

/// How many links may lead to a file.
const MAX_LINKS: usize = 8;

pub enum Files {
    Directory(PathBuf),
    Archive(BTreeMap<PathBuf, Entry>),
}

pub enum Entry {
    File(Section),
    Link(PathBuf),
}

/// A range of a file. Reading consumes it.
#[derive(Clone)]
pub struct Section {
    file: Arc<File>,
    offset: u64,
    pub length: u64,
}

impl Read for Section {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len().min(usize::try_from(self.length).unwrap_or(usize::MAX));
        let count = self.file.read_at(&mut buffer[..wanted], self.offset)?;
        self.offset += count as u64;
        self.length -= count as u64;
        Ok(count)
    }
}

impl Files {
    pub fn of_path(path: &Path) -> io::Result<Self> {
        if path.is_dir() {
            return Ok(Self::Directory(path.to_owned()));
        }
        let mut file = File::open(path)?;
        let mut magic = [0; 5];
        let is_plain_tar = file.read_exact_at(&mut magic, 257).is_ok() && &magic == b"ustar";
        if is_plain_tar { Self::of_tar(file) } else { Self::of_stream(&mut file) }
    }

    /// The list of images is usually at the end of an archive, so a stream is first written to a temporary file without a name.
    pub fn of_stream(stream: &mut dyn Read) -> io::Result<Self> {
        let path = std::env::temp_dir().join(format!("pannier-image-{:x}", random_u128()));
        let explain = |error: io::Error| io::Error::other(format!("{error}; TMPDIR names the directory for a temporary copy"));
        let mut file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path).map_err(explain)?;
        fs::remove_file(&path)?;
        let copied = io::copy(&mut decompress(stream)?, &mut file);
        copied.map_err(|error| if error.kind() == io::ErrorKind::StorageFull { explain(error) } else { error })?;
        file.rewind()?;
        Self::of_tar(file)
    }

    fn of_tar(file: File) -> io::Result<Self> {
        let size = file.metadata()?.len();
        let file = Arc::new(file);
        let damaged = |_| io::Error::other("it is no tar archive, or it is incomplete");
        let mut entries = BTreeMap::new();
        let mut archive = tar::Archive::new(&*file);
        for entry in archive.entries_with_seek()? {
            let entry = entry.map_err(damaged)?;
            let (path, kind) = (normalize(&entry.path()?), entry.header().entry_type());
            let (offset, length) = (entry.raw_file_position(), entry.size());
            if offset.saturating_add(length) > size {
                return Err(io::Error::other(format!("it is incomplete: it ends within {path:?}")));
            }
            let found = match entry.link_name()? {
                Some(target) if kind.is_symlink() => Entry::Link(normalize(&path.join("..").join(target))),
                Some(target) if kind.is_hard_link() => Entry::Link(normalize(&target)),
                _ if kind.is_file() => Entry::File(Section { file: Arc::clone(&file), offset, length }),
                _ => continue,
            };
            entries.insert(path, found);
        }
        Ok(Self::Archive(entries))
    }

    pub fn open(&self, path: &str) -> Option<Section> {
        let path = normalize(Path::new(path));
        match self {
            Self::Directory(root) => {
                let path = root.join(path);
                let length = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?.len();
                Some(Section { file: Arc::new(File::open(path).ok()?), offset: 0, length })
            }
            Self::Archive(entries) => {
                let mut path = &path;
                for _ in 0..=MAX_LINKS {
                    match entries.get(path)? {
                        Entry::File(section) => return Some(section.clone()),
                        Entry::Link(target) => path = target,
                    }
                }
                None
            }
        }
    }
}

/// A relative path without `.` and `..`.
fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir => drop(normal.pop()),
            _ => {}
        }
    }
    normal
}
