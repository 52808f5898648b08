//! Reads the specifications of namespaces, node pools, quotas, variables and volumes: files in HCL, or in the API's JSON.

use anyhow::{Context as _, anyhow};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::output::note;
use crate::jobs::jobspec_input::{read_source, report};
use pannier_config::{Diagnostic, reading};
use pannier_jobspec::json::unknown;
use pannier_wire::specification::is_api_json;

/// An object of the API that can be written in HCL.
pub trait Specification: DeserializeOwned {
    /// The name of the object in error messages.
    const NOUN: &str;

    /// The blocks and attributes of its specification in HCL.
    type Hcl: DeserializeOwned;

    /// Parses the text. By default, blocks of the same name are merged.
    fn parse(source: &str, file: &str) -> Result<Value, Vec<Diagnostic>> {
        pannier_config::config_from_hcl(source, file)
    }

    fn from_blocks(blocks: Self::Hcl) -> anyhow::Result<Self>;
}

/// Reads a file, or standard input for `-`. Without `is_json`, the content decides on the format.
pub fn read<T: Specification>(file: &str, is_json: bool) -> anyhow::Result<T> {
    let source = read_source(file, &format!("{} specification", T::NOUN))?;
    if is_json || is_api_json(&source) { from_json(&source) } else { from_hcl(&source, file) }
}

pub fn from_json<T: Specification>(source: &str) -> anyhow::Result<T> {
    let value: Value = serde_json::from_str(source).context("the specification cannot be used")?;
    let (read, unknown) = unknown::read_noting(&value, &[]).map_err(|wrong| anyhow!("the specification cannot be used: {wrong}"))?;
    for sentence in unknown {
        note(&format!("Warning: {sentence}"));
    }
    Ok(read)
}

/// # Errors
/// When the specification is invalid. Syntax errors name the file and the line.
pub fn from_hcl<T: Specification>(source: &str, file: &str) -> anyhow::Result<T> {
    let value = T::parse(source, file).map_err(|problems| report("the specification", &problems))?;
    let blocks = reading::read_weakly(&value).map_err(|wrong| anyhow!("{file} cannot be used: {wrong}"))?;
    T::from_blocks(blocks).with_context(|| format!("{file} cannot be used"))
}
