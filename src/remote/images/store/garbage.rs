//! Removes unused images and layers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pannier_util::clock::Timestamp;

use super::index::Record;
use super::{ImageStore, LAYERS, LayerId, Scratch, Shared};
use crate::error::ImageError;
use crate::reference::Reference;
use pannier_download::digest::Digest;
use pannier_files::room::{ABANDONED_AFTER, Need};

/// How long partial downloads are kept after their last change.
const KEEP_DOWNLOADS: Duration = Duration::from_secs(7 * 24 * 3600);

/// A full disk ends tasks, and refuses the download of their images. So for this long after its use, an image that no other of its
/// repository has replaced is removed only for another image.
const RESTART_TIME: Duration = Duration::from_secs(600);

/// The time of the last use of an image that is still in use. So the disk is written only when a use begins or ends, and a use that a
/// power cut has ended counts until the next start.
const STILL_USED: SystemTime = UNIX_EPOCH;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Removed {
    pub images: Vec<Digest>,
    pub layers: usize,
}

impl ImageStore {
    /// Removes images that were not used for `keep_for`. Images in `in_use`, and those with an existing [`Image`](super::Image), are kept.
    pub async fn remove_unused(&self, in_use: &BTreeSet<Digest>, keep_for: Duration) -> Result<Removed, ImageError> {
        let shared = Arc::clone(&self.shared);
        let in_use = in_use.clone();
        let error = |reason: String| ImageError::Store { root: self.shared.root.clone(), reason };
        let removed = tokio::task::spawn_blocking(move || remove_unused(&shared, &in_use, keep_for));
        removed.await.map_err(|fault| error(fault.to_string()))?.map_err(|fault| error(fault.to_string()))
    }

    /// Removes unused images of any age until `need` is met, beginning with the least recently used. Blocks.
    pub fn make_room(&self, in_use: &BTreeSet<Digest>, need: &Need<'_>) -> io::Result<Removed> {
        let shared = &*self.shared;
        let now = now();
        let unused = unused(shared, in_use, Duration::MAX, now)?;
        let names = self.names();
        let is_unused = |image: Digest| unused.iter().any(|(_, digest)| *digest == image);
        let used_repositories: BTreeSet<_> =
            names.iter().filter(|(_, image)| !is_unused(**image)).filter_map(|(name, _)| repository_of(name)).collect();
        let is_replaced = |digest: Digest| {
            let own = names.iter().filter(|(_, image)| **image == digest);
            own.filter_map(|(name, _)| repository_of(name)).any(|repository| used_repositories.contains(&repository))
        };
        let is_for_image = need.path.starts_with(&shared.root);
        let mut removed = Removed { images: Vec::new(), layers: remove_layers(shared)? };
        for &(last_used, digest) in &unused {
            if need.is_met() {
                break;
            }
            let may_start_again = now.duration_since(last_used).unwrap_or_default() < RESTART_TIME && !is_replaced(digest);
            if (is_for_image || !may_start_again) && remove(shared, digest)? {
                removed.images.push(digest);
                removed.layers += remove_layers(shared)?;
            }
        }
        Ok(removed)
    }

    /// The directories of the layers that only unused images have.
    pub fn unused_layers(&self, in_use: &BTreeSet<Digest>) -> Vec<PathBuf> {
        let index = self.shared.index();
        let used = index.images().filter(|record| is_used(record, in_use));
        let needed: BTreeSet<&LayerId> = used.flat_map(|record| &record.layers).collect();
        index.layers().iter().filter(|layer| !needed.contains(layer)).map(|layer| self.shared.layers.path(layer)).collect()
    }

    /// Removes what failed pulls have left, until `need` is met. Blocks.
    pub fn remove_unfinished(&self, need: &Need<'_>) -> io::Result<()> {
        let shared = &*self.shared;
        // A refused image asks again while it waits, and must not get the room of its own layers.
        if need.path.starts_with(&shared.root) {
            return remove_downloads(shared, Duration::ZERO, || need.is_met());
        }
        shared.layers.release_refused(ABANDONED_AFTER);
        remove_layers(shared)?;
        remove_downloads(shared, ABANDONED_AFTER, || need.is_met())
    }

    /// The downloads and the layers that belong to no image yet.
    pub fn unfinished_files(&self) -> Vec<PathBuf> {
        let of_images: BTreeSet<PathBuf> = self.shared.index().layers().iter().map(|layer| self.shared.layers.path(layer)).collect();
        let layers = std::fs::read_dir(self.shared.root.join(LAYERS)).into_iter().flatten().flatten().map(|entry| entry.path());
        layers.filter(|layer| !of_images.contains(layer)).chain([self.shared.root.join("downloads")]).collect()
    }

    /// The image of each name. Unlike a lookup, this does not count as a use.
    pub fn names(&self) -> BTreeMap<String, Digest> {
        let index = self.shared.index();
        let mut names = BTreeMap::new();
        for record in index.images() {
            names.extend(self.shared.image(&index, record).names.iter().map(|name| (name.clone(), record.digest)));
        }
        names
    }
}

fn repository_of(name: &str) -> Option<String> {
    let name: Reference = name.parse().ok()?;
    Some(format!("{}/{}", name.registry(), name.repository()))
}

fn remove_unused(shared: &Shared, in_use: &BTreeSet<Digest>, keep_for: Duration) -> io::Result<Removed> {
    let now = now();
    let age = |time: SystemTime| now.duration_since(time).unwrap_or_default();
    let mut removed = Removed::default();
    for (last_used, digest) in unused(shared, in_use, keep_for, now)? {
        if age(last_used) >= keep_for && remove(shared, digest)? {
            removed.images.push(digest);
        }
    }
    let keep_downloads = if keep_for.is_zero() { keep_for } else { KEEP_DOWNLOADS };
    shared.layers.release_refused(keep_downloads);
    removed.layers = remove_layers(shared)?;
    remove_downloads(shared, keep_downloads, || false)?;
    Ok(removed)
}

/// Removes what failed pulls have left, if it has not changed for `keep_for`, until `is_enough`.
fn remove_downloads(shared: &Shared, keep_for: Duration, is_enough: impl Fn() -> bool) -> io::Result<()> {
    for entry in std::fs::read_dir(shared.root.join("downloads"))?.take_while(|_| !is_enough()) {
        let entry = entry?;
        if now().duration_since(entry.metadata()?.modified()?).unwrap_or_default() >= keep_for {
            shared.layers.remove_unclaimed_download(&entry.path())?;
        }
    }
    Ok(())
}

/// The unused images, the least recently used first. Records the uses that have begun or ended.
fn unused(shared: &Shared, in_use: &BTreeSet<Digest>, keep_for: Duration, now: SystemTime) -> io::Result<Vec<(SystemTime, Digest)>> {
    // A call that only makes room names fewer images than are in use.
    let ends_uses = keep_for < Duration::MAX;
    let index = shared.index();
    let mut unused = Vec::new();
    for record in index.images() {
        let last_used = index.last_used(record.digest)?;
        match (is_used(record, in_use), last_used == STILL_USED) {
            (true, true) => {}
            (true, false) => index.touch(record.digest, STILL_USED)?,
            (false, true) => {
                if ends_uses {
                    index.touch(record.digest, now)?;
                }
                unused.push((now, record.digest));
            }
            (false, false) => unused.push((last_used, record.digest)),
        }
    }
    unused.sort();
    Ok(unused)
}

fn is_used(record: &Arc<Record>, in_use: &BTreeSet<Digest>) -> bool {
    in_use.contains(&record.digest) || Arc::strong_count(record) > 1
}

/// Removes an image. Returns false if it is in use again.
fn remove(shared: &Shared, digest: Digest) -> io::Result<bool> {
    let mut index = shared.index();
    let is_free = index.images().any(|record| record.digest == digest && Arc::strong_count(record) == 1);
    if is_free {
        index.remove(digest)?;
    }
    Ok(is_free)
}

/// Removes unused layers. Returns their number.
fn remove_layers(shared: &Shared) -> io::Result<usize> {
    let removed = {
        // The index stays locked: otherwise an image that is added now could lose its layers.
        let index = shared.index();
        shared.layers.take_others(&index.layers())?
    };
    let count = removed.len();
    removed.into_iter().try_for_each(Scratch::remove)?;
    Ok(count)
}

/// The current time as a file time.
pub(crate) fn now() -> SystemTime {
    UNIX_EPOCH + Timestamp::now().since(Timestamp::default())
}

#[cfg(test)]
#[path = "garbage_tests.rs"]
mod tests;
