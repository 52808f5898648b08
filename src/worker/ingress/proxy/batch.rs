//! Joins the small writes of an HTTP/2 connection. The h2 crate flushes after each DATA frame, which would cost a TLS record and a system
//! call for each response.
//!
//! A flush only wakes the task again. By then the other streams have had their turn, and h2 reads, as it does whenever it is polled.
//! That read sends the batch.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection::Stream;

/// The size of a TLS record. Larger writes are not copied.
const BATCH: usize = 16 * 1024;

pub struct Batched {
    stream: Stream,
    batch: Vec<u8>,
    has_unflushed: bool,
    /// The task will be polled again, so a flush need not wake it.
    is_scheduled: bool,
}

impl Batched {
    pub fn new(stream: Stream) -> Self {
        Self { stream, batch: Vec::new(), has_unflushed: false, is_scheduled: false }
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.batch.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.batch))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => drop(self.batch.drain(..count)),
            }
        }
        // An idle connection keeps no buffer.
        self.batch = Vec::new();
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Batched {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.has_unflushed {
            let is_flushed = self.poll_send(context)?.is_ready() && Pin::new(&mut self.stream).poll_flush(context)?.is_ready();
            // Otherwise the socket wakes the task when it has room.
            (self.has_unflushed, self.is_scheduled) = (!is_flushed, !is_flushed);
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Batched {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, context: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let length = slices.iter().map(|slice| slice.len()).sum();
        (self.has_unflushed, self.is_scheduled) = (true, false);
        if self.batch.len() + length > BATCH {
            ready!(self.poll_send(context))?;
        }
        if length > BATCH {
            return Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        }
        let room = BATCH - self.batch.len();
        self.batch.reserve_exact(room);
        slices.iter().for_each(|slice| self.batch.extend_from_slice(slice));
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.has_unflushed && !std::mem::replace(&mut self.is_scheduled, true) {
            context.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
