//! Runs hyper on a client's connection, and closes connections whose client is too slow.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::batch::Batched;
use super::connection::{self, Client, Stream};
use super::limits::Timer;
use super::{page, request};
use pannier_http2::{CLIENT_CONNECTION_WINDOW, Coalescing, STREAM_WINDOW};

pub const MAX_HEAD: usize = 64 * 1024;

/// The most fields in a head of HTTP/1. hyper allocates room for all of them while it parses one.
pub const MAX_FIELDS: usize = 1_000;

/// What hyper holds of a body for each connection or stream.
pub const BUFFER: usize = 128 * 1024;

/// What the requests of a connection are doing. Only the thread of the connection uses it.
#[derive(Default)]
pub struct Activity {
    requests: AtomicU32,
    /// Responses that wait until the client takes their last piece.
    pub unread: AtomicU32,
    /// Counts the starts and ends of requests, and the pieces of responses.
    pub progress: AtomicU64,
    /// Bytes have arrived since the last request ended.
    has_partial_head: AtomicBool,
    /// The `idle_timeout` of the last route, in milliseconds.
    pub idle_timeout: AtomicU64,
}

impl Activity {
    pub fn begin_request(&self) {
        self.requests.fetch_add(1, Relaxed);
        self.progress.fetch_add(1, Relaxed);
        self.has_partial_head.store(false, Relaxed);
    }

    pub fn end_request(&self) {
        self.requests.fetch_sub(1, Relaxed);
        self.progress.fetch_add(1, Relaxed);
    }
}

/// `received` are the first bytes of the stream. `since` is when the connection was accepted.
pub async fn serve(client: Arc<Client>, stream: Stream, received: Bytes, is_http2: bool, since: Instant) {
    let stream = if is_http2 { Box::new(Batched::new(stream)) } else { stream };
    let io = ClientIo { stream, received, client: Arc::clone(&client) };
    let service = service_fn(|request| request::handle(Arc::clone(&client), request));
    let alarm = Box::pin(client.proxy().alarm.own().notified());
    let mut watchdog =
        Watchdog { client: &client, is_http2, alarm, timer: Timer::default(), progress: 0, since, head_since: None, is_closing: false };
    if is_http2 {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.max_header_list_size(MAX_HEAD as u32).max_send_buf_size(BUFFER);
        builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CLIENT_CONNECTION_WINDOW);
        let mut connection = Box::pin(builder.serve_connection(TokioIo::new(Coalescing::server(io)), service));
        while watchdog.watch(connection.as_mut()).await == Verdict::ShutDown {
            connection.as_mut().graceful_shutdown();
        }
        return;
    }
    let mut builder = http1::Builder::new();
    builder.header_read_timeout(None).max_header_size(MAX_HEAD).max_headers(MAX_FIELDS).max_buf_size(BUFFER);
    let mut connection = Box::new(builder.serve_connection(TokioIo::new(io), service).with_upgrades());
    let last = loop {
        match watchdog.watch(Pin::<&mut http1::UpgradeableConnection<_, _>>::new(&mut *connection)).await {
            Verdict::ShutDown => Pin::new(&mut *connection).graceful_shutdown(),
            Verdict::Abort => return,
            Verdict::Ended => break "",
            Verdict::SlowHead => break page::SLOW_HEAD,
        }
    };
    let Some(stream) = connection.into_parts().map(|parts| parts.io.into_inner().stream) else { return };
    connection::close(stream, last.as_bytes()).await;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Ended,
    /// Close after the requests in flight.
    ShutDown,
    Abort,
    SlowHead,
}

/// One timer for all time-outs of a connection. It is polled after hyper, in the same task.
struct Watchdog<'a> {
    client: &'a Client,
    is_http2: bool,
    alarm: Pin<Box<Notified<'a>>>,
    timer: Timer,
    /// The last value of [`Activity::progress`], and when it was first seen.
    progress: u64,
    since: Instant,
    head_since: Option<Instant>,
    is_closing: bool,
}

impl Watchdog<'_> {
    async fn watch(&mut self, mut connection: Pin<&mut (dyn Future<Output = hyper::Result<()>> + Send + '_)>) -> Verdict {
        let verdict = poll_fn(|context| match connection.as_mut().poll(context) {
            Poll::Ready(_) => Poll::Ready(Verdict::Ended),
            Poll::Pending => self.poll(context),
        });
        let verdict = verdict.await;
        (self.is_closing, self.since) = (true, Instant::now());
        verdict
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Verdict> {
        let (proxy, activity) = (self.client.proxy(), &self.client.activity);
        let progress = activity.progress.load(Relaxed);
        if progress != self.progress {
            (self.progress, self.since, self.head_since) = (progress, Instant::now(), None);
        }
        let is_idle = activity.requests.load(Relaxed) == 0;
        while self.alarm.as_mut().poll(context).is_ready() {
            self.alarm.set(proxy.alarm.own().notified());
            if is_idle && !proxy.is_draining() && self.since.elapsed() >= proxy.limits.short_keep_alive {
                return Poll::Ready(Verdict::Abort);
            }
        }
        // HTTP/1 cannot announce a close without a response. If an idle connection closed at once, a request on its way would be lost.
        if proxy.is_draining() && self.is_http2 && !self.is_closing {
            return Poll::Ready(Verdict::ShutDown);
        }
        let idle_timeout = match activity.idle_timeout.load(Relaxed) {
            0 => proxy.limits.head,
            milliseconds => Duration::from_millis(milliseconds),
        };
        let (deadline, verdict) = if !is_idle {
            if activity.unread.load(Relaxed) == 0 {
                // The requests have their own time-outs. The timer only repeats this check: HTTP/2 streams run in other tasks.
                while self.timer.poll_until(context, self.since + idle_timeout).is_ready() {
                    self.since = Instant::now();
                }
                return Poll::Pending;
            }
            (self.since + idle_timeout, Verdict::Abort)
        } else if !self.is_http2 && activity.has_partial_head.load(Relaxed) {
            let first = if progress == 0 { self.since } else { *self.head_since.get_or_insert_with(Instant::now) };
            (first + proxy.limits.head, Verdict::SlowHead)
        } else if self.is_closing {
            (self.since + idle_timeout, Verdict::Abort)
        } else if progress == 0 {
            (self.since + proxy.limits.head, Verdict::ShutDown)
        } else if proxy.is_draining() {
            (self.since + proxy.limits.short_keep_alive, Verdict::ShutDown)
        } else {
            (self.since + proxy.limits.keep_alive, Verdict::ShutDown)
        };
        self.timer.poll_until(context, deadline).map(|()| verdict)
    }
}

/// Returns the bytes that were read too early, and notes when a request begins to arrive.
struct ClientIo {
    stream: Stream,
    received: Bytes,
    client: Arc<Client>,
}

impl AsyncRead for ClientIo {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.received.is_empty() {
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        } else {
            let count = self.received.len().min(buffer.remaining());
            buffer.put_slice(&self.received.split_to(count));
        }
        let activity = &self.client.activity;
        activity.has_partial_head.store(activity.requests.load(Relaxed) == 0, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientIo {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, context: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
