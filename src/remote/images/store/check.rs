//! Checks whether this process can unpack images in the store's directory.

use std::fs::File;

use super::{Scratch, Shared};
use crate::error::Cause;
use crate::unpack::{self, Room};

/// Tries all operations that unpacking a layer needs. Reports all that fail.
pub async fn check(shared: &Shared) -> Result<(), String> {
    let scratch = Scratch::create(&shared.unfinished()).map_err(|error| error.to_string())?;
    let mut missing = unpack::missing_permissions(scratch.path());
    let empty = scratch.path().join("empty");
    let empty = File::create(&empty).and_then(|_| File::open(&empty)).map_err(|error| error.to_string())?;
    match shared.layers.unpack(empty, 0, Room::Unknown).await {
        Ok(_) => {}
        Err(Cause::Store(reason)) => missing.push(reason),
        Err(error) => missing.push(error.to_string()),
    }
    if missing.is_empty() { Ok(()) } else { Err(format!("{}. Images need an agent that runs as root", missing.join("; "))) }
}
