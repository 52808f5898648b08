//! What `down` does with the data in the `VOLUME` of an image. Nodes set it aside when its container is removed.

use std::time::Duration;

use tokio::time::Instant;

use super::containers::POLL_INTERVAL;
use super::deployed::DeployedProject;
use super::target::unless_denied;
use crate::output::note;
use pannier_client::{Client, ClientError};
use pannier_model::event_cause::EventCause;
use pannier_model::{AllocId, VolumeId};
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::volume_copy::VolumeCopy;

/// The time that nodes get to report the copies. A later one is kept.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The containers that have such data.
pub struct ImageVolumes(Vec<AllocId>);

impl ImageVolumes {
    /// To be called before the containers of the `services` are removed.
    pub async fn of(client: &Client, project: &DeployedProject, services: &[String]) -> anyhow::Result<Self> {
        let containers = project.existing(client, &[]).await?;
        let written = containers.iter().filter(|row| services.contains(&row.task_group) && has_written(row));
        Ok(Self(written.filter_map(|row| row.id.parse().ok()).collect()))
    }

    pub async fn tell_kept(&self, client: &Client) -> Result<(), ClientError> {
        if !self.0.is_empty() {
            note("The data in the VOLUME of an image is set aside, and new containers start without it: see `pannier volume status`.");
        }
        for VolumeCopy { id, name, .. } in self.copies(client).await? {
            note(&format!("Kept {name}; `pannier volume adopt -as NAME {id}` makes it a volume that the service can mount"));
        }
        Ok(())
    }

    /// Waits until the nodes have reported them.
    async fn copies(&self, client: &Client) -> Result<Vec<VolumeCopy>, ClientError> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }
        let deadline = Instant::now() + REPORT_TIMEOUT;
        loop {
            let Some(mut copies) = unless_denied(client.list_volume_copies().await.map(Some))? else { return Ok(Vec::new()) };
            copies.retain(|copy| self.0.iter().any(|container| is_left_by(copy, *container)));
            let is_complete = self.0.iter().all(|container| copies.iter().any(|copy| is_left_by(copy, *container)));
            if is_complete || Instant::now() >= deadline {
                return Ok(copies);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn discard(&self, client: &Client) -> Result<(), ClientError> {
        for copy in &self.copies(client).await? {
            let VolumeCopy { id, name, .. } = copy;
            match client.discard_volume_copy(id).await {
                Ok(_) => note(&format!("Deleted volume {name}; for a day, `pannier volume adopt {id}` brings it back")),
                Err(error) if error.is_denied() => note(&format!("Kept volume {name}; `pannier volume discard {id}` deletes it")),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn has_written(row: &AllocationListStub) -> bool {
    let mut events = super::service_state::task(row).into_iter().flat_map(|task| &task.events);
    events.any(|event| event.cause() == Some(EventCause::ImageVolumeWritten))
}

fn is_left_by(copy: &VolumeCopy, container: AllocId) -> bool {
    copy.volume_id.parse().is_ok_and(|id: VolumeId| id.is_left_by(container))
}
