//! Checks the files of a commit: their number and size before they are written, and their kinds afterwards.

use std::ffi::OsStr;
use std::fs;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use super::checkout::cannot_write;
use super::{GitError, Remote};

const POINTER_START: &[u8] = b"version https://git-lfs.github.com/spec/";
const POINTER_SIZES: Range<u64> = 120..1024;

/// An entry whose content may be missing from the checkout.
pub(super) enum Suspect<'a> {
    Submodule(&'a Path),
    /// It has the size of a pointer of Git LFS.
    SmallFile(&'a Path),
}

/// Reads the output of `ls-tree -r -t -l -z`. A small pack can describe very many or very large files.
pub(super) fn check_limits<'a>(listing: &'a [u8], remote: &Remote) -> Result<Vec<Suspect<'a>>, GitError> {
    let mut suspects = Vec::new();
    let mut total: u64 = 0;
    for (index, entry) in listing.split(|byte| *byte == 0).enumerate() {
        let Some(tab) = entry.iter().position(|byte| *byte == b'\t') else { continue };
        let (facts, path) = (String::from_utf8_lossy(&entry[..tab]), Path::new(OsStr::from_bytes(&entry[tab + 1..])));
        let size = facts.rsplit(' ').next().and_then(|size| size.parse().ok()).unwrap_or(0);
        total = total.saturating_add(size);
        if total > remote.limits.size {
            return Err(remote.too_large());
        }
        if index >= remote.limits.files {
            return Err(GitError::TooManyFiles(remote.limits.files));
        }
        if facts.starts_with("160000") {
            suspects.push(Suspect::Submodule(path));
        } else if facts.starts_with("100") && POINTER_SIZES.contains(&size) {
            suspects.push(Suspect::SmallFile(path));
        }
    }
    Ok(suspects)
}

/// Checks that `path` is a directory with all its content. Pointers outside of it are removed, so that none is read as its file.
pub(super) fn check_content(root: &Path, path: &str, suspects: &[Suspect<'_>]) -> Result<(), GitError> {
    let written = root.join(path.trim_start_matches('/'));
    let resolved = fs::canonicalize(&written).ok().filter(|directory| directory.starts_with(root));
    let directory = resolved.as_ref().unwrap_or(&written);
    for suspect in suspects {
        match suspect {
            Suspect::Submodule(name) => {
                let submodule = root.join(name);
                if submodule.starts_with(directory) || directory.starts_with(&submodule) {
                    return Err(GitError::Submodule(name.display().to_string()));
                }
            }
            Suspect::SmallFile(name) => {
                let file = root.join(name);
                // A malformed tree can have a link and a file with one name.
                let is_plain = || fs::canonicalize(&file).is_ok_and(|real| real == file);
                if !is_plain() || !fs::read(&file).is_ok_and(|content| content.starts_with(POINTER_START)) {
                    continue;
                }
                if file.starts_with(directory) {
                    return Err(GitError::LargeFilePointer(name.display().to_string()));
                }
                fs::remove_file(&file).map_err(cannot_write)?;
            }
        }
    }
    // The error must not tell whether a path exists on the server.
    if resolved.is_some_and(|directory| directory.is_dir()) {
        return Ok(());
    }
    let has_link = written.ancestors().take_while(|part| *part != root).any(Path::is_symlink);
    Err(if has_link { GitError::BadLink(path.to_owned()) } else { GitError::NoDirectory(path.to_owned()) })
}
