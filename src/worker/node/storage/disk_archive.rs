//! The tar archive in which the data of an ended allocation goes to a user of the API.

use std::collections::HashMap;
use std::fs::{self, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use tar::{Builder, EntryType, Header};

use super::alloc_dir::SHARED;

/// A complete archive ends with this many zeros.
const END_LENGTH: usize = 1024;

/// After a failure, the last [`END_LENGTH`] bytes are this, the reason, and spaces.
const FAILED: &str = "failed: ";

/// Writes `alloc/data` and the `local` directories of all tasks below `root`. Leaves out sockets and devices, which have no content.
pub fn write(root: &Path, output: &mut impl Write) -> io::Result<()> {
    let mut archive = Builder::new(&mut *output);
    archive.follow_symlinks(false);
    let appended = append_all(&mut archive, root);
    // The builder always ends the archive as if it were complete.
    archive.into_inner()?;
    if let Err(error) = &appended {
        let mut end = format!("{FAILED}{error}").into_bytes();
        end.resize(END_LENGTH, b' ');
        output.write_all(&end)?;
    }
    output.flush().and(appended)
}

fn append_all(archive: &mut Builder<impl Write>, root: &Path) -> io::Result<()> {
    let about = |name: &Path, error: io::Error| io::Error::new(error.kind(), format!("{:.200}: {error}", name.to_string_lossy()));
    let mut rest = Vec::new();
    for entry in fs::read_dir(root).map_err(|error| about(root, error))? {
        let entry = entry?;
        let part = PathBuf::from(entry.file_name()).join(if entry.file_name() == SHARED { "data" } else { "local" });
        if entry.file_type()?.is_dir() && fs::symlink_metadata(root.join(&part)).is_ok_and(|found| found.is_dir()) {
            rest.push(part);
        }
    }
    // The first name of each file that has several, by its inode.
    let mut linked = HashMap::new();
    while let Some(name) = rest.pop() {
        let mut visit = || {
            let path = root.join(&name);
            let found = fs::symlink_metadata(&path)?;
            if found.is_dir() {
                for entry in fs::read_dir(&path)? {
                    rest.push(name.join(entry?.file_name()));
                }
            }
            let first = (found.is_file() && found.nlink() > 1).then(|| &*linked.entry(found.ino()).or_insert_with(|| name.clone()));
            append(archive, &path, &name, &found, first.filter(|first| **first != name))
        };
        visit().map_err(|error| about(&name, error))?;
    }
    Ok(())
}

fn append(archive: &mut Builder<impl Write>, path: &Path, name: &Path, found: &Metadata, same_as: Option<&PathBuf>) -> io::Result<()> {
    let kind = found.file_type();
    if kind.is_socket() || kind.is_block_device() || kind.is_char_device() {
        return Ok(());
    }
    // A header has only whole seconds since 1970.
    let nanoseconds = i128::from(found.mtime()) * 1_000_000_000 + i128::from(found.mtime_nsec());
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let time = format!("{sign}{}.{:09}", nanoseconds.abs() / 1_000_000_000, nanoseconds.abs() % 1_000_000_000);
    archive.append_pax_extensions([("mtime", time.as_bytes())])?;
    let mut header = Header::new_gnu();
    header.set_metadata(found);
    header.set_size(0);
    match same_as {
        Some(first) => {
            header.set_entry_type(EntryType::Link);
            archive.append_link(&mut header, name, first)
        }
        None if kind.is_fifo() => archive.append_data(&mut header, name, io::empty()),
        None => archive.append_path_with_name(path, name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_receiver_learns_of_a_failure() {
        let dir = tempfile::tempdir().unwrap();
        let mut archive = Vec::new();
        write(dir.path(), &mut archive).unwrap();
        assert!(archive.ends_with(&[0; END_LENGTH]));
        write(&dir.path().join("gone"), &mut archive).unwrap_err();
        let end = String::from_utf8_lossy(&archive[archive.len() - END_LENGTH..]);
        assert!(end.starts_with(FAILED) && end.contains("No such file"), "{end}");
    }
}
