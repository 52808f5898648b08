//! The version of this build.

use std::sync::OnceLock;

/// The release's number.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

static BUILD: OnceLock<&str> = OnceLock::new();

/// The release's number with the commit that the program was built from, if that is known: `0.4.0+1a2b3c4`.
pub fn build() -> &'static str {
    BUILD.get().unwrap_or(&VERSION)
}

/// Sets the result of [`build`]. Only the program's own crate knows the commit, so that a new commit does not rebuild the others.
pub fn set_build(build: &'static str) {
    let _ = BUILD.set(build);
}

/// The release of Nomad that pannier is compatible with. Jobspecs have constraints on it, and clients enable features by it.
pub const NOMAD_VERSION: &str = "1.10.0";
