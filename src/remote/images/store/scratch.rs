//! Temporary directories for unfinished work.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// A new directory. Dropping this removes it, unless it was moved away.
#[derive(Debug)]
pub struct Scratch(PathBuf);

static NEXT: AtomicU64 = AtomicU64::new(0);

impl Scratch {
    /// Returns an unused path in `parent`. A counter is sufficient, since only this process uses the store and clears it when it starts.
    pub fn reserve(parent: &Path) -> Self {
        Self(parent.join(NEXT.fetch_add(1, Ordering::Relaxed).to_string()))
    }

    pub fn create(parent: &Path) -> io::Result<Self> {
        let scratch = Self::reserve(parent);
        fs::create_dir(&scratch.0)?;
        Ok(scratch)
    }

    /// Removes the directory now, not in the background.
    pub fn remove(self) -> io::Result<()> {
        pannier_files::removal::remove_tree(&self.0)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        let remove = move || match pannier_files::removal::remove_tree(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, path = %path.display(), "cannot remove an unfinished image layer; it is removed when the agent starts again");
            }
            _ => {}
        };
        // In the background, since a layer may have very many files.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}
