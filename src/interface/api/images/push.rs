//! Begins and ends a push, and removes names.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::ApiError;
use crate::call::{Call, HandlerResult, done};
use crate::denial::describe;
use crate::objects::namespaces;
use crate::projects::ownership::{image_conflict, owns_image};
use pannier_auth::{Capability, Resource};
use pannier_model::pushed_image::{CopyStatus, Holder, PushedImage, REGISTRY, can_hold_images, short_name};
use pannier_model::{NodeId, Text};
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_wire::types::images::{ImageCopy, ImagePushRequest};

/// How long an image is kept after its name has moved to another one.
const KEEP_REPLACED: Duration = Duration::from_secs(60);

const MAX_NAMES: usize = 100;
const MAX_LAYERS: usize = 127;
const MAX_TEXT: usize = 400;

pub async fn target(call: Call) -> HandlerResult {
    let state = call.api.server.store().load();
    let request: ImagePushRequest = call.json()?;
    let mut image = checked(&call, &state, &request)?;
    // No holder of an image is chosen for it again.
    for id in &request.refused_node_ids {
        let node = id.parse().map_err(|_| ApiError::bad_request("RefusedNodeIDs must be the ids of nodes"))?;
        image.holders.push(Holder { node, status: CopyStatus::Removing });
    }
    let receiver = call
        .api
        .server
        .image_receiver(&state, &image)
        .ok_or_else(|| ApiError::bad_request("no node can hold the image: that needs a ready node that runs containers"))?;
    let node_name = call.api.server.image_holders(&state).name(receiver);
    call.plain(&ImageCopy { node_id: receiver.to_string(), node_name, ..ImageCopy::default() })
}

pub async fn record(call: Call) -> HandlerResult {
    let (state, request) = (call.api.server.store().load(), call.json::<ImagePushRequest>()?);
    let mut image = checked(&call, &state, &request)?;
    image.is_built = request.built;
    let node = request.node_id.parse::<NodeId>().ok().filter(|id| call.api.server.image_holders(&state).is_ready(*id));
    let node = node.ok_or_else(|| ApiError::bad_request("NodeID must be the id of the ready node that has received the image"))?;
    call.api.server.submit(Command::WriteObjects { writes: writes(&state, image, node) }).await?;
    Ok(done())
}

/// Stores the image with `node` as a holder, and takes its names from other images.
fn writes(state: &State, mut image: PushedImage, node: NodeId) -> Vec<AnyWrite> {
    let mut writes = Vec::new();
    for other in state.objects::<PushedImage>().filter(|other| other.namespace == image.namespace && other.id != image.id) {
        let names: Vec<Text> = other.names.iter().filter(|name| !image.names.contains(name)).cloned().collect();
        if names.len() < other.names.len() {
            writes.push(put(PushedImage { names, kept_until: image.pushed_at + KEEP_REPLACED, ..PushedImage::clone(other) }));
        }
    }
    if let Some(before) = state.pushed_image(&image.namespace, &image.id) {
        image.names = before.names.iter().chain(&image.names).cloned().collect::<BTreeSet<_>>().into_iter().collect();
        image.holders = before.holders.iter().filter(|holder| holder.node != node).cloned().collect();
        (image.size, image.modify_index) = (before.size, before.modify_index);
        image.is_built |= before.is_built;
    }
    // The leader asks the node, which checks that it has all parts.
    image.holders.push(Holder { node, status: CopyStatus::Copying });
    writes.push(put(image));
    writes
}

pub async fn delete(call: Call) -> HandlerResult {
    let state = call.api.server.store().load();
    let name = short_name(call.parameter());
    let namespace = allowed_namespace(&call, |namespace| owns_image(&call.principal, &state, namespace, &name))?;
    let image = state.pushed_image_named(&namespace, &name).ok_or_else(|| {
        ApiError::not_found(format!("namespace {namespace:?} has no pushed image {name:?}; `pannier image list -pushed` shows them"))
    })?;
    let names = image.names.iter().filter(|own| ***own != *name).cloned().collect();
    call.api.server.submit(Command::WriteObjects { writes: vec![put(PushedImage { names, ..PushedImage::clone(image) })] }).await?;
    Ok(done())
}

fn put(image: PushedImage) -> AnyWrite {
    let index = image.modify_index;
    Write::put(image).if_index(Some(index)).into()
}

/// A name applies to all jobs of a namespace, so the rights for some of them are only enough for the images of their project.
fn allowed_namespace(call: &Call, is_own: impl Fn(&str) -> bool) -> Result<Text, ApiError> {
    let namespace = call.one_namespace()?;
    match call.require(Capability::ImagePush, Resource::Namespace(&namespace)) {
        Err(denial) if !is_own(&namespace) => Err(denial),
        _ => Ok(namespace),
    }
}

/// Adds the reason to a denial that another job has caused. It follows the missing capability, which is all that clients show.
fn with_conflict(call: &Call, state: &State, names: &[String], denial: ApiError) -> ApiError {
    let Ok(namespace) = call.one_namespace() else { return denial };
    if let Some(conflict) = names.iter().take(MAX_NAMES).find_map(|name| image_conflict(&call.principal, state, &namespace, name)) {
        let resource = describe(Resource::Namespace(&namespace));
        return ApiError::denied_for(Capability::ImagePush, &format!("{resource}, because {conflict}"));
    }
    denial
}

/// The image of a valid request, without holders.
fn checked(call: &Call, state: &State, request: &ImagePushRequest) -> Result<PushedImage, ApiError> {
    let allowed = allowed_namespace(call, |namespace| {
        // Others may use the same image under their names, so its record must stay as it is.
        let keeps_record = state.pushed_image(namespace, &request.id).is_none_or(|known| {
            *known.platform == *request.platform && known.layers.iter().map(|layer| &**layer).eq(request.layers.iter().map(String::as_str))
        });
        let has_names = (1..=MAX_NAMES).contains(&request.names.len());
        keeps_record && has_names && request.names.iter().all(|name| owns_image(&call.principal, state, namespace, name))
    });
    let namespace = allowed.map_err(|denial| with_conflict(call, state, &request.names, denial))?;
    namespaces::require(state, &namespace, "the image")?;
    if let Some(problem) = problem(request).or_else(|| platform_problem(state, &request.platform).filter(|_| !request.any_platform)) {
        return Err(ApiError::bad_request(problem));
    }
    crate::jobs::other_users::require_for_push(&call.principal, state, &namespace, &request.names)?;
    Ok(PushedImage {
        namespace,
        id: request.id.as_str().into(),
        names: request.names.iter().map(|name| short_name(name).into()).collect::<BTreeSet<Text>>().into_iter().collect(),
        platform: request.platform.as_str().into(),
        layers: request.layers.iter().map(|layer| layer.as_str().into()).collect(),
        pushed_at: Timestamp::now(),
        ..PushedImage::default()
    })
}

fn problem(request: &ImagePushRequest) -> Option<String> {
    let is_digest = |text: &String| {
        text.strip_prefix("sha256:").is_some_and(|hex| hex.len() == 64 && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')))
    };
    let is_plain = |text: &str| text.len() <= MAX_TEXT && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-/:[]".contains(&b));
    if request.layers.len() > MAX_LAYERS || !request.layers.iter().chain([&request.id]).all(is_digest) {
        return Some(format!("ID and up to {MAX_LAYERS} Layers must be digests: \"sha256:\" and 64 hexadecimal digits in lower case"));
    }
    if !(1..=MAX_NAMES).contains(&request.names.len()) || !is_plain(&request.platform) {
        return Some(format!("an image needs 1 to {MAX_NAMES} Names, and a Platform such as linux/amd64"));
    }
    let wrong = request.names.iter().find(|name| name.is_empty() || !is_plain(name) || name.starts_with(REGISTRY))?;
    Some(format!("{wrong:?} cannot be the name of a pushed image; use one such as app:1"))
}

/// Each node checks the platform again, in more detail, when it starts a container.
fn platform_problem(state: &State, platform: &str) -> Option<String> {
    let wanted = platform.split('/').nth(1).filter(|architecture| !architecture.is_empty())?;
    let nodes = state.nodes().filter(|node| can_hold_images(node));
    let present: BTreeSet<&str> = nodes.filter_map(|node| node.attributes.get("cpu.arch")).map(|name| &**name).collect();
    if present.iter().any(|own| *own == wanted || matches!((*own, wanted), ("amd64", "386") | ("arm64", "arm"))) {
        return None;
    }
    Some(format!(
        "the image is made for {platform}, and no node has that processor: build it with `--platform linux/{}`, or push it with \
         -any-platform",
        present.first()?
    ))
}
