//! The version of this build.

use std::fmt;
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

/// A version of pannier, by its second number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u32);

impl Release {
    /// The oldest release that works together with this one.
    pub const PREVIOUS: Self = Self(18);

    /// The release of this build.
    pub fn current() -> Self {
        Self::parse(VERSION).expect("the version of the package begins with `0.`")
    }

    /// Reads a text such as `0.17` or `0.17.0+1a2b3c4`.
    pub fn parse(version: &str) -> Option<Self> {
        let second_number = version.strip_prefix("0.")?.split('.').next()?;
        second_number.parse().ok().map(Self)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0.{}", self.0)
    }
}
