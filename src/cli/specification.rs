//! Reads the specifications of namespaces, node pools and variables: files in HCL, or in the API's JSON.

use anyhow::Context as _;
use serde::de::DeserializeOwned;

use super::jobspec_input::{read_source, report};
use crate::jobspec;

/// An object of the API that can be written in HCL.
pub trait Specification: DeserializeOwned {
    /// The name of the object in error messages.
    const NOUN: &str;

    /// The blocks and attributes of its specification in HCL.
    type Hcl: DeserializeOwned;

    fn from_blocks(blocks: Self::Hcl) -> anyhow::Result<Self>;
}

/// Reads a file, or standard input for `-`.
pub fn read<T: Specification>(file: &str, is_json: bool) -> anyhow::Result<T> {
    let source = read_source(file, &format!("{} specification", T::NOUN))?;
    if is_json { from_json(&source) } else { from_hcl(&source, file) }
}

pub fn from_json<T: Specification>(source: &str) -> anyhow::Result<T> {
    serde_json::from_str(source).context("the specification cannot be used")
}

/// # Errors
/// When the specification is invalid. Syntax errors name the file and the line.
pub fn from_hcl<T: Specification>(source: &str, file: &str) -> anyhow::Result<T> {
    let value = jobspec::config_from_hcl(source, file).map_err(|problems| report("the specification", &problems))?;
    let blocks = serde_json::from_value(value).with_context(|| format!("{file} cannot be used"))?;
    T::from_blocks(blocks).with_context(|| format!("{file} cannot be used"))
}
