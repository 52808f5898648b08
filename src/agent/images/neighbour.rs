//! The direct connection to the [port for layers](crate::images::layer_port) of another node of the site.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use crate::images::layer_port::Question;
use crate::images::responses::{reply_of, text_of};
use pannier_front::Forwarder;
use pannier_images::{Digest, LayerState, Neighbour, digest_of};
use pannier_model::security::Identity;
use pannier_rpc::Channel;
use pannier_tls::TlsContext;
use pannier_transfer::{Reply, SourceError};
use pannier_util::percent;
use pannier_util::sync::lock;
use pannier_wire::types::images::ImageContact;

/// For a request through the servers. Downloads may fill the link to them.
pub const SERVER_TIMEOUT: Duration = Duration::from_secs(20);

/// What it takes to ask a node for the layers of a repository.
pub struct Introduction {
    pub forwarder: Arc<Forwarder>,
    pub tls: TlsContext,
    pub node: String,
    pub repository: String,
    pub has_priority: bool,
}

impl Introduction {
    pub async fn connect(self) -> Option<Arc<dyn Neighbour>> {
        match self.admission().await {
            Ok(channel) => Some(Arc::new(Link { introduction: self, channel: Mutex::new(channel) })),
            Err(reason) => {
                tracing::warn!(node = self.node.as_str(), reason = reason.as_str(), "cannot share layers with another node of the site");
                None
            }
        }
    }

    async fn admission(&self) -> Result<Channel, String> {
        let (repository, member) = (percent::encode(&self.repository), percent::encode(&self.tls.own().identity.to_string()));
        let target = format!("/v1/client/images/contact/{repository}?node_id={}&member={member}", self.node);
        let asking = async { text_of(self.forwarder.request(Method::GET, &target, Vec::new()).await).await };
        let text = tokio::time::timeout(SERVER_TIMEOUT, asking).await.map_err(|_| "it does not answer through the servers".to_owned())?;
        let Ok(contact) = serde_json::from_str::<ImageContact>(&text) else { return Err(text) };
        Ok(Channel::to_neighbour(contact.address, self.tls.clone(), contact.member.parse::<Identity>()?))
    }
}

struct Link {
    introduction: Introduction,
    channel: Mutex<Channel>,
}

impl Link {
    async fn ask(&self, question: Question, digest: Digest) -> Result<Response<Body>, String> {
        let response = self.send_admitted(&question.path(&self.introduction.repository, digest), Method::GET, Bytes::new()).await?;
        if response.status() == StatusCode::OK { Ok(response) } else { Err(format!("it answers {}", response.status())) }
    }

    async fn send_admitted(&self, path: &str, method: Method, body: Bytes) -> Result<Response<Body>, String> {
        let response = self.send(path, method.clone(), body.clone()).await?;
        if response.status() != StatusCode::FORBIDDEN {
            return Ok(response);
        }
        // A long download outlasts the admission.
        let channel = self.introduction.admission().await?;
        *lock(&self.channel) = channel;
        self.send(path, method, body).await
    }

    async fn send(&self, path: &str, method: Method, body: Bytes) -> Result<Response<Body>, String> {
        let request = Request::builder().method(method).uri(path).body(pannier_rpc::full(body)).map_err(|error| error.to_string())?;
        let channel = lock(&self.channel).clone();
        let response = channel.send(request).await.map_err(|error| format!("{error}; firewalls must allow client.layer_port in a site"))?;
        Ok(response.map(Body::new))
    }
}

impl Neighbour for Link {
    fn node(&self) -> &str {
        &self.introduction.node
    }

    fn has_priority(&self) -> bool {
        self.introduction.has_priority
    }

    fn state(&self, digest: Digest) -> BoxFuture<'_, Result<LayerState, String>> {
        async move {
            let response = self.ask(Question::State, digest).await?;
            serde_json::from_str(&text_of(response).await).map_err(|_| "its answer is not understood".to_owned())
        }
        .boxed()
    }

    fn piece(&self, request: pannier_transfer::Request) -> BoxFuture<'_, Result<Reply, SourceError>> {
        async move {
            let path = Question::Piece.path(&self.introduction.repository, digest_of(request.content));
            reply_of(self.send_admitted(&path, Method::POST, request.to_bytes().into()).await.map_err(SourceError::Unreachable)?).await
        }
        .boxed()
    }
}
