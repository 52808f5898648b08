//! Looks for images on the nodes of a project, and pulls them there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;

use super::target::unless_denied;
use crate::output::note;
use pannier_client::{Client, ClientError};
use pannier_images::Reference;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::status::{ClientStatus, JobType, NodeStatus};

/// A project that runs nowhere may start on any node. In a larger cluster, that node alone pulls when the project starts.
const MAX_NODES: usize = 10;

/// The nodes of the `containers`, or without containers all that can run one.
pub struct ImageNodes<'a> {
    pub client: &'a Client,
    pub containers: &'a [AllocationListStub],
    pub is_quiet: bool,
}

pub enum Pulled {
    Now,
    /// The project's node is not known yet.
    NotYet,
}

impl ImageNodes<'_> {
    /// Their names by their ids. Empty if there are too many.
    async fn names(&self) -> Result<BTreeMap<String, String>, ClientError> {
        if !self.containers.is_empty() {
            // One absent site must not stop a release for all.
            let is_away = |row: &AllocationListStub| row.job_type == JobType::System && row.client_status == ClientStatus::Unknown;
            let present = self.containers.iter().filter(|row| !is_away(row));
            return Ok(present.map(|container| (container.node_id.clone(), container.node_name.clone())).collect());
        }
        let mut nodes = self.client.list_nodes("").await?;
        nodes.retain(|node| node.status == NodeStatus::Ready && node.drivers.get("docker").is_some_and(|driver| driver.healthy));
        if nodes.len() > MAX_NODES {
            nodes.clear();
        }
        Ok(nodes.into_iter().map(|node| (node.id, node.name)).collect())
    }

    /// Whether all of them have the image. `None` if a node is away or not known, or if the token may not ask.
    pub async fn have(&self, image: &str) -> Option<bool> {
        let reference: Reference = image.parse().ok()?;
        // A node stores a name with a digest without its tag.
        let name = reference.digest().map_or_else(|| reference.to_string(), |digest| reference.with_digest(digest).to_string());
        let nodes = self.names().await.ok()?;
        for id in nodes.keys() {
            let images = self.client.list_images(Some(id)).await.ok()?;
            if !images.iter().any(|image| image.names.contains(&name)) {
                return Some(false);
            }
        }
        (!nodes.is_empty()).then_some(true)
    }

    /// A node that has asked the registry within `max_age` does not ask again.
    pub async fn pull(&self, image: &str, max_age: Option<Duration>) -> anyhow::Result<Pulled> {
        let nodes = self.names().await?;
        if nodes.is_empty() {
            note(&format!("{image} is not pulled now, because the project's node is not known yet. A node pulls an image that it lacks."));
            return Ok(Pulled::NotYet);
        }
        for (id, name) in nodes {
            if !self.is_quiet {
                note(&format!("{} {image} on {name}", if max_age.is_some() { "Checking" } else { "Pulling" }));
            }
            let pulled = Box::pin(crate::registry::pull(self.client, Some(&id), image, max_age)).await;
            pulled.with_context(|| format!("cannot pull {image} on {name}"))?;
        }
        Ok(Pulled::Now)
    }
}

/// The short names of the images that were pushed to the cluster.
pub async fn pushed_names(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    Ok(pushed_images(client).await?.into_iter().flat_map(|image| image.names).collect())
}

/// Empty if the token may not list them.
pub async fn pushed_images(client: &Client) -> Result<Vec<pannier_wire::types::images::PushedImage>, ClientError> {
    unless_denied(client.pushed_images(0, Duration::ZERO).await.map(|listed| listed.value))
}

pub fn is_denied(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ClientError>().is_some_and(ClientError::is_denied)
}
