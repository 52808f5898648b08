//! Looks for images on the nodes of a project, and pulls them there.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::{StreamExt as _, stream};

use super::target::unless_denied;
use crate::output::note;
use pannier_client::{Client, ClientError};
use pannier_images::Reference;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::images::NodeImage;
use pannier_wire::types::status::{ClientStatus, JobType, NodeStatus};

/// A project that runs nowhere may start on any node. In a larger cluster, that node alone pulls when the project starts.
const MAX_NODES: usize = 10;

/// The time after which a node that has not listed its images counts as silent. The servers need much longer to notice a lost link.
const SILENCE: Duration = Duration::from_secs(3);

/// How many nodes are asked for their images at a time.
const PARALLEL_REQUESTS: usize = 16;

type Listing = Result<Vec<NodeImage>, ClientError>;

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

    /// The images of each of the `nodes`, which are names by ids. A silent site is left out, like one that is known to be away.
    pub async fn images(&self, nodes: &BTreeMap<String, String>) -> Vec<Listing> {
        let at_sites = self.containers.iter().filter(|row| row.job_type == JobType::System && !row.site.is_empty());
        let sites: BTreeMap<&str, &str> = at_sites.map(|row| (row.node_id.as_str(), row.site.as_str())).collect();
        let mut requests = Vec::new();
        for (id, name) in nodes {
            requests.push(Box::pin(self.images_of(id, name, sites.get(id.as_str()).copied())));
        }
        let listings: Vec<Option<Listing>> = stream::iter(requests).buffer_unordered(PARALLEL_REQUESTS).collect().await;
        listings.into_iter().flatten().collect()
    }

    /// `None` if the node belongs to a `site`, and is silent.
    async fn images_of(&self, id: &str, name: &str, site: Option<&str>) -> Option<Listing> {
        let mut request = pin!(self.client.list_images(Some(id)));
        if let Ok(listing) = tokio::time::timeout(SILENCE, &mut request).await {
            return Some(listing);
        }
        if let Some(site) = site {
            note(&format!("warning: the node {name} of site {site} does not answer, so its images are not checked"));
            return None;
        }
        note(&format!("Waiting for the node {name} to list its images."));
        Some(request.await)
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

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_client::ClientOptions;

    #[tokio::test]
    async fn only_a_silent_site_is_not_awaited() {
        // The kernel accepts the connections, and nothing answers.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", silent.local_addr().unwrap()).parse().unwrap();
        let client = Client::new(ClientOptions { address, token: None, namespace: None, region: None, tls: None });
        let container =
            |job_type| AllocationListStub { node_id: "n1".to_owned(), site: "north".to_owned(), job_type, ..AllocationListStub::default() };
        let at_site = ImageNodes { client: &client, containers: &[container(JobType::System)], is_quiet: true };
        let other = ImageNodes { client: &client, containers: &[container(JobType::Service)], is_quiet: true };
        let names = BTreeMap::from([("n1".to_owned(), "box".to_owned())]);

        let mut of_other = Box::pin(other.images(&names));
        let mut search = Box::pin(at_site.have("nginx:1"));
        let of_site = tokio::select! {
            biased;
            _ = &mut search => panic!("the search for an image has left out a slow site"),
            _ = &mut of_other => panic!("the wait for a node that is no site has ended"),
            listings = Box::pin(at_site.images(&names)) => listings,
        };
        assert!(of_site.is_empty());
    }
}
