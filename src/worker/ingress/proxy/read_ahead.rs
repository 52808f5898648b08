//! Waits for the short body of an HTTP/2 request, which arrives a moment after its head.
//!
//! A response that is complete before its request ends the stream with a reset. The standard allows that, but curl 7.88 then reports an
//! error instead of the response.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::Version;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::EXPECT;
use hyper::http::request::Parts;

/// The default size of a frame.
const SHORT: u64 = 16 * 1024;
const TIMEOUT: Duration = Duration::from_secs(1);

pub struct ReadAhead {
    first: Option<Box<hyper::Result<Frame<Bytes>>>>,
    rest: Incoming,
}

impl ReadAhead {
    pub async fn of(head: &Parts, mut rest: Incoming) -> Self {
        let is_short = rest.size_hint().exact().is_some_and(|length| (1..=SHORT).contains(&length));
        let mut first = None;
        if is_short && head.version == Version::HTTP_2 && !head.headers.contains_key(EXPECT) {
            let frame = std::future::poll_fn(|context| Pin::new(&mut rest).poll_frame(context));
            first = tokio::time::timeout(TIMEOUT, frame).await.ok().flatten().map(Box::new);
        }
        Self { first, rest }
    }
}

impl Body for ReadAhead {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        match self.first.take() {
            Some(frame) => Poll::Ready(Some(*frame)),
            None => Pin::new(&mut self.rest).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.first.as_deref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            Some(data) => SizeHint::with_exact(data.len() as u64 + self.rest.size_hint().lower()),
            None => self.rest.size_hint(),
        }
    }
}
