//! Finds programs of the machine.

use std::env;
use std::ffi::OsStr;
use std::path::PathBuf;

/// Searches `PATH`, and the directories for root's programs, which the `PATH` of a service often lacks.
pub fn find(name: &str) -> Option<PathBuf> {
    in_path(name).or_else(|| all("/usr/sbin:/sbin:/usr/local/sbin".as_ref(), name).next())
}

/// Searches only `PATH`.
pub fn in_path(name: &str) -> Option<PathBuf> {
    all(&env::var_os("PATH")?, name).next()
}

/// The files of this name in a list of directories like `PATH`.
pub fn all(directories: &OsStr, name: &str) -> impl Iterator<Item = PathBuf> {
    env::split_paths(directories).map(move |directory| directory.join(name)).filter(|program| program.is_file())
}
