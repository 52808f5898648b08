//! Sends one image to the cluster.

use std::io::{self, Read as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use serde::Serialize;
use tokio::sync::mpsc;

use crate::output::note;
use crate::terminal::Stream;
use pannier_client::{Client, ClientError};
use pannier_images::export::{ExportedImage, ExportedPart};
use pannier_util::byte_size::human_size;
use pannier_util::progress::bar;
use pannier_util::random::random_u128;
use pannier_wire::types::images::{ImageCopy, ImageCopyStatus, ImagePushRequest, PushedImage};

/// Bytes in one request. A node passes a request on within 30 seconds, also over a slow link.
const CHUNK: u64 = 2 << 20;

/// How often a layer is sent, or the image is recorded, before the push fails.
const TRIES: u32 = 4;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long the command waits for the second copy.
const COPY_TIMEOUT: Duration = Duration::from_secs(300);
const COPY_POLL: Duration = Duration::from_secs(5);

/// The result of a push.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pushed {
    #[serde(flatten)]
    pub image: PushedImage,
    pub layers: usize,
    /// The others were on the node.
    pub sent_layers: usize,
    pub sent_bytes: u64,
}

impl Pushed {
    pub fn summary(&self, names: &[String]) -> String {
        let complete = self.image.copies.iter().filter(|copy| copy.status == ImageCopyStatus::Complete);
        format!(
            "Pushed {} ({}) to {}: sent {} of {} layers, {}",
            names.join(", "),
            super::short_id(&self.image.id),
            complete.map(|copy| copy.node_name.as_str()).collect::<Vec<_>>().join(" and "),
            self.sent_layers,
            self.layers,
            human_size(self.sent_bytes)
        )
    }
}

/// Pushes the first of `variants` whose platform the cluster has.
pub async fn push(client: &Client, variants: &[ExportedImage], names: &[String], any_platform: bool) -> anyhow::Result<Pushed> {
    Box::pin(push_as(client, variants, &ImagePushRequest { names: names.to_vec(), any_platform, ..ImagePushRequest::default() })).await
}

/// Like [`push`], for an image that was built for a service of a Compose project.
pub async fn push_built(client: &Client, variants: &[ExportedImage], names: &[String]) -> anyhow::Result<Pushed> {
    Box::pin(push_as(client, variants, &ImagePushRequest { names: names.to_vec(), built: true, ..ImagePushRequest::default() })).await
}

/// `common` has the fields that are the same for all variants.
async fn push_as(client: &Client, variants: &[ExportedImage], common: &ImagePushRequest) -> anyhow::Result<Pushed> {
    let mut target = select(client, variants, common).await?;
    loop {
        let (image, request, node) = &target;
        let refusal = match Box::pin(push_to(client, image, request, node)).await {
            Err(error) if matches!(error.downcast_ref(), Some(ClientError::Status { code: 507, .. })) => error,
            pushed => return pushed,
        };
        let mut next = request.clone();
        next.refused_node_ids.push(node.node_id.clone());
        let other = select(client, std::slice::from_ref(*image), &next).await;
        // Servers of an earlier release name the same node again.
        let Some(other) = other.ok().filter(|(_, _, other)| !next.refused_node_ids.contains(&other.node_id)) else { return Err(refusal) };
        note(&format!("Node {} has no space for the image, so it goes to {}.", node.node_name, other.2.node_name));
        target = other;
    }
}

async fn push_to(client: &Client, image: &ExportedImage, request: &ImagePushRequest, node: &ImageCopy) -> anyhow::Result<Pushed> {
    let parts = || image.layers.iter().chain([&image.config]);
    let mut missing = client.missing_image_parts(&node.node_id, parts().map(|part| part.digest.to_string()).collect()).await?;
    // An image can have a layer several times.
    let is_first_of_missing = |part: &&ExportedPart| {
        let count = missing.len();
        missing.retain(|digest| *digest != part.digest.to_string());
        missing.len() < count
    };
    let wanted: Vec<&ExportedPart> = parts().filter(is_first_of_missing).collect();
    let mut progress = Progress { done: 0, total: wanted.iter().map(|part| part.size()).sum(), is_shown: Stream::Error.is_terminal() };
    let mut sent_bytes = 0;
    for part in &wanted {
        let sent = Box::pin(send_with_retries(client, &node.node_id, part, &progress)).await;
        sent_bytes += sent.with_context(|| {
            format!("cannot send the image to node {}. Nothing has changed; another push sends only what is still missing", node.node_name)
        })?;
        progress.done += part.size();
    }
    drop(progress);
    record(client, request).await?;
    let sent_layers = wanted.iter().filter(|part| part.digest != image.config.digest).count();
    Ok(Pushed { image: await_copies(client, request).await?, layers: image.layers.len(), sent_layers, sent_bytes })
}

async fn select<'a>(
    client: &Client,
    variants: &'a [ExportedImage],
    common: &ImagePushRequest,
) -> anyhow::Result<(&'a ExportedImage, ImagePushRequest, ImageCopy)> {
    let mut rejection = None;
    for image in variants {
        let request = ImagePushRequest {
            id: image.config.digest.to_string(),
            platform: image.platform.clone(),
            layers: image.layers.iter().map(|layer| layer.digest.to_string()).collect(),
            ..common.clone()
        };
        match client.image_push_target(&request).await {
            Ok(node) => return Ok((image, ImagePushRequest { node_id: node.node_id.clone(), ..request }, node)),
            Err(error @ ClientError::Status { code: 400, .. }) => rejection = rejection.or(Some(error)),
            Err(error) if error.is_not_found() => bail!("the servers do not take images: they need pannier 0.7 or later"),
            Err(error) => return Err(error.into()),
        }
    }
    Err(rejection.context("the archive has no image")?.into())
}

async fn send_with_retries(client: &Client, node: &str, part: &ExportedPart, progress: &Progress) -> anyhow::Result<u64> {
    let mut tries = 1;
    loop {
        // 404: the node is not connected at the moment.
        let may_pass = |error: &ClientError| error.is_transient() || error.is_not_found();
        match send(client, node, part, progress).await {
            Err(error) if tries < TRIES && error.downcast_ref::<ClientError>().is_some_and(may_pass) => tries += 1,
            sent => return sent,
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Compresses on another thread, while the previous chunk is under way. Returns the bytes sent.
#[expect(clippy::disallowed_methods, reason = "it starts a thread for that")]
async fn send(client: &Client, node: &str, part: &ExportedPart, progress: &Progress) -> anyhow::Result<u64> {
    let (queue, mut chunks) = mpsc::channel(1);
    let read = Arc::new(AtomicU64::new(0));
    let (source, counter) = (part.clone(), Arc::clone(&read));
    let compressing = tokio::task::spawn_blocking(move || {
        let count = |bytes| {
            counter.fetch_add(bytes, Ordering::Relaxed);
        };
        let mut content = source.gzip(&count)?;
        loop {
            let mut chunk = Vec::new();
            let is_last = (content.by_ref().take(CHUNK).read_to_end(&mut chunk)? as u64) < CHUNK;
            if queue.blocking_send((chunk, is_last)).is_err() || is_last {
                return io::Result::Ok(());
            }
        }
    });
    let (upload, mut offset) = (random_u128() as u32, 0);
    while let Some((chunk, is_last)) = chunks.recv().await {
        let length = chunk.len() as u64;
        client.upload_image_chunk(node, upload.into(), offset, chunk, is_last.then(|| part.digest.to_string())).await?;
        offset += length;
        progress.show(read.load(Ordering::Relaxed));
    }
    compressing.await?.with_context(|| format!("cannot read the layer {}", part.digest))?;
    Ok(offset)
}

async fn record(client: &Client, request: &ImagePushRequest) -> Result<(), ClientError> {
    for _ in 1..TRIES {
        match client.record_image_push(request).await {
            // Another write has changed one of the images.
            Err(ClientError::Status { code: 409, .. }) => {}
            recorded => return recorded,
        }
    }
    client.record_image_push(request).await
}

/// Waits until enough nodes have the image. One is enough if another has failed or is slow.
async fn await_copies(client: &Client, request: &ImagePushRequest) -> anyhow::Result<PushedImage> {
    let (begun, mut index) = (Instant::now(), 0);
    loop {
        let images = client.pushed_images(index, COPY_POLL).await?;
        index = images.index;
        let image = images.value.into_iter().find(|image| image.id == request.id).context("the image was deleted meanwhile")?;
        let count = |status| image.copies.iter().filter(|copy| copy.status == status).count();
        let (complete, is_copying) = (count(ImageCopyStatus::Complete), count(ImageCopyStatus::Copying) > 0);
        if complete >= image.wanted_copies && !is_copying {
            return Ok(image);
        }
        let failed = image.copies.iter().find(|copy| copy.status == ImageCopyStatus::Failed).filter(|_| !is_copying);
        let problem = match failed {
            Some(copy) => format!("node {}: {}", copy.node_name, copy.error),
            None if begun.elapsed() >= COPY_TIMEOUT => "the copying takes long".to_owned(),
            None => continue,
        };
        if complete == 0 {
            bail!("no node has the whole image ({problem}); push it again");
        }
        note(&format!("Warning: only one node has the image so far ({problem}). The cluster keeps trying."));
        return Ok(image);
    }
}

/// A bar on the terminal, in bytes of the archive. Dropping this removes it.
struct Progress {
    /// Of the finished parts.
    done: u64,
    total: u64,
    is_shown: bool,
}

impl Progress {
    fn show(&self, of_current: u64) {
        let done = self.done + of_current;
        self.draw(&format!("{} {} of {}", bar(done, self.total), human_size(done), human_size(self.total)));
    }

    fn draw(&self, line: &str) {
        if self.is_shown {
            // A closed terminal must not end the push.
            let _ = write!(io::stderr(), "\r\x1b[K{line}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.draw("");
    }
}
