//! The WebSocket of a command inside a task. It is forwarded as a request whose body and response stream at the same time.
//!
//! Agents use HTTP/2 between each other, which has no `Upgrade`. So the agent that the client connects to terminates the WebSocket, and
//! forwards the text messages as lines in a `PUT` request with the same path.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::extract::FromRequestParts as _;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::http::{Method, Request, StatusCode, Version, header};
use axum::response::{IntoResponse as _, Response};
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::router::is_own_client;
use super::routes::Transfer;
use super::{ApiError, Target};

/// Largest size of a message in bytes.
pub const MAX_MESSAGE: usize = 1 << 20;

/// Largest size of the reason in a close frame, in bytes (RFC 6455, 5.5).
const MAX_REASON: usize = 123;

/// Time-out for a client to close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of messages that can wait to be forwarded.
const QUEUE: usize = 16;

/// Whether a request opens a WebSocket to a command.
pub fn is_socket(request: &Request<Body>) -> bool {
    let is_upgrade = request.version() >= Version::HTTP_2 || request.headers().contains_key(header::UPGRADE);
    is_upgrade && request.method() == Method::GET && Target::new(&Method::PUT, request.uri()).transfer() == Transfer::Session
}

/// A body that can be written to while it is sent.
pub fn open_body() -> (mpsc::Sender<Result<Bytes, Infallible>>, Body) {
    let (sender, pieces) = mpsc::channel(QUEUE);
    (sender, Body::from_stream(ReceiverStream::new(pieces)))
}

/// Connects a WebSocket with the streamed request that `next` serves. Nomad's clients read an error from the close frame. They get an
/// HTTP error instead if the request is denied, or if the text does not fit into that frame.
pub async fn bridge<F: Future<Output = Response>>(request: Request<Body>, next: impl FnOnce(Request<Body>) -> F) -> Response {
    let (mut head, _) = request.into_parts();
    if crate::origin::foreign(&head.headers, &head.uri).is_some() {
        return ApiError::new(StatusCode::FORBIDDEN, "a page of another site may not run commands here").into_response();
    }
    let upgrade = match WebSocketUpgrade::from_request_parts(&mut head, &()).await {
        Ok(upgrade) => upgrade.max_message_size(MAX_MESSAGE),
        Err(rejection) => return rejection.into_response(),
    };
    let (sender, body) = open_body();
    let mut streamed = Request::new(body);
    *streamed.method_mut() = Method::PUT;
    *streamed.uri_mut() = head.uri.clone();
    *streamed.headers_mut() = head.headers.clone();
    *streamed.extensions_mut() = head.extensions;
    for name in [header::CONNECTION, header::UPGRADE, header::SEC_WEBSOCKET_KEY, header::SEC_WEBSOCKET_VERSION, header::ACCEPT_ENCODING] {
        streamed.headers_mut().remove(name);
    }
    let response = next(streamed).await;
    let status = response.status();
    let output = if status.is_success() {
        Ok(response.into_body())
    } else if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) || is_own_client(&head.headers) {
        return response;
    } else {
        let (parts, body) = response.into_parts();
        let text = axum::body::to_bytes(body, MAX_MESSAGE).await.unwrap_or_default();
        let Some(reason) = std::str::from_utf8(&text).ok().filter(|reason| reason.len() <= MAX_REASON) else {
            return Response::from_parts(parts, text.into());
        };
        Err(CloseFrame { code: if status.is_server_error() { close_code::ERROR } else { close_code::POLICY }, reason: reason.into() })
    };
    upgrade.on_upgrade(move |socket| relay(socket, sender, output))
}

/// The close frame with the reason for the end of a session.
type End = (u16, &'static str);

/// Copies in both directions at the same time. A direction that waits for the receiver must not stop the other one.
async fn relay(socket: WebSocket, sender: mpsc::Sender<Result<Bytes, Infallible>>, output: Result<Body, CloseFrame>) {
    let (mut sink, mut source) = socket.split();
    let frame = match output {
        Ok(body) => {
            let (code, reason) = tokio::select! {
                end = forward_input(&mut source, sender) => end,
                end = forward_output(body, &mut sink) => end,
            };
            CloseFrame { code, reason: reason.into() }
        }
        Err(frame) => frame,
    };
    // An error means that the client has already gone.
    let _ = sink.send(Message::Close(Some(frame))).await;
    // Closing a connection with unread data resets it. The client would then lose data that it has not read, such as the exit code.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, async { while let Some(Ok(_)) = source.next().await {} }).await;
}

async fn forward_input(source: &mut SplitStream<WebSocket>, sender: mpsc::Sender<Result<Bytes, Infallible>>) -> End {
    while let Some(Ok(message)) = source.next().await {
        let text = match message {
            Message::Text(text) => text,
            Message::Binary(_) => return (close_code::UNSUPPORTED, "messages are text"),
            Message::Ping(_) | Message::Pong(_) => continue,
            Message::Close(_) => break,
        };
        // Strings in JSON contain no line breaks, so all line breaks are white space and can be replaced.
        let mut line: Vec<u8> = text.as_bytes().iter().map(|byte| if *byte == b'\n' { b' ' } else { *byte }).collect();
        line.push(b'\n');
        if sender.send(Ok(line.into())).await.is_err() {
            // The end of the response gives the reason.
            return std::future::pending().await;
        }
    }
    (close_code::NORMAL, "")
}

async fn forward_output(body: Body, sink: &mut SplitSink<WebSocket, Message>) -> End {
    let mut pieces = body.into_data_stream();
    let mut buffer = BytesMut::new();
    while let Some(piece) = pieces.next().await {
        let Ok(piece) = piece else {
            return (close_code::ERROR, "the connection to the task's node broke, or the token no longer allows it");
        };
        buffer.extend_from_slice(&piece);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line = buffer.split_to(end);
            buffer.advance(1);
            if sink.send(Message::text(&*String::from_utf8_lossy(&line))).await.is_err() {
                return (close_code::NORMAL, "");
            }
        }
    }
    (close_code::NORMAL, "")
}
