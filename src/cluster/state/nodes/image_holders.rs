//! The machines that can hold pushed images: nodes, and servers.

use crate::State;
use pannier_model::pushed_image::{PushedImage, Targets, can_hold_images};
use pannier_model::{Eligibility, NodeId};

/// The id under which a server holds images. It has the form of a node's id, so nodes and commands of all releases can address it.
pub fn holder_id(server: u64) -> NodeId {
    NodeId(u128::from(server))
}

/// A server as a holder of images.
#[derive(Clone, Debug)]
pub struct ImageServer {
    /// See [`holder_id`].
    pub id: NodeId,
    pub name: String,
    /// Only the leader knows it. Other servers assume it.
    pub is_reachable: bool,
    /// Whether it runs in this process.
    pub is_local: bool,
}

/// What it costs to read an image from a holder. The cheapest is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Distance {
    LocalServer,
    Server,
    Node,
    Site,
    MeteredLink,
    Suspect,
}

pub struct ImageHolders<'a> {
    pub state: &'a State,
    pub servers: Vec<ImageServer>,
}

impl ImageHolders<'_> {
    pub fn server(&self, id: NodeId) -> Option<&ImageServer> {
        self.servers.iter().find(|server| server.id == id)
    }

    pub fn exists(&self, id: NodeId) -> bool {
        self.server(id).is_some() || self.state.node(id).is_some()
    }

    pub fn name(&self, id: NodeId) -> String {
        match self.server(id) {
            Some(server) => server.name.clone(),
            None => self.state.node(id).map_or_else(|| id.short(), |node| node.name.to_string()),
        }
    }

    pub fn is_ready(&self, id: NodeId) -> bool {
        match self.server(id) {
            Some(server) => server.is_reachable,
            None => self.state.node(id).is_some_and(|node| can_hold_images(node)),
        }
    }

    /// Whether it is ready, and expected to stay. A node that is drained or ineligible may soon be gone.
    pub fn is_lasting(&self, id: NodeId) -> bool {
        self.is_ready(id) && self.state.node(id).is_none_or(|node| node.eligibility == Eligibility::Eligible)
    }

    pub fn distance(&self, id: NodeId) -> Distance {
        match self.state.node(id) {
            Some(node) if node.is_suspect => Distance::Suspect,
            Some(node) if node.is_metered => Distance::MeteredLink,
            Some(node) if node.site().is_some() => Distance::Site,
            Some(_) => Distance::Node,
            None if self.server(id).is_some_and(|server| server.is_local) => Distance::LocalServer,
            None => Distance::Server,
        }
    }

    /// The best place for a new copy of `image`, other than its holders. Servers come first, if `targets` names them.
    pub fn best_for(&self, image: &PushedImage, targets: &Targets) -> Option<NodeId> {
        let is_named = |id: NodeId| matches!(targets, Targets::Only(named) if named.contains(&id));
        let is_new = |id: NodeId| image.holders.iter().all(|holder| holder.node != id);
        let servers = self.servers.iter().map(|server| server.id).filter(|id| is_named(*id) && is_new(*id));
        // The server with the most images is likely to have some of the layers.
        let server = servers.max_by_key(|id| self.count_images(*id));
        server.or_else(|| self.state.node_for_image_among(image, targets).map(|node| node.id))
    }

    pub fn count_images(&self, id: NodeId) -> usize {
        self.state.objects::<PushedImage>().filter(|image| image.keepers().any(|holder| holder.node == id)).count()
    }
}
