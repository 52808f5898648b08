//! Serves a connection near or above a limit, and closes it after its first response. The status 429 takes the way of any other response,
//! so it also arrives over TLS and HTTP/2.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, Version, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use hyper_util::rt::TokioExecutor;
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::sync::Notify;

use super::connection_limits::Access;
use super::first_request::FirstRequest;
use super::serve::{Stream, http_io};
use pannier_util::query_string;

/// How long the body of a refused request is read.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// The beginnings of paths whose responses do not end by themselves.
const STREAMS: [&str; 3] = ["/v1/event/stream", "/v1/agent/monitor", "/v1/client/fs/stream/"];

pub async fn serve(
    builder: auto::Builder<TokioExecutor>,
    stream: FirstRequest<Box<dyn Stream>>,
    router: axum::Router,
    access: Access,
) -> io::Result<()> {
    let closing = Arc::new(Notify::new());
    let close = Arc::clone(&closing);
    let limit = middleware::from_fn(move |request: Request, next: Next| respond(access, Arc::clone(&close), request, next));
    let service = TowerToHyperService::new(router.layer(limit));
    let mut connection = Box::pin(builder.serve_connection_with_upgrades(http_io(stream), service).into_owned());
    tokio::select! {
        result = connection.as_mut() => return result.map_err(io::Error::other),
        () = closing.notified() => {}
    }
    connection.as_mut().graceful_shutdown();
    connection.await.map_err(io::Error::other)
}

async fn respond(access: Access, close: Arc<Notify>, request: Request, next: Next) -> Response {
    let version = request.version();
    let is_served = access == Access::Brief && !waits(&request);
    let mut response = if is_served { next.run(request).await } else { refuse(request).await };
    if version == Version::HTTP_2 {
        // HTTP/2 has no header for this.
        close.notify_one();
    } else if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Whether the request asks to wait for a change, or to follow changes.
fn waits(request: &Request) -> bool {
    let mut parameters = query_string::raw_pairs(request.uri().query().unwrap_or_default());
    parameters.any(|(name, value)| matches!(name, "index" | "wait" | "follow") && !matches!(value, "0" | "false"))
        || STREAMS.iter().any(|path| request.uri().path().starts_with(path))
        || request.headers().get(header::ACCEPT).is_some_and(|accepted| accepted == "text/event-stream")
}

async fn refuse(request: Request) -> Response {
    // Closing a socket with unread data resets the connection, and the client may then lose the response.
    let mut body = request.into_body().into_data_stream();
    let discard = async move { while let Some(Ok(_)) = body.next().await {} };
    if tokio::time::timeout(DISCARD_TIMEOUT, discard).await.is_err() {
        tracing::debug!("a request is refused before the end of its body");
    }
    (StatusCode::TOO_MANY_REQUESTS, [(header::RETRY_AFTER, "1")], "too many open connections from this address\n").into_response()
}
