//! The content of a directory as a tar archive, with owners, permissions and times.

use std::fs::{self, Metadata, Permissions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use pannier_util::errors::root_cause;

/// File times advance in steps of up to 10 ms. After this pause, each further write changes the time of its file.
const TIME_STEP: Duration = Duration::from_millis(20);

/// They end a failed archive, so that the next program in a pipe does not take it for a complete one.
const INVALID_HEADERS: [u8; 1024] = [b'!'; 1024];

const CHANGED: &str =
    "the files have changed while they were read, so the copy would not show one moment. Stop the program that writes them";

/// The directory itself is the entry `.`. Links are not followed. Sockets, pipes and devices have no content, and are left out.
///
/// # Errors
/// Also if anything in the directory changes meanwhile, because such a copy of a database is damaged.
#[expect(clippy::disallowed_methods, reason = "it blocks anyway, and no event tells that the time of files has advanced")]
pub fn write(directory: &Path, output: &mut dyn Write) -> io::Result<()> {
    let before = fingerprint(directory)?;
    std::thread::sleep(TIME_STEP);
    let mut archive = tar::Builder::new(output);
    archive.follow_symlinks(false);
    let written = walk(directory, &mut |name, _| archive.append_path_with_name(directory.join(name), name));
    let error = match written.and_then(|()| fingerprint(directory)) {
        Ok(after) if after == before => return archive.into_inner()?.flush(),
        Ok(_) => io::Error::other(CHANGED),
        Err(error) => error,
    };
    let _ = archive.get_mut().write_all(&INVALID_HEADERS);
    Err(error)
}

/// A number that changes with each write, rename or removal in the directory.
fn fingerprint(directory: &Path) -> io::Result<u64> {
    let mut sum = 0_u64;
    walk(directory, &mut |name, found| {
        let mut hasher = DefaultHasher::new();
        (name, found.ino(), found.len(), found.ctime(), found.ctime_nsec()).hash(&mut hasher);
        sum = sum.wrapping_add(hasher.finish());
        Ok(())
    })?;
    Ok(sum)
}

/// Visits each file, directory and link with its name below `directory`.
fn walk(directory: &Path, visit: &mut dyn FnMut(&Path, &Metadata) -> io::Result<()>) -> io::Result<()> {
    let mut open = vec![PathBuf::from(".")];
    while let Some(name) = open.pop() {
        let path = directory.join(&name);
        let about = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound if name != Path::new(".") => io::Error::other(CHANGED),
            kind => io::Error::new(kind, format!("{name:?}: {error}")),
        };
        let found = fs::symlink_metadata(&path).map_err(about)?;
        if found.is_file() || found.is_dir() || found.is_symlink() {
            visit(&name, &found).map_err(about)?;
        }
        if found.is_dir() {
            for entry in fs::read_dir(&path).map_err(about)? {
                open.push(name.join(entry?.file_name()));
            }
        }
    }
    Ok(())
}

/// Follows an archive. The crate `tar` would take an end of the input between two files for the end of the archive.
struct MissingEnd;

impl Read for MissingEnd {
    fn read(&mut self, _buffer: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the archive is incomplete"))
    }
}

/// Only root can keep the owners.
pub fn read(input: &mut dyn Read, directory: &Path, keeps_owners: bool) -> io::Result<()> {
    let mut archive = tar::Archive::new(input.chain(MissingEnd));
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(keeps_owners);
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let (name, header) = (entry.path()?.into_owned(), entry.header().clone());
        if name.components().all(|part| part == Component::CurDir) {
            if keeps_owners {
                chown(directory, header.uid()?.try_into().ok(), header.gid()?.try_into().ok())?;
            }
            directories.push((directory.to_owned(), header.mode()?));
        } else if matches!(header.entry_type(), tar::EntryType::Fifo | tar::EntryType::Char | tar::EntryType::Block) {
            // It would become an ordinary file.
        } else if !entry.unpack_in(directory).map_err(|error| io::Error::other(format!("{name:?}: {}", root_cause(&error))))? {
            return Err(io::Error::other(format!("{name:?} leads out of the directory")));
        } else if header.entry_type().is_dir() && !keeps_owners && name.is_relative() {
            // Without root, a directory must be writable until it has its files.
            fs::set_permissions(directory.join(&name), Permissions::from_mode(0o700))?;
            directories.push((directory.join(name), header.mode()?));
        }
    }
    directories.into_iter().rev().try_for_each(|(path, mode)| fs::set_permissions(path, Permissions::from_mode(mode & 0o7777)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changes the directory when the first bytes of the archive arrive.
    struct Disturbing<F>(Option<F>, Vec<u8>);

    impl<F: FnOnce() -> io::Result<()>> Write for Disturbing<F> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.take().map_or(Ok(()), |change| change())?;
            self.1.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn an_archive_that_is_cut_between_two_files_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("table"), "rows").unwrap();
        let mut archive = Vec::new();
        write(directory.path(), &mut archive).unwrap();
        let read_first = |bytes: usize| read(&mut &archive[..bytes], tempfile::tempdir().unwrap().path(), false);
        read_first(archive.len()).unwrap();
        // Two empty blocks mark the end.
        assert_eq!(read_first(archive.len() - 1024).unwrap_err().to_string(), "the archive is incomplete");
    }

    #[test]
    fn a_directory_that_changes_while_it_is_read_gives_no_archive() {
        let archive_with = |change: fn(&Path) -> io::Result<()>| {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("table");
            fs::write(&file, "old").unwrap();
            let mut output = Disturbing(Some(|| change(&file)), Vec::new());
            let written = write(directory.path(), &mut output).map_err(|error| error.to_string());
            let is_accepted = read(&mut output.1.as_slice(), tempfile::tempdir().unwrap().path(), false).is_ok();
            assert_eq!(is_accepted, written.is_ok());
            written
        };
        assert_eq!(archive_with(|file| fs::read(file).map(drop)), Ok(()));
        assert_eq!(archive_with(|file| fs::write(file, "new")), Err(CHANGED.to_owned()));
        assert_eq!(archive_with(|file| fs::remove_file(file)), Err(CHANGED.to_owned()));
        assert_eq!(archive_with(|file| fs::write(file.with_extension("log"), "")), Err(CHANGED.to_owned()));
    }
}
