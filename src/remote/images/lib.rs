//! Container images without a daemon: pulled from registries or read from files, verified, and unpacked into layers that containers share.
//!
//! [`ImageStore::ensure`] makes an image present and returns what a container of it takes: directories for overlayfs, and the image's
//! configuration. It leads through these modules:
//!
//! | module | what |
//! |---|---|
//! | [`reference`](Reference) | names |
//! | `registry` | requests to registries, credentials |
//! | `manifest`, `config`, `platform` | the documents that describe an image, and whether it runs here |
//! | `pull`, `remote_layer`, `archive` | where layers come from |
//! | `blobs`, [`export`] | pushed images and layers of other nodes; archives for a push |
//! | `install` | brings them into the store |
//! | `store` | what is on disk, and its garbage |
//! | [`unpack`] | the child process that unpacks a layer |

mod archive;
mod archive_listing;
mod blobs;
mod config;
mod error;
pub mod export;
mod install;
mod manifest;
mod platform;
mod pull;
mod reference;
mod registry;
mod remote_layer;
mod save;
mod sent_files;
mod store;
mod tally;
pub mod unpack;

pub use archive::{LoadedImage, names_in_archive};
pub use blobs::{BlobStream, Blobs, Chunk, Contact, CopyState, DeltaOrder, LayerPair, LayerState, Neighbour, Peers, PushedId, digest_of};
pub use config::{HealthCheck, ImageConfig};
pub use error::{Cause, ImageError, LayerSize};
pub use pannier_download::digest::{Digest, InvalidDigest};
pub use pull::{FallbackCallback, Progress, ProgressCallback, PullPolicy, PullRequest};
pub use reference::{DOCKER_HUB, InvalidReference, Reference};
pub use registry::{Credentials, RegistryConfig, RegistryOptions};
pub use save::save;
pub use sent_files::erase_sent_files;
pub use store::{Image, ImageStore, Removed};
