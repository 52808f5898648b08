//! The pushed images that a server holds for edge sites. It keeps only their compressed parts, so it needs no container runtime.
//! It also makes the deltas for a registry's images.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use crate::images::image_peers::ImagePeers;
use crate::images::layer_port::LayerPort;
use crate::images::node_images::{PendingResult, PushedParts, parse_request};
use crate::images::registry_logins::LoginsOfServers;
use pannier_api::handles::{ByteStream, ImageChunk, NodeError, NodeImages};
use pannier_front::{Forwarder, Role};
use pannier_images::{Blobs, Credentials, DeltaOrder, Reference, RegistryConfig};
use pannier_model::NodeId;
use pannier_runtime::drivers::docker::StoredLogins as _;
use pannier_server::Server;
use pannier_server::node_link::LocalLink;
use pannier_state::nodes::image_holders::holder_id;
use pannier_tls::TlsContext;
use pannier_wire::types::images::{
    ImageContact, ImageCopy, ImageDigest, ImageDigestRequest, ImagePruneResponse, ImagePullRequest, NodeImage,
};

const NO_NODE: &str = "this is the id of a server, which only holds pushed images; `pannier node status` lists the nodes";

pub struct ServerImages {
    pub id: NodeId,
    blobs: Arc<Blobs>,
    registries: RegistryConfig,
    server: OnceLock<Weak<Server>>,
}

impl ServerImages {
    /// Creates no file until the server gets an image.
    pub fn open(data_dir: &Path, server: u64, registries: RegistryConfig) -> Self {
        Self { id: holder_id(server), blobs: Blobs::new(data_dir.join("server/images"), 0), registries, server: OnceLock::new() }
    }

    /// Lets the server copy images from their other holders.
    pub fn connect(&self, forwarder: &Arc<Forwarder>, tls: &TlsContext) {
        self.blobs.resume();
        if let Role::Server { server, .. } = &forwarder.role {
            // It is called only once.
            let _ = self.server.set(Arc::downgrade(server));
        }
        // Without a node there is no site, so the port is never opened.
        let port = LayerPort::new(0, Weak::new());
        let peers = ImagePeers { id: self.id, forwarder: Arc::clone(forwarder), tls: tls.clone(), node: Weak::new(), port };
        self.blobs.connect(Arc::new(peers));
    }
}

/// The stored logins that the node itself gets for the repository. Without them, a public image still gets its delta.
async fn logins_of(server: Weak<Server>, node: NodeId, namespace: String, repository: Reference) -> Vec<Credentials> {
    let Some(server) = server.upgrade() else { return Vec::new() };
    let logins = LoginsOfServers { node, link: Arc::new(LocalLink(server)) };
    logins.find_all(&namespace, &repository).await.unwrap_or_default()
}

fn refuse<T: Send + 'static>() -> PendingResult<'static, T> {
    std::future::ready(Err(NodeError::Invalid(NO_NODE.to_owned()))).boxed()
}

impl NodeImages for ServerImages {
    fn missing(&self, namespace: &str, digests: Vec<String>) -> Result<Vec<String>, NodeError> {
        PushedParts(&self.blobs).missing(namespace, digests)
    }

    fn upload(&self, chunk: ImageChunk) -> PendingResult<'_, ()> {
        PushedParts(&self.blobs).upload(chunk)
    }

    fn hold(&self, repositories: Vec<String>) -> PendingResult<'_, Vec<ImageCopy>> {
        PushedParts(&self.blobs).hold(repositories)
    }

    fn piece<'a>(&'a self, repository: &'a str, request: &'a [u8]) -> PendingResult<'a, Vec<u8>> {
        PushedParts(&self.blobs).piece(repository, request)
    }

    fn delta<'a>(
        &'a self,
        node: NodeId,
        namespace: &'a str,
        repository: &'a str,
        layers: &'a str,
        request: &'a [u8],
    ) -> PendingResult<'a, Vec<u8>> {
        async move {
            let layers = serde_json::from_str(layers).map_err(|error| NodeError::Invalid(format!("layers is not valid: {error}")))?;
            let name = repository.parse::<Reference>().map_err(|error| NodeError::Invalid(error.to_string()))?;
            let logins = logins_of(self.server.get().cloned().unwrap_or_default(), node, namespace.to_owned(), name).boxed();
            let order = DeltaOrder { namespace: namespace.to_owned(), repository: repository.to_owned(), layers };
            Ok(self.blobs.answer_delta(order, &self.registries, logins, parse_request(request)?).await.to_bytes())
        }
        .boxed()
    }

    fn blob(&self, repository: &str, digest: &str) -> Result<ByteStream, NodeError> {
        PushedParts(&self.blobs).blob(repository, digest)
    }

    fn list(&self) -> PendingResult<'_, Vec<NodeImage>> {
        refuse()
    }

    fn pull(&self, _request: ImagePullRequest) -> PendingResult<'_, NodeImage> {
        refuse()
    }

    fn digest(&self, _request: ImageDigestRequest) -> BoxFuture<'_, ImageDigest> {
        std::future::ready(ImageDigest { error: NO_NODE.to_owned(), ..ImageDigest::default() }).boxed()
    }

    fn import(&self, _archive: PathBuf, _name: Option<String>) -> PendingResult<'_, Vec<NodeImage>> {
        refuse()
    }

    fn prune(&self) -> PendingResult<'_, ImagePruneResponse> {
        refuse()
    }

    fn contact(&self, _repository: &str, _member: &str) -> Result<ImageContact, NodeError> {
        Err(NodeError::Invalid(NO_NODE.to_owned()))
    }
}
