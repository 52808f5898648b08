//! Requests of root to the agent on this machine. The socket in the agent's data directory needs no token.

use std::path::Path;

use http_body_util::{BodyExt as _, Full};
use hyper::{Response, StatusCode};
use hyper_util::client::legacy::{Client as HttpClient, ResponseFuture};

use super::{Address, ApiRequest, Client, ClientError, ClientOptions, Connector, Incoming, new_http};
use pannier_wire::local_view::{self, Mode, Reason};
use pannier_wire::types::agent::AgentSelf;
use pannier_wire::{DATA_DIR_HEADER, ROOT_SOCKET, SOCKET_HEADER, socket_identity};

pub(super) type Http = HttpClient<Connector, Full<bytes::Bytes>>;

impl Client {
    /// Sends a request and returns the response with any status. If the agent on this machine rejects the request for lack of a token,
    /// the request is repeated over the socket, if this user can open it.
    ///
    /// # Errors
    /// When the agent cannot be reached, or the request is not valid HTTP.
    pub async fn send(&self, request: ApiRequest) -> Result<Response<Incoming>, ClientError> {
        if self.options.token.is_some() || !self.options.address.is_plain_loopback() {
            return self.send_by(&self.http, request).await;
        }
        if let Some(Some(known)) = self.root.get() {
            return self.send_by(known, request).await;
        }
        let response = self.send_by(&self.http, request.clone()).await?;
        if response.status() != StatusCode::FORBIDDEN {
            return Ok(response);
        }
        match self.root.get_or_init(|| self.find_socket()).await {
            Some(socket) => self.send_by(socket, request).await,
            None => Ok(response),
        }
    }

    /// A client for root's socket. `None` if this client has a token or another address, or if this user cannot open the socket.
    pub async fn of_root(&self) -> Option<Self> {
        if self.options.token.is_some() || !self.options.address.is_plain_loopback() {
            return None;
        }
        Some(Self::new(ClientOptions { address: self.socket_address().await?, ..self.options.clone() }))
    }

    async fn send_by(&self, http: &Http, request: ApiRequest) -> Result<Response<Incoming>, ClientError> {
        self.begin(http, request)?.await.map_err(|error| self.transport_error(error))
    }

    /// This function is not `async`, so that hyper's client is compiled here, and not in each crate that sends a request.
    fn begin(&self, http: &Http, request: ApiRequest) -> Result<ResponseFuture, ClientError> {
        Ok(http.request(self.to_http(request)?))
    }

    /// A client for the local view of this machine's node, and the reason for it. `None` if the cluster responds, if the agent is on
    /// another machine or has no node, or if this user cannot open its socket.
    pub async fn local_view(&self) -> Option<(Self, Reason)> {
        // A node would try to have a token checked by the servers.
        let options = ClientOptions { token: None, ..self.options.clone() };
        let address = match &options.address {
            Address::Unix { .. } => options.address.clone(),
            address if address.is_plain_loopback() => Self { options: options.clone(), ..self.clone() }.socket_address().await?,
            _ => return None,
        };
        let client = Self::new(ClientOptions { address, ..options });
        let probe = ApiRequest::get(&["agent", "self"]).header(local_view::HEADER.as_str(), Mode::Auto.name());
        let reason = Reason::of_response(client.send_by(&client.http, probe).await.ok()?.headers())?;
        Some((Self { is_local_view: true, ..client }, reason))
    }

    /// Whether this client comes from [`Self::local_view`].
    pub fn is_local_view(&self) -> bool {
        self.is_local_view
    }

    async fn find_socket(&self) -> Option<Http> {
        Some(new_http(Connector::new(self.socket_address().await?, None)))
    }

    /// The address of root's socket, if this user can open it and it belongs to the agent that answers.
    async fn socket_address(&self) -> Option<Address> {
        // The agent closes the connection of a denied request whose body it has not read, and the pool may not know that yet.
        let http = new_http(Connector::new(self.options.address.clone(), None));
        // This route is never denied, so it leaves no record in the audit log. Standalone agents and earlier releases need the other one.
        let mut response = self.send_by(&http, ApiRequest::get(&["agent", "health"])).await.ok()?;
        if !response.headers().contains_key(DATA_DIR_HEADER) {
            response = self.send_by(&http, ApiRequest::get(&["agent", "self"])).await.ok()?;
        }
        let identity = response.headers().get(SOCKET_HEADER).cloned();
        let data_dir = match response.headers().get(DATA_DIR_HEADER) {
            Some(named) => String::from_utf8(named.as_bytes().to_vec()).ok()?,
            None => {
                let agent: AgentSelf = serde_json::from_slice(&response.into_body().collect().await.ok()?.to_bytes()).ok()?;
                agent.config.get("DataDir")?.as_str()?.to_owned()
            }
        };
        if identity.is_some_and(|named| socket_identity(Path::new(&data_dir)).is_none_or(|local| named != *local)) {
            return None;
        }
        let address = Address::Unix { path: Path::new(&data_dir).join(ROOT_SOCKET) };
        Connector::new(address.clone(), None).connect().await.ok()?;
        Some(address)
    }
}
