//! Protects the data of volumes that are mounted in the place of bound directories.

use anyhow::bail;
use serde_json::Value;

use super::deployed::DeployedProject;
use crate::style::printable;
use pannier_client::{Client, VolumeQuery};
use pannier_compose::Volume;

/// Refuses a project whose services would start without the data that they have written to a bind. `displaced`: see
/// [`pannier_compose::Project::displaced_volumes`].
pub async fn check(client: &Client, deployed: &DeployedProject, displaced: &[Volume]) -> anyhow::Result<()> {
    if displaced.is_empty() {
        return Ok(());
    }
    let is_mounted = |name: &str| deployed.volume_requests().any(|request: &Value| request["Source"] == name);
    let hidden = if deployed.jobs.iter().any(|job| !job.stop) {
        displaced.iter().find(|volume| is_mounted(&volume.name))
    } else {
        let stored = match client.list_volumes(&VolumeQuery::default()).await {
            // A token for projects without volumes may lack the right.
            Err(error) if error.is_denied() => Vec::new(),
            other => other?,
        };
        // A project that has already run without the volume goes on so.
        let was_used = |name: &str| deployed.jobs.is_empty() || is_mounted(name);
        displaced.iter().find(|volume| was_used(&volume.name) && stored.iter().any(|other| other.name == volume.name))
    };
    let Some(Volume { name, bind, .. }) = hidden else { return Ok(()) };
    let directory = printable(bind.as_deref().unwrap_or_default());
    bail!(
        "the directory {directory} now has files, which would hide what the services have written there: that is in the volume {name}. \
         Nothing was changed.\n\
         To keep the data, empty the directory again; `pannier alloc cp` copies files into a container.\n\
         To start without it, run `pannier compose down` and `pannier volume delete {name}`"
    )
}
