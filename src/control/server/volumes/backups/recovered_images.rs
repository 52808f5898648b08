//! Gives the images that `operator recover` has downloaded to a node, as a push does. The usual copying then makes their second copies.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use super::cluster::Failure;
use super::images::{NODE_TIMEOUT, PartChunk, TransferError, connection};
use super::propose;
use crate::Server;
use crate::controller::{Controller, OnError, RoundError, while_leading};
use pannier_files::removal::remove_tree;
use pannier_model::NodeId;
use pannier_model::pushed_image::{CopyStatus, Holder, PushedImage};
use pannier_state::nodes::image_holders::ImageHolders;
use pannier_state::objects::Write;
use pannier_util::blocking;
use pannier_util::random::random_u128;

const CHUNK_BYTES: u64 = 2 << 20;
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

struct RecoveredImages {
    /// It is removed when nodes have all of its images.
    directory: PathBuf,
}

/// Never returns.
pub fn return_recovered_images(server: Arc<Server>, directory: PathBuf) -> BoxFuture<'static, ()> {
    Box::pin(async move { Box::pin(while_leading::<RecoveredImages, PathBuf>(&server, &directory)).await })
}

impl Controller<PathBuf> for RecoveredImages {
    const NAME: &'static str = "recovered_images";
    const ON_ERROR: OnError = OnError::RetryAfter(Duration::from_secs(5));

    fn new(directory: &PathBuf) -> Self {
        Self { directory: directory.clone() }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        // A server that is still applying its log would find no images, and remove the directory.
        let barrier = server.raft().read_barrier(pannier_raft::Consistency::Lease).await;
        barrier.map_err(|error| RoundError::new("cannot read the list of pushed images", error))?;
        let state = server.store().load();
        let machines = server.image_holders(&state);
        let mut lost = state.pushed_images_in_use();
        lost.retain(|image| self.has(image) && !has_holder(&machines, image, &CopyStatus::Complete));
        if lost.is_empty() && self.directory.exists() {
            let directory = self.directory.clone();
            let removed = blocking::run(move || remove_tree(directory)).await.flatten();
            return removed.map_err(|error| RoundError::new("cannot remove the recovered images", error));
        }
        lost.retain(|image| !has_holder(&machines, image, &CopyStatus::Copying));
        let mut result = Ok(());
        for image in &lost {
            if let Err(error) = Box::pin(push(server, image, &self.directory)).await {
                result = Err(RoundError::new(format!("cannot give the recovered image {} to a node", image.label()), error));
            }
        }
        result
    }

    async fn wait(&mut self, _: &Server) {
        if !self.directory.exists() {
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

impl RecoveredImages {
    fn has(&self, image: &PushedImage) -> bool {
        image.parts().all(|part| self.directory.join(image.file_name(part)).exists())
    }
}

fn has_holder(machines: &ImageHolders<'_>, image: &PushedImage, status: &CopyStatus) -> bool {
    image.holders.iter().any(|holder| holder.status == *status && machines.is_ready(holder.node))
}

/// Does nothing while no node can hold the image.
async fn push(server: &Server, image: &PushedImage, directory: &Path) -> Result<(), Failure> {
    // A holder whose copy has failed may be the only node.
    let without_holders = PushedImage { holders: Vec::new(), ..image.clone() };
    let node = server.image_receiver(&server.store().load(), &without_holders);
    let Some(node) = node else { return Ok(()) };
    for part in image.parts() {
        send_part(server, node, image, part, directory).await?;
    }
    let state = server.store().load();
    let Some(stored) = state.pushed_image(&image.namespace, &image.id) else { return Ok(()) };
    let mut held = PushedImage::clone(stored);
    held.holders.retain(|holder| holder.node != node);
    held.holders.push(Holder { node, status: CopyStatus::Copying });
    Ok(propose(server, vec![Write::put(held).if_index(Some(stored.modify_index)).into()]).await?)
}

/// The node checks the digest.
async fn send_part(server: &Server, node: NodeId, image: &PushedImage, part: &str, directory: &Path) -> Result<(), TransferError> {
    let nodes = connection(server)?;
    let mut file = File::open(directory.join(image.file_name(part))).await?;
    let size = file.metadata().await?.len();
    let upload = random_u128() as u32;
    let mut offset = 0;
    loop {
        let end = size.min(offset + CHUNK_BYTES);
        let mut bytes = vec![0; (end - offset) as usize];
        file.read_exact(&mut bytes).await?;
        let is_last = end == size;
        let chunk = PartChunk { namespace: &image.namespace, upload, offset, bytes, digest: is_last.then_some(part) };
        timeout(NODE_TIMEOUT, nodes.write_part(node, chunk)).await??;
        if is_last {
            return Ok(());
        }
        offset = end;
    }
}
