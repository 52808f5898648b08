//! Lists pushed images, and the nodes that have an image.

use std::collections::BTreeSet;

use crate::call::{Call, HandlerResult};
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::pushed_image::{self as model, COPIES, CopyStatus, can_hold_images, parse_pushed_repository, repository_of};
use pannier_model::{AllocClientStatus, Eligibility, JobKey, NodeId};
use pannier_state::{State, Table};
use pannier_wire::types::images::{ImageCopy, ImageCopyStatus, PushedImage};

/// The most nodes that are asked for a layer before its registry.
const MAX_NEIGHBOURS: usize = 3;

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::PushedImages]).await?;
    let (state, namespace) = (view.state.unfiltered(), call.query.namespace());
    let users = state.users_of_pushed_images();
    let nodes = state.nodes().filter(|node| can_hold_images(node) && node.eligibility == Eligibility::Eligible);
    let wanted_copies = nodes.take(COPIES).count().max(1);
    let visible_job = |image: &model::PushedImage, id: &str| {
        authorize(&call.principal, Capability::ListJobs, Resource::Job(&JobKey::new(image.namespace.clone(), id))).then(|| id.to_owned())
    };
    let images = state.objects::<model::PushedImage>().filter(|image| {
        let is_visible = authorize(&call.principal, Capability::ImageList, Resource::Namespace(&image.namespace));
        is_visible && namespace.includes(&image.namespace) && !image.is_removed()
    });
    let described = images.map(|image| PushedImage {
        namespace: image.namespace.to_string(),
        id: image.id.to_string(),
        names: image.names.iter().map(ToString::to_string).collect(),
        platform: image.platform.to_string(),
        size: image.size,
        copies: image.keepers().map(|holder| copy(state, holder)).collect(),
        wanted_copies,
        jobs: users.get(&(&*image.namespace, &*image.id)).into_iter().flatten().filter_map(|job| visible_job(image, job)).collect(),
        push_time: image.pushed_at.0,
        modify_index: image.modify_index,
    });
    call.found(&view, &described.collect::<Vec<_>>())
}

fn copy(state: &State, holder: &model::Holder) -> ImageCopy {
    let node = state.node(holder.node);
    let (status, error) = match &holder.status {
        _ if node.is_none_or(|node| !can_hold_images(node)) => (ImageCopyStatus::Unavailable, ""),
        CopyStatus::Complete => (ImageCopyStatus::Complete, ""),
        CopyStatus::Failed(reason) => (ImageCopyStatus::Failed, &**reason),
        CopyStatus::Copying | CopyStatus::Removing => (ImageCopyStatus::Copying, ""),
    };
    let node_name = node.map_or_else(|| holder.node.short(), |node| node.name.to_string());
    ImageCopy { node_id: holder.node.to_string(), node_name, status, error: error.to_owned(), size: None }
}

/// `node_id` is the node that asks.
pub async fn sources(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::PushedImages]).await?;
    let (state, repository) = (view.state.unfiltered(), call.parameter());
    let asker = call.query.get("node_id").and_then(|id| state.node(id.parse().ok()?));
    let other = |id: NodeId| state.node(id).filter(|node| can_hold_images(node) && asker.is_none_or(|asker| asker.id != id));
    let mut nodes = Vec::new();
    if let Some((namespace, id)) = parse_pushed_repository(repository) {
        for holder in state.pushed_image(namespace, id).into_iter().flat_map(|image| image.keepers()) {
            let Some(node) = other(holder.node) else { continue };
            let is_first = holder.status == CopyStatus::Complete && !node.is_suspect;
            nodes.insert(if is_first { 0 } else { nodes.len() }, node.id);
        }
    } else {
        // The way to another datacenter may be slower than that to the registry.
        let is_near = |id| other(id).is_some_and(|node| !node.is_suspect && asker.is_none_or(|asker| asker.datacenter == node.datacenter));
        let jobs = state.jobs().filter(|job| job.images().any(|image| repository_of(&job.key.namespace, image) == repository));
        let mut seen = BTreeSet::new();
        let started = jobs.flat_map(|job| state.allocations_of_job(&job.key)).filter(|row| row.client_status != AllocClientStatus::Pending);
        nodes.extend(started.map(|row| row.node_id).filter(|id| seen.insert(*id) && is_near(*id)).take(MAX_NEIGHBOURS));
    }
    call.found(&view, &nodes.iter().map(ToString::to_string).collect::<Vec<_>>())
}
