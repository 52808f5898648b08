//! Finds the agent's data directory, which any of its configuration files may name.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use pannier_config::config_from_hcl;
use pannier_util::text_file;

const DEFAULT_DATA_DIR: &str = "/var/lib/pannier";

/// The data directories that configuration files name, by the names of the files. The agent reads the files in this order, and later ones
/// take precedence.
#[derive(Clone, Debug, Default)]
pub struct ConfigFiles(BTreeMap<OsString, PathBuf>);

impl ConfigFiles {
    pub fn read(directory: &Path) -> Self {
        let mut files = Self::default();
        for path in fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
            if text_file::has_extension(&path, &["hcl", "json"]) {
                files.add(&path, &fs::read(&path).unwrap_or_default());
            }
        }
        files
    }

    /// Adds a file or replaces the one of the same name. The agent will say what is wrong with a file that cannot be read.
    pub fn add(&mut self, path: &Path, content: &[u8]) {
        let name = path.file_name().unwrap_or_default().to_owned();
        let config = config_from_hcl(&text_file::source(content).unwrap_or_default(), "").unwrap_or_default();
        match config["data_dir"].as_str() {
            Some(data_dir) => self.0.insert(name, data_dir.into()),
            None => self.0.remove(&name),
        };
    }

    pub fn data_dir(&self) -> PathBuf {
        self.0.values().next_back().cloned().unwrap_or_else(|| DEFAULT_DATA_DIR.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_file_that_names_a_data_directory_decides() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ConfigFiles::read(dir.path()).data_dir(), Path::new("/var/lib/pannier"));
        fs::write(dir.path().join("local.hcl"), "data_dir = \"/srv/local\"\nclient {\n  enabled = true\n}\n").unwrap();
        fs::write(dir.path().join("zone.hcl"), "datacenter = \"berlin\"\n").unwrap();
        fs::write(dir.path().join("zone.txt"), "data_dir = \"/srv/text\"\n").unwrap();
        let mut files = ConfigFiles::read(dir.path());
        files.add(Path::new("/etc/pannier.d/install.json"), br#"{"data_dir": "/srv/install"}"#);
        assert_eq!(files.data_dir(), Path::new("/srv/local"));
        files.add(Path::new("/root/zone.hcl"), b"data_dir = \"/srv/zone\"\n");
        assert_eq!(files.data_dir(), Path::new("/srv/zone"));
    }
}
