//! Tells the image store which images the reverts of this node's jobs would need.

use std::sync::Weak;

use pannier_node::NodeHandle;
use pannier_node::alloc_runner::AllocView;
use pannier_runtime::drivers::docker::{Jobs, RevertImage};

/// The reference is weak because the node leads back to the images, through its runtime.
pub struct JobsOfNode(pub Weak<NodeHandle>);

impl Jobs for JobsOfNode {
    fn revert_images(&self) -> Vec<RevertImage> {
        let allocations = self.0.upgrade().map(|node| node.allocations()).unwrap_or_default();
        allocations.iter().filter(|view| is_wanted(view)).flat_map(previous_images).collect()
    }
}

/// A failed allocation counts until the servers replace it, because its failure is what leads to a revert.
fn is_wanted(view: &AllocView) -> bool {
    let allocation = &view.assignment.allocation;
    !view.over || (!allocation.is_server_terminal() && allocation.history.next.is_none())
}

fn previous_images(view: &AllocView) -> impl Iterator<Item = RevertImage> {
    let job = &view.assignment.job;
    let images = job.release.iter().flat_map(|release| &release.previous_images);
    let of_group = images.filter(|((group, _), _)| *group == view.assignment.allocation.group);
    of_group.map(|(_, name)| RevertImage { namespace: job.key.namespace.clone(), name: name.clone() })
}
