//! Keeps what a handler reads of a request's body, because some requests name their object only there.

use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pannier_util::sync::lock;

/// A larger body is not kept. Callers without any rights can make the agent read and parse this many bytes.
const MAX_SIZE: usize = 256 << 10;

/// How long the response to a denied request waits for its body.
const TIMEOUT: Duration = Duration::from_millis(500);

pub struct BodyCopy(Arc<Mutex<Reader>>);

struct Reader {
    /// `None` after the end.
    rest: Option<BodyDataStream>,
    pieces: Vec<Bytes>,
    size: usize,
}

impl BodyCopy {
    /// Replaces `body` by one with the same bytes.
    pub fn of(body: &mut Body) -> Self {
        let reader = Reader { rest: Some(std::mem::take(body).into_data_stream()), pieces: Vec::new(), size: 0 };
        let copy = Self(Arc::new(Mutex::new(reader)));
        let shared = Self(Arc::clone(&copy.0));
        *body = Body::from_stream(stream::poll_fn(move |context| shared.reader().poll_next(context)));
        copy
    }

    /// Reads what the handler has not read.
    pub async fn read_rest(&self) {
        let mut rest = stream::poll_fn(|context| {
            let mut reader = self.reader();
            if reader.size > MAX_SIZE { Poll::Ready(None) } else { reader.poll_next(context) }
        });
        // An incomplete body names nothing.
        let _ = tokio::time::timeout(TIMEOUT, async { while let Some(Ok(_)) = rest.next().await {} }).await;
    }

    pub fn bytes(&self) -> Vec<u8> {
        self.reader().pieces.concat()
    }

    fn reader(&self) -> MutexGuard<'_, Reader> {
        lock(&self.0)
    }
}

impl Reader {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, axum::Error>>> {
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
        let next = ready!(rest.poll_next_unpin(context));
        match &next {
            Some(Ok(piece)) => {
                self.size += piece.len();
                self.pieces.push(piece.clone());
                if self.size > MAX_SIZE {
                    self.pieces.clear();
                }
            }
            Some(Err(_)) | None => self.rest = None,
        }
        Poll::Ready(next)
    }
}
