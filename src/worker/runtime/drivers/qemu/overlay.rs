//! Keeps the changes of a disposable guest only as long as its image stays the same. On another image, they would be a corrupt disk.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Mutex;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;

use super::directory::Directory;
use super::disk::DiskError;
use super::files::{Files, OpenFile};
use super::{qcow2, sparse};
use crate::machine::guest::OVERLAY;
use pannier_util::sync::lock;

/// The file beside the overlay that describes its image.
const RECORD: &str = "base.json";

/// Ends a cycle of backing files.
const MAX_CHAIN: usize = 16;

const CACHE_LENGTH: usize = 32;

/// The images that were read last. Many guests start from the same one.
static CACHE: Mutex<Vec<Fingerprint>> = Mutex::new(Vec::new());

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint {
    /// While these stay the same, the content is not read again.
    stamps: Vec<Stamp>,
    digest: [u8; 32],
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Stamp {
    device: u64,
    inode: u64,
    length: u64,
    /// Seconds and nanoseconds.
    changed: (i64, i64),
}

/// Returns an image and its backing files, as far as the task may read them.
pub fn chain(image: &OpenFile, files: &mut Files<'_>) -> io::Result<Vec<File>> {
    let mut chain = vec![image.file.try_clone()?];
    let mut path = image.inside.clone();
    while chain.len() < MAX_CHAIN {
        let Some(name) = chain.last().and_then(qcow2::backing_file) else { break };
        path.pop();
        for part in &name {
            if part == ".." {
                path.pop();
            } else {
                path.push(part);
            }
        }
        // QEMU reports a missing file.
        let Ok(backing) = files.open("image_path", &path) else { break };
        chain.push(backing.file);
    }
    Ok(chain)
}

/// Removes an overlay that was made for another image than `chain` at `path`, and records this image. Returns whether it removed one.
pub fn discard_if_stale(dir: &Directory<'_>, path: &Path, chain: &[File], cancellation: &CancellationToken) -> Result<bool, DiskError> {
    let recorded: Option<Fingerprint> = dir.read(RECORD)?;
    let current = fingerprint(chain, recorded.as_ref(), cancellation)?;
    let mut is_stale = false;
    if let Some(overlay) = dir.find(OVERLAY)? {
        let has_same_content = match &recorded {
            Some(recorded) => recorded.digest == current.digest,
            None => is_newer(&overlay, chain)?,
        };
        is_stale = !has_same_content || qcow2::backing_file(&overlay).as_deref() != Some(path);
        // The overlay of a sticky disk may be from a task with another user.
        dir.give(&overlay)?;
    }
    if is_stale {
        dir.remove(OVERLAY)?;
    }
    if recorded.as_ref() != Some(&current) {
        dir.write(RECORD, &current)?;
    }
    Ok(is_stale)
}

fn fingerprint(chain: &[File], recorded: Option<&Fingerprint>, cancellation: &CancellationToken) -> io::Result<Fingerprint> {
    let mut stamps = Vec::new();
    for file in chain {
        let found = file.metadata()?;
        stamps.push(Stamp { device: found.dev(), inode: found.ino(), length: found.len(), changed: (found.ctime(), found.ctime_nsec()) });
    }
    let known = lock(&CACHE).iter().chain(recorded).find(|known| known.stamps == stamps).cloned();
    if let Some(known) = known {
        return Ok(known);
    }
    let mut hash = Sha256::new();
    for (file, stamp) in chain.iter().zip(&stamps) {
        hash.update(stamp.length.to_be_bytes());
        sparse::for_each_block(file, cancellation, |offset, block| {
            hash.update(offset.to_be_bytes());
            hash.update(block);
            Ok(())
        })?;
    }
    let fingerprint = Fingerprint { stamps, digest: hash.finalize().into() };
    let mut cache = lock(&CACHE);
    cache.insert(0, fingerprint.clone());
    cache.truncate(CACHE_LENGTH);
    Ok(fingerprint)
}

/// Whether an overlay was created after the last change of its image. Releases before 0.17 wrote no record.
fn is_newer(overlay: &File, chain: &[File]) -> io::Result<bool> {
    let own = overlay.metadata()?;
    let created = own.created().or_else(|_| own.modified())?;
    for file in chain {
        let image = file.metadata()?;
        if image.modified()? > created || image.created().is_ok_and(|time| time > created) {
            return Ok(false);
        }
    }
    Ok(true)
}
