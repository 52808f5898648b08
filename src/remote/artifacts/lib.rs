//! Fetches the artifacts of tasks, verifies their checksums and puts them into the tasks' directories.
//!
//! [`Fetcher`] uses these modules:
//!
//! | module | purpose |
//! |---|---|
//! | `plan` | interprets an artifact block: URL, checksum, type of content, destination. Pure |
//! | `http`, `s3`, `git`, `node_files` | the sources |
//! | [`git_process`] | runs the confined `git`; also for the repositories of `pannier_gitops` |
//! | [`lfs`] | recognizes pointers of Git LFS |
//! | `checksum` | verifies the content before it is unpacked |
//! | [`place`] | the child process that writes into the allocation's directory |
//!
//! Downloads and the protection against hostile archives are shared with container images (`pannier_download`, `pannier_images::unpack`).

mod agent_files;
mod checksum;
mod confine;
mod error;
mod fetch;
mod git;
pub mod git_process;
mod http;
pub mod lfs;
mod netrc;
mod node_files;
mod options;
pub mod place;
mod placer;
mod plan;
mod s3;
mod scratch;

pub use error::ArtifactError;
pub use fetch::{Destination, Downloaded, Fetcher, Request};
pub use options::ArtifactOptions;
pub use scratch::Scratch;
