//! A session with a command inside a task.

use bytes::Bytes;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use hyper::header::{self, HeaderValue};
use hyper::http::uri::Scheme;
use hyper::{Request, Uri};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::{Error as SocketError, Message, handshake::client::generate_key};

use super::connector::Duplex;
use super::{Address, ApiRequest, Client, ClientError, status_text};
use pannier_wire::types::exec::{ExecInputFrame, ExecOutputFrame, ExecStream, TerminalSize};

type Socket = WebSocketStream<Box<dyn Duplex>>;

/// The user's side of a session.
pub struct ExecInputs {
    sink: SplitSink<Socket, Message>,
    address: Address,
}

/// The command's side of a session.
pub struct ExecOutputs {
    source: SplitStream<Socket>,
    client: Client,
}

impl Client {
    /// Runs a command inside a running task. Dropping both halves ends it.
    pub async fn exec(&self, alloc: &str, task: &str, command: &[String], tty: bool) -> Result<(ExecInputs, ExecOutputs), ClientError> {
        let command = serde_json::Value::from(command).to_string();
        let call = ApiRequest::get(&["client", "allocation", alloc, "exec"]).query("task", task).query("command", command);
        self.open_session(call.query("tty", if tty { "true" } else { "false" })).await
    }

    /// Runs a command on a node. An empty one stands for a login shell.
    pub async fn exec_on_node(&self, node: &str, command: &[String], tty: bool) -> Result<(ExecInputs, ExecOutputs), ClientError> {
        let mut call = ApiRequest::get(&["client", "exec"]).query("node_id", node).query("tty", if tty { "true" } else { "false" });
        if !command.is_empty() {
            call = call.query("command", serde_json::Value::from(command).to_string());
        }
        self.open_session(call).await
    }

    /// Runs an action of a job. `query` can have `action`, `allocID`, `group`, `task` and `tty`.
    pub async fn run_action(&self, job: &str, query: &[(&str, &str)]) -> Result<(ExecInputs, ExecOutputs), ClientError> {
        let call = ApiRequest::get(&["job", job, "action"]);
        self.open_session(query.iter().fold(call, |call, (name, value)| call.query(name, value))).await
    }

    /// Like [`Self::send`], it repeats a denied request over root's socket.
    async fn open_session(&self, call: ApiRequest) -> Result<(ExecInputs, ExecOutputs), ClientError> {
        let denial = match self.open_websocket(call.clone()).await {
            Err(error) if error.is_forbidden() => error,
            other => return other,
        };
        let Some(root) = Box::pin(self.of_root()).await else { return Err(denial) };
        Box::pin(root.open_websocket(call)).await
    }

    async fn open_websocket(&self, call: ApiRequest) -> Result<(ExecInputs, ExecOutputs), ClientError> {
        let request = self.to_http(call)?;
        let (head, _) = request.into_parts();
        let mut request = Request::from_parts(head, ());
        *request.uri_mut() = of_socket(request.uri());
        let host = HeaderValue::from_str(self.options.address.authority()).map_err(|_| ClientError::InvalidHeader { what: "host" })?;
        let key = HeaderValue::from_str(&generate_key()).map_err(|_| ClientError::InvalidHeader { what: "key" })?;
        for (name, value) in [
            (header::HOST, host),
            (header::CONNECTION, HeaderValue::from_static("Upgrade")),
            (header::UPGRADE, HeaderValue::from_static("websocket")),
            (header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13")),
            (header::SEC_WEBSOCKET_KEY, key),
        ] {
            request.headers_mut().insert(name, value);
        }
        let address = self.options.address.clone();
        let stream = self.connector.connect().await;
        let stream = stream.map_err(|reason| ClientError::Connect { address: address.clone(), reason })?;
        match tokio_tungstenite::client_async(request, stream).await {
            Ok((socket, _)) => {
                let (sink, source) = socket.split();
                Ok((ExecInputs { sink, address }, ExecOutputs { source, client: self.clone() }))
            }
            Err(SocketError::Http(response)) => {
                let message = status_text(response.status(), response.body().as_deref().unwrap_or_default());
                Err(ClientError::of_response(response.status(), response.headers(), message, self.has_token()))
            }
            Err(error) => Err(self.broken(error)),
        }
    }
}

/// The library accepts only URIs with the scheme of WebSockets.
fn of_socket(uri: &Uri) -> Uri {
    let mut parts = uri.clone().into_parts();
    parts.scheme = Scheme::try_from("ws").ok();
    Uri::from_parts(parts).unwrap_or_else(|_| uri.clone())
}

impl ExecInputs {
    pub async fn write(&mut self, data: Bytes) -> Result<(), ClientError> {
        self.send(ExecInputFrame { stdin: Some(ExecStream { data: data.into(), close: false }), ..ExecInputFrame::default() }).await
    }

    pub async fn close(&mut self) -> Result<(), ClientError> {
        self.send(ExecInputFrame { stdin: Some(ExecStream { data: Vec::new(), close: true }), ..ExecInputFrame::default() }).await
    }

    pub async fn resize(&mut self, height: u16, width: u16) -> Result<(), ClientError> {
        self.send(ExecInputFrame { tty_size: Some(TerminalSize { height, width }), ..ExecInputFrame::default() }).await
    }

    /// Keeps the session open. Has to be sent every ten seconds.
    pub async fn heartbeat(&mut self) -> Result<(), ClientError> {
        self.send(ExecInputFrame::default()).await
    }

    async fn send(&mut self, frame: ExecInputFrame) -> Result<(), ClientError> {
        let text = serde_json::to_string(&frame).map_err(|source| ClientError::Decode { path: "exec".to_owned(), source })?;
        let sent = self.sink.send(Message::text(text)).await;
        sent.map_err(|source| ClientError::Transport { address: self.address.clone(), source: source.into() })
    }
}

impl ExecOutputs {
    /// The next message. `None` at the end.
    ///
    /// # Errors
    /// When the connection breaks, or the agent closes it with a reason.
    pub async fn next(&mut self) -> Result<Option<ExecOutputFrame>, ClientError> {
        match self.receive().await {
            Err(error @ ClientError::Transport { .. }) => Err(self.client.ended_token().await.unwrap_or(error)),
            received => received,
        }
    }

    async fn receive(&mut self) -> Result<Option<ExecOutputFrame>, ClientError> {
        loop {
            let message = match self.source.next().await {
                Some(Ok(message)) => message,
                Some(Err(source)) => return Err(self.client.broken(source)),
                None => return Ok(None),
            };
            match message {
                Message::Text(text) => {
                    let frame = serde_json::from_str(&text);
                    return frame.map(Some).map_err(|source| ClientError::Decode { path: "exec".to_owned(), source });
                }
                Message::Close(Some(frame)) if !frame.reason.is_empty() => {
                    return Err(self.client.broken(frame.reason.to_string()));
                }
                Message::Close(_) => return Ok(None),
                _ => {}
            }
        }
    }
}
