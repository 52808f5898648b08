//! The wrapper of a connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::frames::Position;

/// Joins the DATA frames of a stream that arrive together, and drops empty ones. Writes pass unchanged.
pub struct Coalescing<T> {
    stream: T,
    position: Position,
}

impl<T> Coalescing<T> {
    /// For the server's end of a connection. A client that speaks HTTP/1 is not affected.
    pub fn server(stream: T) -> Self {
        Self { stream, position: Position::BEFORE_PREFACE }
    }

    /// For the client's end of an HTTP/2 connection.
    pub fn client(stream: T) -> Self {
        Self { stream, position: Position::BEFORE_FRAME }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Coalescing<T> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        loop {
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
            let is_end = buffer.filled().len() == start;
            let length = self.position.coalesce(&mut buffer.filled_mut()[start..]);
            buffer.set_filled(start + length);
            // The caller would take a read without bytes for the end of the connection.
            if length > 0 || is_end {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Coalescing<T> {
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
