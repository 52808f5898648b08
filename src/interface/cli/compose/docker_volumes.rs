//! Keeps a project from starting empty beside the data that it has in Docker on this machine.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::bail;

use pannier_compose::{Project, Target};

const DOCKER_VOLUMES: &str = "/var/lib/docker/volumes";

/// Fails if Docker has files in a volume of the project that the cluster lacks.
pub fn require_imported(project: &Project, target: &Target) -> anyhow::Result<()> {
    let new = project.volumes.iter().map(|volume| volume.name.as_str()).filter(|name| !target.volumes.contains(*name));
    let found: Vec<(&str, PathBuf)> = new.filter_map(|name| Some((name, data_of(name)?))).collect();
    if found.is_empty() {
        return Ok(());
    }
    let import = |(name, directory): &(&str, PathBuf)| format!("  sudo pannier volume import {name} {}\n", directory.display());
    let imports: String = found.iter().map(import).collect();
    bail!(
        "Docker has data of this project on this machine, and the project would start without it. Nothing was started.\n\
         To take the data, stop the project in Docker, and run:\n{imports}\
         To start with empty volumes, run `pannier compose up --switch-volumes`"
    )
}

/// A directory that cannot be read may have files.
fn data_of(volume: &str) -> Option<PathBuf> {
    let directory = Path::new(DOCKER_VOLUMES).join(volume).join("_data");
    let is_empty = fs::read_dir(&directory).is_ok_and(|mut entries| entries.next().is_none());
    (directory.is_dir() && !is_empty).then_some(directory)
}
