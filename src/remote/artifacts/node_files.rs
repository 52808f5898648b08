//! Files of the node itself. The operator configures the allowed directories.

use std::fs::File;
use std::path::{Path, PathBuf};

use crate::error::Problem;
use pannier_files::confined::{self, Links};

/// Opens a file or directory. Links cannot lead out of the allowed directory.
pub fn open_allowed(allowed: &[PathBuf], path: &Path) -> Result<File, Problem> {
    let (dir, relative) = allowed.iter().find_map(|dir| Some((dir, path.strip_prefix(dir).ok()?))).ok_or_else(|| {
        Problem::Invalid(format!(
            "this node gives no files of {} to tasks; its configuration names the directories that it does (client.artifact.file_source_dirs)",
            path.display()
        ))
    })?;
    let opened = File::open(dir).and_then(|dir| confined::read(dir, relative, Links::Beneath));
    let file = opened.map_err(|error| Problem::Place(format!("{}: {error}", path.display())))?;
    match file.metadata() {
        Ok(found) if found.is_file() || found.is_dir() => Ok(file),
        _ => Err(Problem::Invalid(format!("{} is neither a file nor a directory", path.display()))),
    }
}
