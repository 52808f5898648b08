//! The operator's settings for artifacts: `client { artifact { ... } }`.

use std::path::PathBuf;
use std::time::Duration;

use pannier_util::settings;
use pannier_util::settings::absolute_paths;

const HALF_AN_HOUR: Duration = Duration::from_secs(30 * 60);

settings! {
    /// Names and defaults are Nomad's, except for `file_source_dirs`.
    pub struct ArtifactOptions {
        /// How long an HTTP download can make no progress.
        pub http_read_timeout: Duration = HALF_AN_HOUR;
        /// Maximum size of an HTTP download; by default `100GB`.
        pub http_max_size: u64 = 100_000_000_000, from parse_size;
        /// Time limit for `git`.
        pub git_timeout: Duration = HALF_AN_HOUR;
        /// How long a download from S3 can make no progress.
        pub s3_timeout: Duration = HALF_AN_HOUR;
        /// Maximum size of an unpacked archive; by default `100GB`.
        pub decompression_size_limit: u64 = 100_000_000_000, from parse_size;
        /// Maximum number of entries in an archive.
        pub decompression_file_count_limit: u64 = 4096;
        /// Variables of the agent's environment for `git` and S3, such as `A,B`. `HOME` gives all jobs the credentials in that directory.
        pub set_environment_variables: Vec<String> = Vec::new(), from parse_names;
        /// Directories on the node from which jobs can fetch files.
        pub file_source_dirs: Vec<PathBuf> = Vec::new(), from absolute_paths;
    }
}

fn parse_names(text: String) -> Result<Vec<String>, String> {
    Ok(text.split(',').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect())
}

fn parse_size(text: String) -> Result<u64, String> {
    pannier_util::byte_size::parse_size(&text)
}
