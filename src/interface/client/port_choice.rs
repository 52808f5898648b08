//! Finds the port of an HTTPS address that names none. An agent listens at 4646. The ingress serves the API at 443, as a browser assumes.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::{Request, header};
use hyper_util::rt::TokioIo;

use super::connector::Duplex;
use pannier_model::node::DEFAULT_HTTP_PORT;
use pannier_wire::types::agent::AgentHealth;

const HTTPS_PORT: u16 = 443;

/// How long only the agent's port is tried. A firewall may drop its packets without an answer.
const HEAD_START: Duration = Duration::from_millis(250);

const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of the response to a probe, in bytes.
const MAX_HEALTH_SIZE: usize = 4096;

type Stream = Box<dyn Duplex>;

/// Returns the first port that leads to the API, with a connection to it. `open` connects to a port of the host, with TLS.
pub(super) async fn connect<F: Future<Output = io::Result<Stream>>>(host: &str, open: impl Fn(u16) -> F) -> io::Result<(u16, Stream)> {
    let mut agent = Box::pin(async { Ok::<_, io::Error>((DEFAULT_HTTP_PORT, open(DEFAULT_HTTP_PORT).await?)) });
    let mut ingress = Box::pin(async {
        require_api(host, open(HTTPS_PORT).await?).await?;
        Ok::<_, io::Error>((HTTPS_PORT, open(HTTPS_PORT).await?))
    });
    let of_agent = match tokio::time::timeout(HEAD_START, &mut agent).await {
        Ok(result) => result,
        Err(_) => tokio::select! {
            result = &mut agent => result,
            result = &mut ingress => return match result {
                Ok(connected) => Ok(connected),
                Err(of_ingress) => agent.await.map_err(|of_agent| clearer(of_agent, of_ingress)),
            },
        },
    };
    match of_agent {
        Ok(connected) => Ok(connected),
        Err(of_agent) => ingress.await.map_err(|of_ingress| clearer(of_agent, of_ingress)),
    }
}

/// An error of TLS shows that something has answered, so it says more than a closed port.
fn clearer(of_agent: io::Error, of_ingress: io::Error) -> io::Error {
    let is_of_tls = |error: &io::Error| error.kind() == io::ErrorKind::InvalidData;
    if is_of_tls(&of_ingress) && !is_of_tls(&of_agent) { of_ingress } else { of_agent }
}

/// Checks without a token that an agent answers. Port 443 may serve another site, which must get neither the token nor a request.
async fn require_api(host: &str, stream: Stream) -> io::Result<()> {
    let health = tokio::time::timeout(PROBE_TIMEOUT, read_health(host, stream)).await.map_err(|_| io::ErrorKind::TimedOut)??;
    if health.server.is_some() || health.client.is_some() { Ok(()) } else { Err(io::Error::other("another site answers")) }
}

async fn read_health(host: &str, stream: Stream) -> io::Result<AgentHealth> {
    let request = Request::get("/v1/agent/health").header(header::HOST, host).body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The connection ends when the sender is dropped.
    let exchange = async move {
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        let body = Limited::new(response.into_body(), MAX_HEALTH_SIZE).collect().await.map_err(io::Error::other)?;
        serde_json::from_slice(&body.to_bytes()).map_err(io::Error::other)
    };
    let (health, _) = tokio::join!(exchange, connection);
    health
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const API: Port = Port::Answers(r#"{"server":{"ok":true,"message":"ok"}}"#);

    #[derive(Clone, Copy)]
    enum Port {
        Answers(&'static str),
        Silent,
        Fails(io::ErrorKind),
    }

    async fn open(port: Port) -> io::Result<Stream> {
        let body = match port {
            Port::Answers(body) => body,
            Port::Silent => return std::future::pending().await,
            Port::Fails(kind) => return Err(kind.into()),
        };
        let (client, mut server) = tokio::io::duplex(1024);
        pannier_util::task::detach(async move {
            let _ = server.read(&mut [0; 1024]).await;
            let _ = server.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes()).await;
        });
        Ok(Box::new(client))
    }

    async fn chosen(agent: Port, ingress: Port) -> Result<u16, io::ErrorKind> {
        let connected = connect("api.test", |port| open(if port == HTTPS_PORT { ingress } else { agent })).await;
        connected.map(|(port, _)| port).map_err(|error| error.kind())
    }

    #[tokio::test]
    async fn the_port_of_the_agent_goes_first_and_that_of_the_ingress_replaces_it() {
        assert_eq!(chosen(API, API).await, Ok(4646));
        for agent in [Port::Silent, Port::Fails(io::ErrorKind::ConnectionRefused), Port::Fails(io::ErrorKind::InvalidData)] {
            assert_eq!(chosen(agent, API).await, Ok(443));
        }
    }

    #[tokio::test]
    async fn another_site_at_port_443_is_not_used() {
        let refused = io::ErrorKind::ConnectionRefused;
        for page in ["<html>", "{}"] {
            assert_eq!(chosen(Port::Fails(refused), Port::Answers(page)).await, Err(refused));
        }
    }

    #[tokio::test]
    async fn a_bad_certificate_is_reported_instead_of_a_closed_port() {
        let closed = Port::Fails(io::ErrorKind::ConnectionRefused);
        let untrusted = Port::Fails(io::ErrorKind::InvalidData);
        assert_eq!(chosen(closed, untrusted).await, Err(io::ErrorKind::InvalidData));
        assert_eq!(chosen(untrusted, closed).await, Err(io::ErrorKind::InvalidData));
    }
}
