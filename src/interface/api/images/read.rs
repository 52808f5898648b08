//! Lists pushed images, and the nodes that have an image.

use std::collections::BTreeSet;

use crate::call::{Call, HandlerResult};
use crate::handles::ServerHandle;
use crate::projects::ownership::owns_image;
use crate::query::Namespace;
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::pushed_image::{self as model, CopyStatus, can_hold_images, parse_pushed_repository, repository_of};
use pannier_model::{AllocClientStatus, JobKey, NodeId};
use pannier_state::nodes::image_holders::ImageHolders;
use pannier_state::{State, Table};
use pannier_wire::types::images::{ImageCopy, ImageCopyStatus, ImageNamespace, PushedImage};

/// The most nodes that are asked for a layer before its registry.
const MAX_NEIGHBOURS: usize = 3;

/// The most nodes of a site that a node asks. Each of them costs a request through the servers.
const MAX_IN_SITE: usize = 16;

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::PushedImages]).await?;
    let (server, principal, namespace) = (call.api.server.clone(), call.principal.clone(), call.query.namespace());
    call.computed(&view, move |view| Ok(describe(&*server, view.state.unfiltered(), &principal, &namespace))).await
}

fn describe(server: &dyn ServerHandle, state: &State, principal: &Principal, namespace: &Namespace) -> Vec<PushedImage> {
    let visible_job = |image: &model::PushedImage, id: &str| {
        authorize(principal, Capability::ListJobs, Resource::Job(&JobKey::new(image.namespace.clone(), id))).then(|| id.to_owned())
    };
    let lists_all = |image: &model::PushedImage| authorize(principal, Capability::ImageList, Resource::Namespace(&image.namespace));
    let shows_name = |image: &model::PushedImage, name: &str| lists_all(image) || owns_image(principal, state, &image.namespace, name);
    let images = state.objects::<model::PushedImage>().filter(|image| {
        let is_visible = lists_all(image) || image.names.iter().any(|name| shows_name(image, name));
        is_visible && namespace.includes(&image.namespace) && !image.is_removed()
    });
    let images: Vec<&model::PushedImage> = images.map(|image| &**image).collect();
    if images.is_empty() {
        return Vec::new();
    }
    let users = state.users_of_pushed_images();
    let targets = server.image_targets(state, &images);
    let machines = server.image_holders(state);
    let described = images.into_iter().zip(targets).map(|(image, targets)| PushedImage {
        namespace: image.namespace.to_string(),
        id: image.id.to_string(),
        names: image.names.iter().filter(|name| shows_name(image, name)).map(ToString::to_string).collect(),
        platform: image.platform.to_string(),
        size: image.size,
        copies: image.keepers().map(|holder| copy(&machines, holder)).collect(),
        wanted_copies: targets.wanted_copies(),
        jobs: users.get(&(&*image.namespace, &*image.id)).into_iter().flatten().filter_map(|job| visible_job(image, job)).collect(),
        push_time: image.pushed_at.0,
        modify_index: image.modify_index,
    });
    described.collect()
}

fn copy(machines: &ImageHolders<'_>, holder: &model::Holder) -> ImageCopy {
    let (status, error) = match &holder.status {
        _ if !machines.is_ready(holder.node) => (ImageCopyStatus::Unavailable, ""),
        CopyStatus::Complete => (ImageCopyStatus::Complete, ""),
        CopyStatus::Failed(reason) => (ImageCopyStatus::Failed, &**reason),
        CopyStatus::Copying | CopyStatus::Removing => (ImageCopyStatus::Copying, ""),
    };
    let node_name = machines.name(holder.node);
    ImageCopy { node_id: holder.node.to_string(), node_name, status, error: error.to_owned(), size: None }
}

pub async fn namespace(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::PushedImages]).await?;
    call.found(&view, &ImageNamespace { create_index: view.state.unfiltered().namespace_start_index(call.parameter()) })
}

/// `node_id` is the node or the server that asks.
pub async fn sources(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::PushedImages]).await?;
    let (state, repository) = (view.state.unfiltered(), call.parameter());
    let asker_id = call.query.get("node_id").and_then(|id| id.parse::<NodeId>().ok());
    let asker = asker_id.and_then(|id| state.node(id));
    let other = |id: NodeId| state.node(id).filter(|node| can_hold_images(node) && asker.is_none_or(|asker| asker.id != id));
    let mut nodes = Vec::new();
    if let Some((namespace, id)) = parse_pushed_repository(repository) {
        let holders = state.pushed_image(namespace, id).into_iter().flat_map(|image| image.keepers());
        let machines = call.api.server.image_holders(state);
        let mut ranked: Vec<_> = holders.filter(|holder| machines.is_ready(holder.node) && Some(holder.node) != asker_id).collect();
        ranked.sort_by_key(|holder| (holder.status != CopyStatus::Complete, machines.distance(holder.node), holder.node));
        nodes.extend(ranked.into_iter().map(|holder| holder.node));
    } else {
        // The way to another datacenter may be slower than that to the registry.
        // Nodes with a site exchange these layers only directly.
        let is_near = |id| {
            other(id).is_some_and(|node| {
                !node.is_suspect
                    && node.site().is_none()
                    && asker.is_none_or(|asker| asker.datacenter == node.datacenter && asker.site().is_none())
            })
        };
        let jobs = state.jobs().filter(|job| job.images().any(|image| repository_of(&job.key.namespace, image) == repository));
        let mut seen = BTreeSet::new();
        let started = jobs.flat_map(|job| state.allocations_of_job(&job.key)).filter(|row| row.client_status != AllocClientStatus::Pending);
        nodes.extend(started.map(|row| row.node_id).filter(|id| seen.insert(*id) && is_near(*id)).take(MAX_NEIGHBOURS));
    }
    call.found(&view, &nodes.iter().map(ToString::to_string).collect::<Vec<_>>())
}

/// The other nodes in the site of `node_id`, beginning with those that hold or run the image. All nodes of a site get the same order.
pub async fn neighbours(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::PushedImages]).await?;
    let (state, repository) = (view.state.unfiltered(), call.parameter());
    let asker = call.query.get("node_id").and_then(|id| state.node(id.parse().ok()?));
    let Some(asker) = asker.filter(|asker| asker.site().is_some()) else { return call.found(&view, &Vec::<String>::new()) };
    let jobs = state.jobs().filter(|job| job.images().any(|image| repository_of(&job.key.namespace, image) == repository));
    let users: BTreeSet<NodeId> = jobs.flat_map(|job| state.allocations_of_job(&job.key)).map(|row| row.node_id).collect();
    let pushed = parse_pushed_repository(repository).and_then(|(namespace, id)| state.pushed_image(namespace, id));
    let holders: BTreeSet<NodeId> = pushed.into_iter().flat_map(|image| image.keepers()).map(|holder| holder.node).collect();
    let in_site = state.nodes().filter(|node| node.id != asker.id && node.site() == asker.site() && can_hold_images(node));
    let in_site = in_site.filter(|node| !state.is_retired(node.id));
    let mut nodes: Vec<NodeId> = in_site.map(|node| node.id).collect();
    nodes.sort_by_key(|id| (!holders.contains(id), !users.contains(id), *id));
    call.found(&view, &nodes.iter().take(MAX_IN_SITE).map(ToString::to_string).collect::<Vec<_>>())
}
