//! Bodies pass through piece by piece. These wrappers count them and measure their silence.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::Instant;

use super::compress::Encoder;
use super::drain::StreamLease;
use super::exchange::Exchange;
use super::instance::{Connection, Lease};
use super::limits::Timer;
use super::read_ahead::ReadAhead;
use super::replay::Recorder;
use crate::failures::FailureCause;
use pannier_util::sync::lock;

pub type Polled = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("the body is larger than `max_body`")]
    TooLarge,
    #[error("the body was silent for longer than `idle_timeout`")]
    Silent,
    #[error("the body is incomplete")]
    Broken,
    #[error("the instance has to stop before the end of the body")]
    Closed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum UploadState {
    WaitsForClient,
    WaitsForInstance,
    Complete,
    TooLarge(u64),
    Broken,
}

/// The state of a request's body, and the time of its last piece.
pub struct Upload(Mutex<(UploadState, Instant)>);

impl Upload {
    pub fn state(&self) -> (UploadState, Instant) {
        *lock(&self.0)
    }
}

#[derive(Default)]
pub enum RequestBody {
    #[default]
    Empty,
    Direct(Box<Uploading>),
    /// Only during an attempt over HTTP/2.
    Recorded(Recorder),
}

pub struct Uploading {
    /// The frames that a refused attempt has read. They precede `body`.
    returned: VecDeque<Frame<Bytes>>,
    body: ReadAhead,
    /// Whether `body` has reported its end, after which it must not be polled.
    has_ended: bool,
    length: u64,
    limit: u64,
    upload: Arc<Upload>,
}

impl RequestBody {
    pub fn new(body: ReadAhead, limit: Option<u64>) -> Self {
        if body.is_end_stream() {
            return Self::Empty;
        }
        let upload = Arc::new(Upload(Mutex::new((UploadState::WaitsForInstance, Instant::now()))));
        let limit = limit.unwrap_or(u64::MAX);
        Self::Direct(Box::new(Uploading { returned: VecDeque::new(), body, has_ended: false, length: 0, limit, upload }))
    }

    /// `None` for a request without a body. Ask before the first attempt.
    pub fn upload(&self) -> Option<Arc<Upload>> {
        let Self::Direct(uploading) = self else { return None };
        Some(Arc::clone(&uploading.upload))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        match self.get_mut() {
            Self::Empty => Poll::Ready(None),
            Self::Direct(uploading) => uploading.poll_frame(context),
            Self::Recorded(recorder) => recorder.poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Direct(uploading) => uploading.is_end_stream(),
            Self::Recorded(recorder) => recorder.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Direct(uploading) => uploading.size_hint(),
            Self::Recorded(recorder) => recorder.size_hint(),
        }
    }
}

impl Uploading {
    /// Takes back all that was read, so that the body starts again.
    pub fn put_back(&mut self, data: Bytes, trailers: Option<HeaderMap>) {
        debug_assert_eq!(self.length, data.len() as u64);
        self.length = 0;
        if let Some(trailers) = trailers {
            self.returned.push_front(Frame::trailers(trailers));
        }
        if !data.is_empty() {
            self.returned.push_front(Frame::data(data));
        }
        let state = if self.is_end_stream() { UploadState::Complete } else { UploadState::WaitsForInstance };
        *lock(&self.upload.0) = (state, Instant::now());
    }

    fn poll_source(&mut self, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        if let Some(frame) = self.returned.pop_front() {
            return Poll::Ready(Some(Ok(frame)));
        }
        if self.has_ended {
            return Poll::Ready(None);
        }
        let next = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.has_ended = next.is_none();
        Poll::Ready(next)
    }

    pub fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let Poll::Ready(next) = self.poll_source(context) else {
            lock(&self.upload.0).0 = UploadState::WaitsForClient;
            return Poll::Pending;
        };
        let (state, next) = match next {
            None => (UploadState::Complete, None),
            Some(Err(_)) => (UploadState::Broken, Some(Err(BodyError::Broken))),
            Some(Ok(frame)) => {
                self.length += frame.data_ref().map_or(0, |data| data.len() as u64);
                if self.length > self.limit {
                    (UploadState::TooLarge(self.limit), Some(Err(BodyError::TooLarge)))
                } else if frame.is_trailers() || self.size_hint().exact() == Some(0) || self.is_end_stream() {
                    (UploadState::Complete, Some(Ok(frame)))
                } else {
                    (UploadState::WaitsForInstance, Some(Ok(frame)))
                }
            }
        };
        *lock(&self.upload.0) = (state, Instant::now());
        Poll::Ready(next)
    }

    pub fn is_end_stream(&self) -> bool {
        self.returned.is_empty() && self.body.is_end_stream()
    }

    pub fn size_hint(&self) -> SizeHint {
        let Some(rest) = self.body.size_hint().exact() else { return SizeHint::default() };
        let returned: usize = self.returned.iter().filter_map(Frame::data_ref).map(Bytes::len).sum();
        SizeHint::with_exact(rest + returned as u64)
    }
}

/// The body of an instance's response. The request is in flight until this is dropped.
pub struct Download {
    body: Incoming,
    pub lease: StreamLease,
    /// Wakes a stream that is silent when it must end.
    closed: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
    connection: Option<Connection>,
    is_reusable: bool,
    is_complete: bool,
    upload: Option<Arc<Upload>>,
    idle_timeout: Duration,
    silent_since: Option<Instant>,
    timer: Timer,
}

impl Download {
    pub fn new(
        body: Incoming,
        lease: Lease,
        connection: Connection,
        is_reusable: bool,
        upload: Option<Arc<Upload>>,
        idle_timeout: Duration,
    ) -> Self {
        Self {
            body,
            lease: StreamLease::new(lease),
            closed: None,
            connection: Some(connection),
            is_reusable,
            is_complete: false,
            upload,
            idle_timeout,
            silent_since: None,
            timer: Timer::default(),
        }
    }

    /// Whether the whole body of the request was read.
    pub fn is_uploaded(&self) -> bool {
        self.upload.as_ref().is_none_or(|upload| upload.state().0 == UploadState::Complete)
    }

    pub fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        if self.lease.streams.are_closed() {
            return Poll::Ready(Some(Err(BodyError::Closed)));
        }
        if let Poll::Ready(next) = Pin::new(&mut self.body).poll_frame(context) {
            self.silent_since = None;
            self.is_complete = next.as_ref().is_none_or(|frame| frame.as_ref().is_ok_and(Frame::is_trailers));
            return Poll::Ready(next.map(|frame| frame.map_err(|_| BodyError::Broken)));
        }
        // The wait costs an allocation and a lock. A body of known length is seldom silent for long.
        if self.body.size_hint().exact().is_none() {
            let closed = self.closed.get_or_insert_with(|| Box::pin(self.lease.closed()));
            if closed.as_mut().poll(context).is_ready() {
                return Poll::Ready(Some(Err(BodyError::Closed)));
            }
        }
        // A stream in both directions is silent only if both are.
        let since = *self.silent_since.get_or_insert_with(Instant::now);
        let since = self.upload.as_ref().map_or(since, |upload| upload.state().1.max(since));
        self.timer.poll_until(context, since + self.idle_timeout).map(|()| Some(Err(BodyError::Silent)))
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        let is_reusable = self.is_reusable && self.is_uploaded() && (self.is_complete || self.body.is_end_stream());
        if let Some(connection @ Connection::Http1(_)) = self.connection.take().filter(|_| is_reusable) {
            self.lease.keep(connection);
        }
    }
}

pub enum Content {
    Text(Bytes),
    Instance(Box<Download>),
}

/// The body for the client. Its parts are boxed, because a response is moved many times.
pub struct ResponseBody {
    content: Content,
    encoder: Option<Box<Encoder>>,
    /// `None` after an upgrade: the tunnel has it.
    exchange: Option<Box<Exchange>>,
    is_unread: bool,
}

impl ResponseBody {
    pub fn new(content: Content, encoder: Option<Box<Encoder>>, exchange: Option<Box<Exchange>>) -> Self {
        let mut body = Self { content, encoder, exchange, is_unread: false };
        body.set_unread(true);
        body
    }

    /// hyper asks for the next piece only when the client has room for it.
    fn set_unread(&mut self, is_unread: bool) {
        if let Some(exchange) = &self.exchange
            && std::mem::replace(&mut self.is_unread, is_unread) != is_unread
        {
            let unread = &exchange.client.activity.unread;
            if is_unread {
                unread.fetch_add(1, Relaxed)
            } else {
                unread.fetch_sub(1, Relaxed)
            };
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let Self { content, encoder, .. } = &mut *self;
        let polled = match content {
            Content::Text(text) => Poll::Ready((!text.is_empty()).then(|| Ok(Frame::data(std::mem::take(text))))),
            Content::Instance(download) => match encoder {
                Some(encoder) => encoder.poll_frame(download, context),
                None => download.poll_frame(context),
            },
        };
        self.set_unread(polled.is_ready());
        let next = ready!(polled);
        if let (Some(Err(BodyError::Broken)), Some(exchange)) = (&next, &self.exchange) {
            exchange.record_failure(FailureCause::BrokenResponse);
        }
        if let (Some(Ok(frame)), Some(exchange)) = (&next, &mut self.exchange) {
            exchange.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
            exchange.client.activity.progress.fetch_add(1, Relaxed);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Text(text) => text.is_empty(),
            Content::Instance(download) => self.encoder.as_deref().map_or_else(|| download.body.is_end_stream(), Encoder::is_end_stream),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Text(text) => SizeHint::with_exact(text.len() as u64),
            Content::Instance(_) if self.encoder.is_some() => SizeHint::default(),
            Content::Instance(download) => download.body.size_hint(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.set_unread(false);
    }
}
