//! Reads and writes kernel settings under `/proc/sys/net`. They belong to the network namespace of the calling thread.

use std::fs;
use std::path::Path;

use crate::error::{Attempt as _, NetworkError};

const ROOT: &str = "/proc/sys/net";

/// `None` if the kernel does not have the setting.
pub fn get(name: &str) -> Option<String> {
    fs::read_to_string(Path::new(ROOT).join(name)).ok().map(|value| value.trim().to_owned())
}

/// Returns whether the value was changed.
pub fn set(name: &str, value: &str) -> Result<bool, NetworkError> {
    if get(name).as_deref() == Some(value) {
        return Ok(false);
    }
    fs::write(Path::new(ROOT).join(name), value).attempt(|| format!("set net.{} to {value}", name.replace('/', ".")))?;
    Ok(true)
}
