//! Keeps layers from registries for other nodes, up to a size limit.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::{Blobs, CACHE, entries, hashed, link, touch};
use pannier_download::digest::Digest;
use pannier_files::room::{self, Kind, Registration};
use pannier_util::errors::OrLog as _;

/// Lets the owner of the disk delete the cached layers below `root`.
pub(super) fn register(root: PathBuf) -> Registration {
    room::register(Kind::Caches, root.join(CACHE), move |need| {
        cached_layers(&root).into_iter().take_while(|_| !need.is_met()).try_for_each(|(_, _, path)| fs::remove_file(path))
    })
}

/// The time of use, the size and the path of each layer, the least recently used first.
fn cached_layers(root: &Path) -> Vec<(SystemTime, u64, PathBuf)> {
    let describe = |path: PathBuf| fs::metadata(&path).ok().and_then(|file| Some((file.modified().ok()?, file.len(), path)));
    let mut layers: Vec<_> = entries(&root.join(CACHE)).filter_map(describe).collect();
    layers.sort();
    layers
}

impl Blobs {
    /// Whether this node exchanges layers of registries with others.
    pub(crate) fn shares_layers(&self) -> bool {
        self.cache_limit > 0 && self.peers.get().is_some()
    }

    /// A layer that was pulled from `repository`.
    pub fn open_cached(&self, repository: &str, digest: Digest) -> Option<File> {
        touch(&self.cache_path(repository, digest)).ok()
    }

    /// Also removes the deltas for other nodes.
    pub fn clear_cache(&self) {
        self.trim_cache(0);
        self.outbox.clear();
    }

    /// Adds a verified download.
    pub(crate) fn add_to_cache(&self, repository: &str, digest: Digest, download: &Path, size: u64) {
        if size > self.cache_limit {
            return;
        }
        if let Err(error) = link(download, &self.cache_path(repository, digest)) {
            tracing::warn!(%error, "cannot keep a layer for other nodes");
        }
        self.trim_cache(self.cache_limit);
    }

    pub(super) fn remove_from_cache(&self, repository: &str, digest: Digest) {
        fs::remove_file(self.cache_path(repository, digest)).or_log();
    }

    /// Removes layers until the rest fits into `limit`, beginning with the least recently used.
    pub(super) fn trim_cache(&self, limit: u64) {
        let mut total = 0;
        for (_, size, path) in cached_layers(&self.root).into_iter().rev() {
            total += size;
            if total > limit {
                // Another pull may have removed it.
                fs::remove_file(path).or_log();
            }
        }
    }

    fn cache_path(&self, repository: &str, digest: Digest) -> PathBuf {
        self.root.join(CACHE).join(format!("{}-{}", hashed(repository), digest.hex()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn the_cache_keeps_the_newest_layers_that_fit_and_only_for_their_repository() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = Blobs::new(directory.path().join("blobs"), 25);
        let digests = [(1, 10), (2, 10), (3, 10), (4, 30)].map(|(number, size)| {
            let (path, content) = (directory.path().join(number.to_string()), vec![number; size]);
            fs::write(&path, &content).unwrap();
            File::open(&path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(number.into())).unwrap();
            blobs.add_to_cache("lab/a", Digest::of(&content), &path, size as u64);
            Digest::of(&content)
        });
        assert_eq!(digests.map(|digest| blobs.open_cached("lab/a", digest).is_some()), [false, true, true, false]);
        assert!(blobs.open_cached("lab/b", digests[2]).is_none());
    }
}
