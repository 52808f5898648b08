//! The file in which a user keeps the addresses and tokens of clusters.
//!
//! It is `pannier/contexts.json` in `$XDG_CONFIG_HOME` or `~/.config`.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};

use pannier_util::atomic_file::{self, Durability, Mode};

/// The name that chooses no context.
pub const NONE: &str = "none";

/// The settings of a connection, by the ends of their environment variables, such as `ADDR`.
pub type Settings = BTreeMap<String, String>;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Contexts {
    pub current: Option<String>,
    pub contexts: BTreeMap<String, Settings>,
}

fn path() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    Some(variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?.join("pannier/contexts.json"))
}

impl Contexts {
    pub fn read() -> anyhow::Result<Self> {
        let Some(path) = path() else { return Ok(Self::default()) };
        // A program that has dropped its privileges may still have the home of root.
        let is_absent = || !path.exists();
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound || is_absent() => Ok(Self::default()),
            Err(error) => Err(error).context(format!("cannot read {}", path.display())),
            // The parser's message may quote a token.
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| anyhow::anyhow!("{} is damaged at line {}: repair or delete it", path.display(), error.line())),
        }
    }

    /// Only the user can read the file.
    pub fn change(edit: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let Some((path, directory)) = path().and_then(|path| Some((path.clone(), path.parent()?.to_owned()))) else {
            bail!("there is no place for contexts: set HOME or XDG_CONFIG_HOME");
        };
        let failed = || format!("cannot write {}", path.display());
        let lock =
            DirBuilder::new().recursive(true).mode(0o700).create(&directory).and_then(|()| File::open(&directory)).with_context(failed)?;
        lock.lock().with_context(failed)?;
        let mut all = Self::read()?;
        edit(&mut all)?;
        atomic_file::write(&path, &serde_json::to_vec_pretty(&all)?, Mode::Private, Durability::Synced).with_context(failed)
    }

    pub fn get(&mut self, name: &str) -> anyhow::Result<&mut Settings> {
        self.contexts.get_mut(name).with_context(|| format!("there is no context {name:?}; `pannier context list` shows all"))
    }
}
