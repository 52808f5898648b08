//! The client of the HTTP API that the command line uses: typed requests, blocking queries, streams.
//!
//! Each noun has a file that adds its requests to [`Client`]. This file has the common parts, such as sending and errors.

mod acl;
mod address;
mod agent;
mod alerts;
mod allocations;
mod backups;
mod certificates;
mod connector;
mod deployments;
mod error;
mod evaluations;
mod exec;
mod files;
mod fleet;
mod history;
mod images;
mod ingress;
mod jobs;
mod keep_alive;
mod login;
mod logs;
mod network;
mod node_pools;
mod nodes;
mod objects;
mod operator;
mod port_choice;
mod program;
mod projects;
mod quotas;
mod request;
mod restarts;
mod root;
mod runs;
mod services;
mod site_replacement;
mod sites;
mod sources;
mod stream;
mod tls;
mod ui_proxy;
mod variables;
mod volume_moves;
mod volumes;

#[cfg(any(test, feature = "testing"))]
pub mod loopback;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::uri::{PathAndQuery, Scheme};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;

use pannier_wire::local_view;
use pannier_wire::types::agent::AgentMember;
use pannier_wire::{KnownError, NO_LEADER};

pub use self::volumes::VolumeQuery;
pub use address::Address;
pub use error::ClientError;
pub use exec::{ExecInputs, ExecOutputs};
pub use files::LogRequest;
pub use jobs::StopOptions;
pub use request::{ApiRequest, Rows};
pub use runs::{ResultOrder, RunFilter, RunList, StartedBatch};
pub use stream::{ByteStream, JsonStream};
pub use tls::{Tls, TlsOptions};
pub use ui_proxy::UiProxy;
pub use variables::VariableChanged;

use connector::Connector;
use pannier_wire::types::status::MemberStatus;
use root::Http;

const TOKEN_HEADER: HeaderName = HeaderName::from_static("x-nomad-token");
const INDEX_HEADER: HeaderName = HeaderName::from_static("x-nomad-index");
const NEXT_TOKEN_HEADER: HeaderName = HeaderName::from_static("x-nomad-nexttoken");

/// A secret. `Debug` and error messages do not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// The agent's address, and the token for it.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    pub address: Address,
    pub token: Option<Token>,
    pub namespace: Option<String>,
    pub region: Option<String>,
    /// For `https` addresses.
    pub tls: Option<Tls>,
}

/// The result of a query and its index.
#[derive(Debug, Clone)]
pub struct Indexed<T> {
    /// The next query waits for a change if it gets this index.
    pub index: u64,
    /// The start of the next page of a list. Empty on the last page.
    pub next_token: String,
    pub value: T,
}

/// The HTTP API of one agent. Clones are cheap and share their connections.
#[derive(Clone)]
pub struct Client {
    http: Http,
    connector: Connector,
    /// The socket for root of the same agent. Set after the first search for it.
    root: Arc<OnceCell<Option<Http>>>,
    options: ClientOptions,
    /// Accept the state that the agent last knew.
    is_stale: bool,
    /// Send every request to the local view.
    is_local_view: bool,
}

/// Names the servers that do not respond, and what to do.
fn explain_missing_leader(members: &[AgentMember]) -> String {
    let silent: Vec<String> = members
        .iter()
        .filter(|member| member.status != MemberStatus::Alive)
        .map(|member| member.name.clone() + " at " + &member.addr)
        .collect();
    let all = members.len();
    // A server that rejects this server is alive, but has an empty `build` tag.
    if members.iter().any(|member| member.status == MemberStatus::Alive && member.tags.get("build").is_some_and(String::is_empty)) {
        return format!(
            "{NO_LEADER}: this server was removed from the cluster. To join again, stop its agent, move `server` in its data directory away, \
             and start it with a new token"
        );
    }
    if silent.len() * 2 < all || all == 0 {
        return format!("{NO_LEADER} at the moment; try again");
    }
    format!(
        "{NO_LEADER}: {} of {all} servers do not answer ({}), and a majority is needed. Start them again; if they run at other \
         addresses, restart them with `-join` and the address of this server; if they are lost for good, \
         run `pannier operator recover` on this server; `pannier docs backup` says how to go on",
        silent.len(),
        silent.join(", ")
    )
}

impl Client {
    pub fn new(options: ClientOptions) -> Self {
        let connector = Connector::new(options.address.clone(), options.tls.clone());
        Self { http: new_http(connector.clone()), connector, root: Arc::default(), options, is_stale: false, is_local_view: false }
    }

    pub fn address(&self) -> &Address {
        &self.options.address
    }

    /// The address for other programs, such as a browser. It has the port at which a request has reached the agent.
    pub fn reached_address(&self) -> Address {
        self.connector.full_address()
    }

    /// Like [`Self::reached_address`], for a client that may not have sent a request.
    pub async fn find_address(&self) -> Address {
        if self.connector.unresolved_host().is_some() {
            // If no port answers, that of an agent is as good as the other.
            let _ = self.connector.connect().await;
        }
        self.reached_address()
    }

    pub fn has_token(&self) -> bool {
        self.options.token.is_some()
    }

    /// The same client for one namespace.
    pub fn in_namespace(&self, namespace: &str) -> Self {
        let options = ClientOptions { namespace: Some(namespace.to_owned()), ..self.options.clone() };
        Self { options, ..self.clone() }
    }

    /// The same client for reading what the agent last knew, which is possible without a leader.
    pub fn stale(&self) -> Self {
        Self { is_stale: true, ..self.clone() }
    }

    /// The requested namespace. `None` if the agent or the job decides.
    pub fn namespace(&self) -> Option<&str> {
        self.options.namespace.as_deref()
    }

    /// Sends a request and decodes the JSON response.
    ///
    /// # Errors
    /// [`ClientError::Status`] for an error response, [`ClientError::Decode`] if the response is not a `T`.
    pub async fn fetch<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<T, ClientError> {
        Ok(self.fetch_indexed(request).await?.value)
    }

    /// As [`Client::fetch`] for a list; `null` is an empty one.
    async fn fetch_list<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<Vec<T>, ClientError> {
        Ok(self.fetch_indexed_list(request).await?.value)
    }

    /// As [`Client::fetch_indexed`] for a list; `null` is an empty one.
    async fn fetch_indexed_list<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<Indexed<Vec<T>>, ClientError> {
        let Indexed { index, next_token, value } = self.fetch_indexed::<Option<Vec<T>>>(request).await?;
        Ok(Indexed { index, next_token, value: value.unwrap_or_default() })
    }

    /// As [`Client::fetch`], with the index of the response.
    pub async fn fetch_indexed<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<Indexed<T>, ClientError> {
        let path = request.path.clone();
        let response = self.send_checked(request).await?;
        let index = header_text(response.headers(), INDEX_HEADER).parse().unwrap_or(0);
        let next_token = header_text(response.headers(), NEXT_TOKEN_HEADER).to_owned();
        let body = self.collect(response).await?;
        let value = serde_json::from_slice(&body).map_err(|source| ClientError::Decode { path, source })?;
        Ok(Indexed { index, next_token, value })
    }

    /// Sends a request and ignores the body of the response.
    pub async fn execute(&self, request: ApiRequest) -> Result<(), ClientError> {
        let response = self.send_checked(request).await?;
        self.collect(response).await.map(drop)
    }

    /// Sends a request and returns the body of the response as a stream.
    pub async fn open(&self, request: ApiRequest) -> Result<ByteStream, ClientError> {
        let response = self.send_checked(request).await?;
        Ok(ByteStream::new(response.into_body(), self.clone()))
    }

    /// Sends a request and returns the JSON values in the response as a stream.
    pub async fn open_json<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<JsonStream<T>, ClientError> {
        let path = request.path.clone();
        Ok(JsonStream::new(self.open(request).await?, path))
    }

    async fn put<B: Serialize, T: DeserializeOwned>(&self, request: ApiRequest, body: &B) -> Result<T, ClientError> {
        let path = request.path.clone();
        let request = request.json(body).map_err(|source| ClientError::Decode { path, source })?;
        self.fetch(request).await
    }

    /// As `put`, but ignores the body of the response.
    async fn submit<B: Serialize>(&self, request: ApiRequest, body: &B) -> Result<(), ClientError> {
        let path = request.path.clone();
        let request = request.json(body).map_err(|source| ClientError::Decode { path, source })?;
        self.execute(request).await
    }

    async fn send_checked(&self, request: ApiRequest) -> Result<Response<Incoming>, ClientError> {
        let response = self.send(request).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        let (status, headers) = (response.status(), response.headers().clone());
        let body = self.collect(response).await.unwrap_or_default();
        Err(self.rejection(status, &headers, &body).await)
    }

    /// The error for a response that is not a success.
    async fn rejection(&self, status: StatusCode, headers: &hyper::HeaderMap, body: &[u8]) -> ClientError {
        let message = status_text(status, body);
        if status == StatusCode::SERVICE_UNAVAILABLE && KnownError::of(&message) == Some(KnownError::NoLeader) {
            // Servers answer this without a leader, too.
            let members = Box::pin(self.server_members()).await.unwrap_or_default();
            return ClientError::NoLeader { explanation: explain_missing_leader(&members.members) };
        }
        ClientError::of_response(status, headers, message, self.has_token())
    }

    async fn collect(&self, response: Response<Incoming>) -> Result<Bytes, ClientError> {
        let collected = response.into_body().collect().await;
        Ok(collected.map_err(|source| self.broken(source))?.to_bytes())
    }

    fn broken(&self, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ClientError {
        ClientError::Transport { address: self.options.address.clone(), source: source.into() }
    }

    fn transport_error(&self, error: hyper_util::client::legacy::Error) -> ClientError {
        if !error.is_connect() {
            return self.broken(error);
        }
        let mut cause = std::error::Error::source(&error);
        while let Some(inner) = cause {
            if let Some(reason) = inner.downcast_ref::<io::Error>() {
                // An `io::Error` cannot be cloned. A TLS error inside it can, and its type must be kept.
                let tls_error = reason.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
                let reason = match tls_error {
                    Some(error) => io::Error::new(reason.kind(), error.clone()),
                    None => io::Error::new(reason.kind(), reason.to_string()),
                };
                return ClientError::Connect { address: self.options.address.clone(), reason };
            }
            cause = inner.source();
        }
        self.broken(error)
    }

    /// The request as it is sent: with this client's namespace and region.
    pub fn scoped(&self, mut call: ApiRequest) -> ApiRequest {
        for (name, value) in [("namespace", &self.options.namespace), ("region", &self.options.region)] {
            if let Some(value) = value
                && !call.has_query(name)
            {
                call = call.query(name, value);
            }
        }
        call.flag("stale", self.is_stale)
    }

    fn to_http(&self, call: ApiRequest) -> Result<Request<Full<Bytes>>, ClientError> {
        let call = self.scoped(call);
        let target = call.target();
        let invalid_path = || ClientError::InvalidPath { path: target.clone() };
        let path_and_query: PathAndQuery = target.parse().map_err(|_| invalid_path())?;
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(self.options.address.authority()).path_and_query(path_and_query);
        let has_body = !call.body.is_empty() || call.method == Method::PUT || call.method == Method::POST;
        let mut request = Request::new(Full::new(call.body));
        *request.method_mut() = call.method;
        *request.uri_mut() = uri.build().map_err(|_| invalid_path())?;
        let headers = request.headers_mut();
        headers.insert(header::USER_AGENT, HeaderValue::from_static(concat!("pannier/", env!("CARGO_PKG_VERSION"))));
        if has_body {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        if let Some(Token(token)) = &self.options.token {
            let mut value = HeaderValue::from_str(token).map_err(|_| ClientError::InvalidHeader { what: "token" })?;
            value.set_sensitive(true);
            headers.insert(TOKEN_HEADER, value);
        }
        if self.is_local_view {
            headers.insert(local_view::HEADER, HeaderValue::from_static(local_view::Mode::Always.name()));
        }
        for (name, value) in call.headers {
            let name: HeaderName = name.parse().map_err(|_| ClientError::InvalidHeader { what: "header name" })?;
            headers.insert(name, HeaderValue::from_str(&value).map_err(|_| ClientError::InvalidHeader { what: "header value" })?);
        }
        Ok(request)
    }
}

fn new_http(connector: Connector) -> Http {
    HttpClient::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector)
}

fn header_text(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn status_text(status: StatusCode, body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    if text.trim().is_empty() {
        return status.canonical_reason().unwrap_or("no reason given").to_owned();
    }
    text.into_owned()
}
