//! Temporary directories for downloads.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use pannier_util::random::random_u128;

/// A directory that is removed when this is dropped.
pub struct Scratch(PathBuf);

impl Scratch {
    pub fn create(parent: &Path) -> io::Result<Self> {
        let path = parent.join(format!("{:032x}", random_u128()));
        DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        Ok(Self(path))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = pannier_files::removal::remove_tree(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove a download; it is removed when the agent starts again");
        }
    }
}
