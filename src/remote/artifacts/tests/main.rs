//! Fetches artifacts from a server on loopback, from repositories and from directories, with a real child process.
#![allow(clippy::unwrap_used, clippy::panic)]

mod home;
mod hostile;
mod landing;
mod requests;
mod sources;
mod support;

use pannier_artifacts::place::{self, Placement};

pannier_util::test_modes!(run_mode);

fn run_mode() -> Option<u8> {
    Placement::parse(std::env::args_os()).map(|placement| place::main(&placement)).or_else(home::fetch_mode)
}
