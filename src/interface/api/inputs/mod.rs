//! Receives the input files of runs.

pub(crate) mod routes;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::Body;
use axum::http::header::CONTENT_LENGTH;
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};

use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_model::run::MAX_INPUT_BYTES;
use pannier_util::byte_size::human_size;
use pannier_util::sync::lock;
use pannier_wire::types::run::StoredInput;

async fn upload(call: Call) -> HandlerResult {
    let namespace = call.one_namespace()?;
    check_announced_size(&call.headers)?;
    let body = std::mem::take(&mut *lock(&call.stream));
    let (content, received) = counted(body);
    let stored = call.api.server.store_input(namespace, announced_size(&call.headers), content).await;
    // The server stops reading above the limit, but its error does not tell this cause from others.
    check_size(received.load(Ordering::Relaxed))?;
    let file = stored?;
    call.plain(&StoredInput { id: file.sha256.to_string(), size: file.bytes })
}

/// The pieces of a body, and the number of bytes that have been read of them.
fn counted(body: Body) -> (BoxStream<'static, io::Result<Bytes>>, Arc<AtomicU64>) {
    let received = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&received);
    let count = move |piece: Bytes| {
        counter.fetch_add(piece.len() as u64, Ordering::Relaxed);
        piece
    };
    (body.into_data_stream().map_ok(count).map_err(io::Error::other).boxed(), received)
}

/// Refuses an upload by its `Content-Length`, before a byte of it is read.
pub fn check_announced_size(headers: &HeaderMap) -> Result<(), ApiError> {
    check_size(announced_size(headers))
}

/// 0 if there is none.
fn announced_size(headers: &HeaderMap) -> u64 {
    headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or(0)
}

fn check_size(bytes: u64) -> Result<(), ApiError> {
    if bytes > MAX_INPUT_BYTES {
        return Err(ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("an input file can have at most {}", human_size(MAX_INPUT_BYTES)),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_without_a_length_is_too_large_after_the_limit() {
        let mebibytes = futures_util::stream::repeat(Bytes::from(vec![0_u8; 1 << 20]));
        let (mut content, received) = counted(Body::from_stream(mebibytes.map(Ok::<Bytes, io::Error>)));
        for _ in 0..=(MAX_INPUT_BYTES >> 20) {
            check_size(received.load(Ordering::Relaxed)).unwrap();
            content.next().await.unwrap().unwrap();
        }
        assert_eq!(check_size(received.load(Ordering::Relaxed)).unwrap_err().status, StatusCode::PAYLOAD_TOO_LARGE);
    }
}
