//! The API's view of this node's container images.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use pannier_api::handles::{ByteStream, ImageChunk, NodeError, NodeImages};
use pannier_images::{
    Blobs, Cause, Chunk, CopyState, Credentials, Digest, Image, ImageError, PullPolicy, PullRequest, PushedId, Reference,
};
use pannier_model::pushed_image::parse_pushed_repository;
use pannier_runtime::drivers::docker::Images;
use pannier_transfer::Request;
use pannier_util::blocking;
use pannier_wire::types::images::{
    ImageContact, ImageCopy, ImageCopyStatus, ImageDigest, ImageDigestRequest, ImagePruneResponse, ImagePullRequest, NodeImage,
};

/// How long a response to the leader waits for copies, and how often it looks at them.
const COPY_WAIT: Duration = Duration::from_secs(1);
const COPY_POLL: Duration = Duration::from_millis(20);

/// How long a registry or a mirror may take to tell the digest of a tag.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The same if the node has pulled the tag before, so that a site without its link starts a batch soon.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(3);

pub struct LocalImages(pub Arc<Images>);

/// The operations on pushed images that nodes and servers share.
pub struct PushedParts<'a>(pub &'a Arc<Blobs>);

pub type PendingResult<'a, T> = BoxFuture<'a, Result<T, NodeError>>;

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn node_error(error: ImageError) -> NodeError {
    match error.is_temporary() {
        true => NodeError::Internal(error.to_string()),
        false => NodeError::Invalid(error.to_string()),
    }
}

fn parse(name: &str) -> Result<Reference, NodeError> {
    name.parse::<Reference>().map_err(|error| NodeError::Invalid(error.to_string()))
}

fn parse_digest(text: &str) -> Result<Digest, NodeError> {
    text.parse::<Digest>().map_err(|error| NodeError::Invalid(error.to_string()))
}

pub fn parse_request(bytes: &[u8]) -> Result<Request, NodeError> {
    Request::from_bytes(bytes).map_err(|error| NodeError::Invalid(error.to_string()))
}

fn internal(error: impl ToString) -> NodeError {
    NodeError::Internal(error.to_string())
}

fn pushed_id(repository: String) -> Result<PushedId, NodeError> {
    let (namespace, id) = parse_pushed_repository(&repository).unwrap_or_default();
    let (namespace, digest) = (namespace.to_owned(), parse_digest(id)?);
    Ok(PushedId { namespace, digest, repository })
}

fn describe_copy(state: CopyState) -> ImageCopy {
    match state {
        CopyState::Copying => ImageCopy::default(),
        CopyState::Complete(size) => ImageCopy { status: ImageCopyStatus::Complete, size: Some(size), ..ImageCopy::default() },
        CopyState::Failed(cause) => ImageCopy { status: ImageCopyStatus::Failed, error: cause.to_string(), ..ImageCopy::default() },
    }
}

impl<'a> PushedParts<'a> {
    pub fn missing(self, namespace: &str, digests: Vec<String>) -> Result<Vec<String>, NodeError> {
        let mut missing = Vec::new();
        for digest in digests {
            if !self.0.reserve(namespace, parse_digest(&digest)?) {
                missing.push(digest);
            }
        }
        Ok(missing)
    }

    pub fn upload(self, chunk: ImageChunk) -> PendingResult<'a, ()> {
        let blobs = Arc::clone(self.0);
        let write = move || {
            let digest = chunk.digest.as_deref().map(parse_digest).transpose()?;
            let written =
                blobs.upload(&chunk.namespace, &Chunk { upload: chunk.upload, offset: chunk.offset, bytes: &chunk.bytes, digest });
            written.map_err(|cause| match cause {
                Cause::Invalid(_) => NodeError::Invalid(cause.to_string()),
                Cause::NoRoom(_) => NodeError::NoRoom(cause.to_string()),
                _ => internal(cause),
            })
        };
        async move { blocking::run(write).await.map_err(internal)? }.boxed()
    }

    pub fn hold(self, repositories: Vec<String>) -> PendingResult<'a, Vec<ImageCopy>> {
        async move {
            let images: Arc<[PushedId]> = repositories.into_iter().map(pushed_id).collect::<Result<_, _>>()?;
            let deadline = Instant::now() + COPY_WAIT;
            loop {
                let blobs = Arc::clone(self.0);
                let images = Arc::clone(&images);
                let states = blocking::run(move || blobs.hold(&images)).await.flatten().map_err(internal)?;
                let has_failed = states.iter().any(|state| matches!(state, CopyState::Failed(_)));
                if has_failed || Instant::now() >= deadline || !states.iter().any(|state| matches!(state, CopyState::Copying)) {
                    return Ok(states.into_iter().map(describe_copy).collect());
                }
                tokio::time::sleep(COPY_POLL).await;
            }
        }
        .boxed()
    }

    pub fn piece(self, repository: &'a str, request: &'a [u8]) -> PendingResult<'a, Vec<u8>> {
        let pushed_to = parse_pushed_repository(repository).map(|(namespace, _)| namespace);
        async move { Ok(self.0.answer(repository, pushed_to, parse_request(request)?).await.to_bytes()) }.boxed()
    }

    pub fn blob(self, repository: &str, digest: &str) -> Result<ByteStream, NodeError> {
        let blobs = self.0;
        let digest = parse_digest(digest)?;
        let pushed_to = parse_pushed_repository(repository).map(|(namespace, _)| namespace);
        let pieces = blobs.content(repository, pushed_to, digest);
        Ok(pieces.ok_or_else(|| NodeError::FileNotFound(format!("this node does not have {digest}")))?.map_err(internal).boxed())
    }
}

impl LocalImages {
    fn described(&self, images: &[Image]) -> Vec<NodeImage> {
        let (in_use, users) = (self.0.in_use(), self.0.allocations());
        let described = images.iter().map(|image| NodeImage {
            id: image.digest.to_string(),
            names: image.names.clone(),
            namespaces: image.namespaces.clone(),
            layers: image.layers.len(),
            in_use: in_use.contains(&image.digest),
            allocations: users.get(&image.digest).cloned().unwrap_or_default(),
        });
        described.collect()
    }
}

impl NodeImages for LocalImages {
    fn list(&self) -> PendingResult<'_, Vec<NodeImage>> {
        async move { Ok(self.described(&self.0.list().await.map_err(node_error)?)) }.boxed()
    }

    fn pull(&self, request: ImagePullRequest) -> PendingResult<'_, NodeImage> {
        let ImagePullRequest { image, username, password, namespace, max_age_seconds } = request;
        let credentials = (!username.is_empty()).then_some(Credentials::Password { username, password });
        async move {
            let namespace = (!namespace.is_empty()).then_some(namespace);
            let auth_soft_fail = credentials.is_some();
            let name = parse(&image)?;
            let records = self.0.tag_records();
            let is_recent = max_age_seconds.is_some_and(|seconds| records.was_pulled_within(&name, Duration::from_secs(seconds)));
            let policy = if is_recent { PullPolicy::IfMissing } else { PullPolicy::Always };
            let request = PullRequest { namespace, credentials, auth_soft_fail, policy, ..PullRequest::new(name) };
            let image = self.0.store().await.map_err(node_error)?.ensure(&request).await.map_err(node_error)?;
            if max_age_seconds.is_some() && !is_recent {
                records.note_pull(&request.image).map_err(|error| NodeError::Internal(format!("cannot record the pull: {error}")))?;
            }
            self.described(&[image]).pop().ok_or_else(|| NodeError::Internal("the image is gone".to_owned()))
        }
        .boxed()
    }

    fn digest(&self, request: ImageDigestRequest) -> BoxFuture<'_, ImageDigest> {
        let ImageDigestRequest { image, username, password, auth_soft_fail, namespace } = request;
        let credentials = (!username.is_empty()).then_some(Credentials::Password { username, password });
        let found = async move {
            let image = image.trim_start_matches("https://").parse::<Reference>().map_err(|error| error.to_string())?;
            let store = self.0.store().await.map_err(|error| error.to_string())?;
            let own = namespace.and_then(|name| store.find(&image.loaded_in(&name), None).or_else(|| store.find_for(&image, &name)));
            let pulled = own.map(|own| own.manifest_digest(&image).ok_or_else(|| format!("{image} is from no registry"))).transpose()?;
            let timeout = if pulled.is_some() { RECHECK_TIMEOUT } else { DIGEST_TIMEOUT };
            let request = PullRequest { credentials, auth_soft_fail, timeout, ..PullRequest::new(image) };
            store.digest(&request).await.or_else(|cause| pulled.ok_or_else(|| cause.to_string()))
        };
        let describe = |found: Result<Digest, String>| match found {
            Ok(digest) => ImageDigest { digest: digest.to_string(), ..ImageDigest::default() },
            Err(error) => ImageDigest { error, ..ImageDigest::default() },
        };
        found.map(describe).boxed()
    }

    fn import(&self, archive: PathBuf, name: Option<String>) -> PendingResult<'_, Vec<NodeImage>> {
        async move {
            let name = name.as_deref().map(parse).transpose()?;
            Ok(self.described(&self.0.import(&archive, name.as_ref()).await.map_err(node_error)?))
        }
        .boxed()
    }

    fn prune(&self) -> PendingResult<'_, ImagePruneResponse> {
        async move {
            let removed = self.0.prune().await.map_err(node_error)?;
            Ok(ImagePruneResponse { images: removed.images.len(), layers: removed.layers })
        }
        .boxed()
    }

    fn missing(&self, namespace: &str, digests: Vec<String>) -> Result<Vec<String>, NodeError> {
        PushedParts(self.0.blobs()).missing(namespace, digests)
    }

    fn upload(&self, chunk: ImageChunk) -> PendingResult<'_, ()> {
        PushedParts(self.0.blobs()).upload(chunk)
    }

    fn hold(&self, repositories: Vec<String>) -> PendingResult<'_, Vec<ImageCopy>> {
        PushedParts(self.0.blobs()).hold(repositories)
    }

    fn piece<'a>(&'a self, repository: &'a str, request: &'a [u8]) -> PendingResult<'a, Vec<u8>> {
        PushedParts(self.0.blobs()).piece(repository, request)
    }

    fn blob(&self, repository: &str, digest: &str) -> Result<ByteStream, NodeError> {
        PushedParts(self.0.blobs()).blob(repository, digest)
    }

    fn contact(&self, repository: &str, member: &str) -> Result<ImageContact, NodeError> {
        let contact = self.0.blobs().admit(repository, member).map_err(NodeError::Invalid)?;
        Ok(ImageContact { address: contact.address.to_string(), member: contact.member })
    }
}
