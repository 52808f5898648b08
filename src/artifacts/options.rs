//! The operator's settings for artifacts: `client { artifact { ... } }`.

use std::path::PathBuf;
use std::time::Duration;

use pannier_util::settings;
use pannier_util::settings::absolute_paths;

const HALF_AN_HOUR: Duration = Duration::from_secs(30 * 60);

settings! {
    /// Names and defaults are Nomad's, except for `file_source_dirs`.
    pub struct ArtifactOptions {
        /// Time limit for an HTTP download.
        pub http_read_timeout: Duration = HALF_AN_HOUR;
        /// Maximum size of an HTTP download; by default `100GB`.
        pub http_max_size: u64 = 100_000_000_000, from parse_size;
        /// Time limit for `git`.
        pub git_timeout: Duration = HALF_AN_HOUR;
        /// Time limit for a download from S3.
        pub s3_timeout: Duration = HALF_AN_HOUR;
        /// Maximum size of an unpacked archive; by default `100GB`.
        pub decompression_size_limit: u64 = 100_000_000_000, from parse_size;
        /// Maximum number of entries in an archive.
        pub decompression_file_count_limit: u64 = 4096;
        /// Variables of the agent's environment for `git` and S3, such as `A,B`.
        pub set_environment_variables: Vec<String> = Vec::new(), from parse_names;
        /// Directories on the node from which jobs can fetch files.
        pub file_source_dirs: Vec<PathBuf> = Vec::new(), from absolute_paths;
    }
}

fn parse_names(text: String) -> Result<Vec<String>, String> {
    Ok(text.split(',').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect())
}

/// Parses a size in bytes, such as `100GB`, `2 GiB` or `500`.
fn parse_size(text: String) -> Result<u64, String> {
    const UNITS: [(&str, u64); 9] = [
        ("", 1),
        ("b", 1),
        ("kb", 1_000),
        ("mb", 1_000_000),
        ("gb", 1_000_000_000),
        ("tb", 1_000_000_000_000),
        ("kib", 1 << 10),
        ("mib", 1 << 20),
        ("gib", 1 << 30),
    ];
    let lower = text.trim().to_ascii_lowercase();
    let (number, unit) = lower.split_at(lower.find(|c: char| !c.is_ascii_digit()).unwrap_or(lower.len()));
    let factor = UNITS.iter().find(|(name, _)| *name == unit.trim()).map(|(_, factor)| *factor);
    let size = number.parse::<u64>().ok().zip(factor).and_then(|(number, factor)| number.checked_mul(factor));
    size.ok_or_else(|| format!("{text:?} is not a size such as \"100GB\""))
}
