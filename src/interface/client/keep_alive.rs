//! Detects an agent whose machine disappears without closing the connection. The kernels exchange the probes, so a response may take any
//! time.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

const PROBES: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(15)).with_interval(Duration::from_secs(3)).with_retries(3);

/// The kernel sends no probes while data is unacknowledged. This limit applies instead, and equals the time until the last probe fails.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(24);

/// The agent's socket buffer holds this many bytes, even if nothing reads them.
const BUFFERED_BYTES: usize = 32 << 10;

/// A connection that fails when the peer's kernel stops answering.
///
/// `TCP_USER_TIMEOUT` also ends a connection whose living peer has stopped reading. So it is off while more than [`BUFFERED_BYTES`] may be
/// unread, as in an upload.
pub(super) struct ProbedStream {
    stream: TcpStream,
    /// The number of sent bytes that the peer may not have read. A response shows that it has read them.
    unread: usize,
    has_timeout: bool,
}

impl ProbedStream {
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        SockRef::from(&stream).set_tcp_keepalive(&PROBES)?;
        Ok(Self { stream, unread: 0, has_timeout: false })
    }

    fn count_sent(&mut self, bytes: usize) -> io::Result<usize> {
        self.unread = self.unread.saturating_add(bytes);
        let needs_timeout = self.unread <= BUFFERED_BYTES;
        if needs_timeout != self.has_timeout {
            set_user_timeout(&self.stream, needs_timeout.then_some(ACKNOWLEDGEMENT_TIMEOUT))?;
            self.has_timeout = needs_timeout;
        }
        Ok(bytes)
    }
}

#[cfg(target_os = "linux")]
fn set_user_timeout(stream: &TcpStream, timeout: Option<Duration>) -> io::Result<()> {
    SockRef::from(stream).set_tcp_user_timeout(timeout)
}

#[cfg(not(target_os = "linux"))]
fn set_user_timeout(_stream: &TcpStream, _timeout: Option<Duration>) -> io::Result<()> {
    Ok(())
}

impl AsyncRead for ProbedStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.unread = 0;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ProbedStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let sent = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        Poll::Ready(self.count_sent(sent))
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, context: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let sent = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, slices))?;
        Poll::Ready(self.count_sent(sent))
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

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_is_probed_and_has_a_timeout_unless_much_may_be_unread() {
        let timeout = |client: &ProbedStream| SockRef::from(&client.stream).tcp_user_timeout().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut client = ProbedStream::new(stream).unwrap();
        let (mut agent, _) = listener.accept().await.unwrap();
        assert!(SockRef::from(&client.stream).keepalive().unwrap());

        client.write_all(b"request").await.unwrap();
        assert_eq!(timeout(&client), Some(ACKNOWLEDGEMENT_TIMEOUT));
        let upload = vec![0; BUFFERED_BYTES];
        client.write_all(&upload).await.unwrap();
        assert_eq!(timeout(&client), None);

        agent.write_u8(1).await.unwrap();
        client.read_u8().await.unwrap();
        client.write_all(b"request").await.unwrap();
        assert_eq!(timeout(&client), Some(ACKNOWLEDGEMENT_TIMEOUT));
    }
}
