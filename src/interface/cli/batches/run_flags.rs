//! The flags of `batch run` that all its runs share.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;

use crate::jobs::dispatch::meta_of;
use pannier_util::go_duration;
use pannier_wire::types::run::{RunRequest, RunSecret, RunVolume};

#[derive(Args)]
pub struct RunFlags {
    /// Environment variable; may be given several times
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_variable, conflicts_with = "job")]
    env: Vec<(String, String)>,
    /// Environment variable with an item of a `pannier var`; may be given several times
    #[arg(long, value_name = "NAME=PATH:KEY", value_parser = parse_secret, conflicts_with = "job")]
    secret: Vec<(String, RunSecret)>,
    /// Volume to mount; may be given several times
    #[arg(long, value_name = "NAME:PATH[:ro]", value_parser = parse_volume, conflicts_with = "job")]
    volume: Vec<RunVolume>,
    /// CPU of each run, in MHz
    #[arg(long, value_name = "MHZ", conflicts_with_all = ["job", "cores"])]
    cpu: Option<u32>,
    /// Whole cores for each run
    #[arg(long, value_name = "COUNT", conflicts_with = "job")]
    cores: Option<u32>,
    /// Memory of each run, in MiB
    #[arg(long, value_name = "MIB", conflicts_with = "job")]
    memory: Option<u32>,
    /// GPUs for each run
    #[arg(long, value_name = "COUNT", conflicts_with = "job")]
    gpus: Option<u32>,
    /// Stop an attempt of a run after this time
    #[arg(long, value_name = "DURATION", value_parser = go_duration::parse, conflicts_with = "job")]
    timeout: Option<Duration>,
    /// How often a failed run is repeated
    #[arg(long, value_name = "COUNT", conflicts_with = "job")]
    retries: Option<u32>,
    /// Node pool for the runs
    #[arg(long, value_name = "POOL", conflicts_with = "job")]
    node_pool: Option<String>,
    /// Metadata of all runs; may be given several times
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
    /// Priority of the runs, from 1 to 100
    #[arg(long, value_name = "PRIORITY")]
    priority: Option<i64>,
}

impl RunFlags {
    /// The defaults of the batch, without what to run and without inputs.
    ///
    /// # Errors
    /// A flag sets one of the `reserved` variables, or metadata is invalid.
    pub fn defaults(&self, reserved: &[String]) -> anyhow::Result<RunRequest> {
        let defaults = RunRequest {
            env: self.env.iter().cloned().collect(),
            secrets: self.secret.iter().cloned().collect(),
            volumes: self.volume.clone(),
            cpu: self.cpu,
            cores: self.cores.unwrap_or(0),
            memory_mb: self.memory,
            gpus: self.gpus.unwrap_or(0),
            timeout: self.timeout.map(go_duration::format).unwrap_or_default(),
            retries: self.retries.unwrap_or(0),
            node_pool: self.node_pool.clone().unwrap_or_default(),
            meta: meta_of(&self.meta)?,
            priority: self.priority.unwrap_or(0),
            ..RunRequest::default()
        };
        for name in reserved {
            let is_set = defaults.env.contains_key(name) || defaults.secrets.contains_key(name);
            ensure!(!is_set, "the variable {name} has the input of each run: choose another name");
        }
        Ok(defaults)
    }
}

fn parse_variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn parse_secret(text: &str) -> Result<(String, RunSecret), &'static str> {
    const EXPECTED: &str = "expected NAME=PATH:KEY, such as TOKEN=sweeps/api:token";
    let (name, item) = text.split_once('=').ok_or(EXPECTED)?;
    let (path, key) = item.split_once(':').ok_or(EXPECTED)?;
    if [name, path, key].contains(&"") {
        return Err(EXPECTED);
    }
    Ok((name.to_owned(), RunSecret { path: path.to_owned(), key: key.to_owned() }))
}

fn parse_volume(text: &str) -> Result<RunVolume, &'static str> {
    const EXPECTED: &str = "expected NAME:PATH or NAME:PATH:ro, such as data:/data:ro";
    let parts: Vec<&str> = text.split(':').collect();
    let (source, destination, read_only) = match parts[..] {
        [source, destination] | [source, destination, "rw"] => (source, destination, false),
        [source, destination, "ro"] => (source, destination, true),
        _ => return Err(EXPECTED),
    };
    if parts.contains(&"") {
        return Err(EXPECTED);
    }
    Ok(RunVolume { source: source.to_owned(), destination: destination.to_owned(), read_only })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_and_volumes_are_read_from_flags() {
        let (name, secret) = parse_secret("TOKEN=sweeps/api:token").unwrap();
        assert_eq!([name, secret.path, secret.key], ["TOKEN", "sweeps/api", "token"]);
        assert!(parse_volume("data:/data:ro").unwrap().read_only);
        assert!(!parse_volume("data:/data").unwrap().read_only);
        for bad in ["TOKEN", "TOKEN=path", "=path:key", "TOKEN=path:"] {
            assert!(parse_secret(bad).is_err(), "{bad}");
        }
        for bad in ["data", "data:", "data:/data:or"] {
            assert!(parse_volume(bad).is_err(), "{bad}");
        }
    }
}
