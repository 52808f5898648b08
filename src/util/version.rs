//! The version of this build.

/// The release's number.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The release of Nomad that pannier is compatible with. Jobspecs have constraints on it, and clients enable features by it.
pub const NOMAD_VERSION: &str = "1.9.0";
