//! Accepts the TCP connections of a cluster's agent: unencrypted on loopback, with TLS elsewhere.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::callers::{Callers, is_loopback};
use pannier_api::{Caller, Guard, Stream};
use pannier_tls::TlsContext;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The first byte of a TLS handshake. No HTTP request starts with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Accepts every connection from loopback, and only encrypted ones from other machines.
pub struct TlsGuard {
    pub tls: TlsContext,
    /// The operator disabled TLS for the API.
    pub plain_everywhere: bool,
    pub callers: Callers,
}

impl Guard for TlsGuard {
    fn admit(&self, stream: TcpStream, remote: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let acceptor = TlsAcceptor::from(self.tls.api_server());
        let may_be_plain = self.plain_everywhere || is_loopback(remote);
        let admitting = async move {
            let mut first = [0];
            stream.peek(&mut first).await?;
            // TLS shares the port with plain HTTP, also on loopback and with `tls { http = false }`. A login in the browser needs it.
            if first[0] == TLS_HANDSHAKE {
                return Ok(Box::new(acceptor.accept(stream).await?) as Box<dyn Stream>);
            }
            if may_be_plain {
                return Ok(Box::new(stream) as Box<dyn Stream>);
            }
            reject_plain(stream).await?;
            Err(io::Error::new(io::ErrorKind::PermissionDenied, "it is not encrypted"))
        };
        async move { tokio::time::timeout(HANDSHAKE_TIMEOUT, admitting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) }
            .boxed()
    }

    fn caller(&self, stream: &TcpStream, remote: SocketAddr) -> BoxFuture<'static, Caller> {
        self.callers.caller(stream, remote)
    }
}

async fn reject_plain(mut stream: TcpStream) -> io::Result<()> {
    use tokio::io::AsyncWriteExt as _;
    const TEXT: &str = "this agent speaks HTTPS here: use https:// and the cluster's CA certificate\n";
    let head =
        format!("HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", TEXT.len());
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(TEXT.as_bytes()).await?;
    stream.shutdown().await
}
