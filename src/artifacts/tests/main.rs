//! Fetches artifacts from a server on loopback, from repositories and from directories, with a real child process.
#![allow(clippy::unwrap_used, clippy::panic)]

mod hostile;
mod landing;
mod sources;
mod support;

use pannier_artifacts::place::{self, Placement};

pannier_util::test_modes!(place_artifact);

fn place_artifact() -> Option<u8> {
    Placement::parse(std::env::args_os()).map(|placement| place::main(&placement))
}
