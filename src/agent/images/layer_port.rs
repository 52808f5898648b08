//! The port at which this node gives layers to the other nodes of its site, over mutual TLS.
//!
//! A neighbour first asks through the servers, which allow that only for the repositories of its own tasks. This node then admits that
//! neighbour's certificate for that repository. The port opens at the first such request.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use axum::http::{Request, Response, StatusCode};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use tokio::time::Instant;

use pannier_images::{Blobs, Digest};
use pannier_model::pushed_image::parse_pushed_repository;
use pannier_model::security::Identity;
use pannier_rpc::{Body, Caller, Handler, Listener, ListenerConfig};
use pannier_tls::TlsContext;
use pannier_transfer::MAX_REQUEST_BYTES;
use pannier_util::percent;
use pannier_util::sync::lock;
use pannier_util::task::OwnedTask;

/// After this time, a neighbour has to ask through the servers again.
const ADMISSION: Duration = Duration::from_secs(600);

const MAX_CONNECTIONS: usize = 256;

const STATE: &str = "state";
const PIECE: &str = "piece";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    State,
    /// The body is the request of a transfer.
    Piece,
}

impl Question {
    pub fn path(self, repository: &str, digest: Digest) -> String {
        let name = match self {
            Self::State => STATE,
            Self::Piece => PIECE,
        };
        format!("/layer/{name}/{digest}/{}", percent::encode(repository))
    }

    fn parse(path: &str) -> Option<(Self, String, Digest)> {
        let mut parts = path.strip_prefix("/layer/")?.splitn(3, '/');
        let question = match parts.next()? {
            STATE => Self::State,
            PIECE => Self::Piece,
            _ => return None,
        };
        let digest = parts.next()?.parse().ok()?;
        Some((question, percent::decode(parts.next()?).ok()?, digest))
    }
}

pub struct LayerPort {
    port: u16,
    layers: Arc<Layers>,
    open: Mutex<Option<(SocketAddr, OwnedTask)>>,
}

struct Layers {
    blobs: Weak<Blobs>,
    /// When each member was admitted for a repository.
    admitted: Mutex<BTreeMap<(Identity, String), Instant>>,
}

impl LayerPort {
    pub fn new(port: u16, blobs: Weak<Blobs>) -> Self {
        Self { port, layers: Arc::new(Layers { blobs, admitted: Mutex::default() }), open: Mutex::default() }
    }

    /// Lets a member read the layers of a repository. Returns the address of the port.
    pub fn admit(&self, member: Identity, repository: &str, own: IpAddr, tls: &TlsContext) -> io::Result<SocketAddr> {
        self.layers.admit(member, repository);
        let mut open = lock(&self.open);
        if let Some((address, _)) = open.as_ref().filter(|(address, _)| address.ip() == own) {
            return Ok(*address);
        }
        let socket = std::net::TcpListener::bind((own, self.port)).or_else(|error| {
            tracing::warn!(%error, port = self.port, "cannot open client.layer_port; the site gets layers at another port");
            std::net::TcpListener::bind((own, 0))
        })?;
        socket.set_nonblocking(true)?;
        let address = socket.local_addr()?;
        let config = ListenerConfig { max_connections: MAX_CONNECTIONS, max_streams: 1024, ..ListenerConfig::default() };
        let listener = Listener::new(tokio::net::TcpListener::from_std(socket)?, tls.clone(), config);
        *open = Some((address, OwnedTask::spawn(listener.serve(Arc::clone(&self.layers)))));
        Ok(address)
    }
}

impl Layers {
    fn admit(&self, member: Identity, repository: &str) {
        let mut admitted = lock(&self.admitted);
        admitted.retain(|_, since| since.elapsed() < ADMISSION);
        admitted.insert((member, repository.to_owned()), Instant::now());
    }

    /// The question of a member that is admitted for its repository.
    fn admitted_question(&self, caller: Option<Identity>, path: &str) -> Result<(Question, String, Digest), StatusCode> {
        let member = caller.ok_or(StatusCode::FORBIDDEN)?;
        let (question, repository, digest) = Question::parse(path).ok_or(StatusCode::BAD_REQUEST)?;
        if lock(&self.admitted).get(&(member, repository.clone())).is_none_or(|since| since.elapsed() >= ADMISSION) {
            return Err(StatusCode::FORBIDDEN);
        }
        Ok((question, repository, digest))
    }

    async fn answer(&self, caller: Option<Identity>, request: Request<Incoming>) -> Result<Body, StatusCode> {
        let (question, repository, digest) = self.admitted_question(caller, request.uri().path())?;
        let blobs = self.blobs.upgrade().ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
        let pushed_to = parse_pushed_repository(&repository).map(|(namespace, _)| namespace);
        match question {
            Question::State => {
                Ok(pannier_rpc::full(serde_json::to_vec(&blobs.layer_state(&repository, pushed_to, digest)).unwrap_or_default()))
            }
            Question::Piece => {
                let body = pannier_rpc::whole(request.into_body(), MAX_REQUEST_BYTES).await.map_err(|_| StatusCode::BAD_REQUEST)?;
                let request = pannier_transfer::Request::from_bytes(&body).map_err(|_| StatusCode::BAD_REQUEST)?;
                Ok(pannier_rpc::full(blobs.answer_neighbour(&repository, pushed_to, request).await.to_bytes()))
            }
        }
    }
}

impl Handler for Layers {
    fn handle(self: Arc<Self>, caller: Caller, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        async move {
            let (status, body) = match self.answer(caller.identity, request).await {
                Ok(body) => (StatusCode::OK, body),
                Err(status) => (status, pannier_rpc::empty()),
            };
            let mut response = Response::new(body);
            *response.status_mut() = status;
            response
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::NodeId;

    #[tokio::test(start_paused = true)]
    async fn only_an_admitted_member_is_answered_for_its_repository_and_for_a_limited_time() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = Blobs::new(directory.path().to_owned(), 100);
        let layers = Layers { blobs: Arc::downgrade(&blobs), admitted: Mutex::default() };
        let (own, other) = (Identity::client(NodeId(1)), Identity::client(NodeId(2)));
        let refusal = |caller: Option<Identity>, repository: &str| {
            layers.admitted_question(caller, &Question::State.path(repository, Digest::of(b"layer"))).err()
        };
        layers.admit(own, "lab:5000/shop");
        assert_eq!(refusal(Some(own), "lab:5000/shop"), None);
        for (caller, repository) in [(Some(own), "lab:5000/bank"), (Some(other), "lab:5000/shop"), (None, "lab:5000/shop")] {
            assert_eq!(refusal(caller, repository), Some(StatusCode::FORBIDDEN));
        }
        tokio::time::advance(ADMISSION).await;
        assert_eq!(refusal(Some(own), "lab:5000/shop"), Some(StatusCode::FORBIDDEN));
    }
}
