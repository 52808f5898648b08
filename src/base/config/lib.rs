//! Reads the files that users write, in HCL, JSON and YAML, and reports problems with their positions. It knows nothing of jobs.
//!
//! | module | what |
//! |---|---|
//! | [`ConfigText`] | the agent's configuration and small specifications: HCL without expressions, or JSON |
//! | [`tree`], [`json`] | values with their positions, and the JSON parser for them |
//! | [`yaml`] | YAML, into a value type of the caller |
//! | [`reading`] | JSON values into Rust types |
//! | [`diagnostic`] | problems as data, and their output in a terminal |

pub mod diagnostic;
mod hcl;
pub mod json;
pub mod reading;
mod text;
pub mod tree;
mod value_reader;
pub mod yaml;

pub use self::diagnostic::{Diagnostic, Severity};
pub use self::text::{ConfigText, config_from_hcl};

/// The largest file that is parsed, in bytes. Jobspecs have a lower limit.
pub const MAX_FILE_SIZE: usize = 8 << 20;
