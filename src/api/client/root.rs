//! Requests of root to the agent on this machine. The socket in the agent's data directory needs no token.

use std::path::Path;

use http_body_util::{BodyExt as _, Full};
use hyper::{Response, StatusCode};
use hyper_util::client::legacy::Client as HttpClient;

use super::{Address, ApiRequest, Client, ClientError, Connector, Incoming, new_http};
use crate::serve_unix::{DATA_DIR_HEADER, ROOT_SOCKET};
use crate::types::agent::AgentSelf;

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
        let answer = self.send_by(&self.http, request.clone()).await?;
        if answer.status() != StatusCode::FORBIDDEN {
            return Ok(answer);
        }
        match self.root.get_or_init(|| self.find_socket()).await {
            Some(socket) => self.send_by(socket, request).await,
            None => Ok(answer),
        }
    }

    async fn send_by(&self, http: &Http, request: ApiRequest) -> Result<Response<Incoming>, ClientError> {
        let request = self.to_http(request)?;
        http.request(request).await.map_err(|error| self.transport_error(error))
    }

    async fn find_socket(&self) -> Option<Http> {
        let answer = self.send_by(&self.http, ApiRequest::get(&["agent", "self"])).await.ok()?;
        let data_dir = match answer.headers().get(DATA_DIR_HEADER) {
            Some(named) => String::from_utf8(named.as_bytes().to_vec()).ok()?,
            None => {
                let agent: AgentSelf = serde_json::from_slice(&answer.into_body().collect().await.ok()?.to_bytes()).ok()?;
                agent.config.get("DataDir")?.as_str()?.to_owned()
            }
        };
        let address = Address::Unix { path: Path::new(&data_dir).join(ROOT_SOCKET) };
        Connector::connect(address.clone(), None).await.ok()?;
        Some(new_http(Connector::new(address, None)))
    }
}
