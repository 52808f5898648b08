//! A name server without a catalogue. It asks a [`Resolver`] in another process for the cluster's names, and forwards all others itself.
//! Those are therefore resolved while the other process is away.
//!
//! Each query has its own connection to a Unix socket. The relay sends one byte for the transport and the query, and closes its side. The
//! resolver sends the answer and closes the connection.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use domain::base::Message;
use domain::base::iana::OptRcode;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::server::Responder;
use crate::answer;
use crate::name_servers::NameServers;
use crate::names::{self, Owner};
use crate::query::{Query, QueryError, Transport};
use crate::resolver::{Resolver, Settings};
use crate::upstream::Upstream;
use pannier_util::accept;

const BY_UDP: u8 = b'u';
const BY_TCP: u8 = b't';

/// Limit of concurrent queries to the resolver. Further ones wait.
const CONNECTIONS: usize = 500;

/// Time-out for the resolver. Clients wait 5 seconds.
const TIMEOUT: Duration = Duration::from_secs(4);
const SUBSTITUTE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a query waits for a resolver that is away. A restart or an upgrade of the agent is usually shorter.
const RESTART_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub struct Relay {
    /// The socket at which [`serve_relays`] listens.
    resolver: PathBuf,
    /// Asked for the cluster's names if nobody listens at that socket.
    substitute: Upstream,
    pub(crate) domains: Vec<String>,
    upstream: Upstream,
    connections: Semaphore,
    /// Every query that waits for its answer holds a receiver.
    unanswered: watch::Sender<()>,
}

impl Relay {
    pub fn new(settings: Settings, resolver: PathBuf, substitute: SocketAddr) -> Self {
        let of_substitute =
            Settings { upstream: NameServers::Fixed(vec![substitute]), upstream_timeout: SUBSTITUTE_TIMEOUT, ..Settings::default() };
        Self {
            resolver,
            substitute: Upstream::new(&of_substitute),
            upstream: Upstream::new(&settings),
            domains: settings.domains,
            connections: Semaphore::new(CONNECTIONS),
            unanswered: watch::Sender::new(()),
        }
    }

    /// Resolves when no query waits for its answer.
    pub async fn idle(&self) {
        self.unanswered.closed().await;
    }

    async fn ask_after_restart(&self, query: &[u8], transport: Transport) -> Vec<u8> {
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            if let Some(answer) = self.ask_resolver(query, transport).await {
                return answer;
            }
        }
    }

    async fn ask_resolver(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let exchange = async {
            let _permit = self.connections.acquire().await.map_err(io::Error::other)?;
            let mut stream = UnixStream::connect(&self.resolver).await?;
            let transport = if transport == Transport::Udp { BY_UDP } else { BY_TCP };
            stream.write_all(&[&[transport], query].concat()).await?;
            stream.shutdown().await?;
            let mut answer = Vec::new();
            stream.read_to_end(&mut answer).await?;
            io::Result::Ok(answer)
        };
        timeout(TIMEOUT, exchange).await.ok()?.ok().filter(|answer| !answer.is_empty())
    }
}

impl Responder for Relay {
    async fn respond(&self, bytes: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let _unanswered = self.unanswered.subscribe();
        let query = match Query::read(bytes, transport) {
            Ok(query) => query,
            Err(QueryError::Silence) => return None,
            Err(QueryError::Reply(reply)) => return Some(reply),
        };
        let owner = names::read(&query.labels, &self.domains);
        if !matches!(owner, Owner::Other)
            && let Some(answer) = self.ask_resolver(bytes, transport).await
        {
            return Some(answer);
        }
        Some(match owner {
            Owner::Zone(..) => {
                let reply = self.substitute.forward(&query, transport).await;
                // Any other name server at that address would deny that the name exists, and clients would remember that.
                let is_authoritative = Message::from_slice(&reply).is_ok_and(|reply| reply.header().aa());
                let reply = if is_authoritative {
                    Some(reply)
                } else {
                    timeout(RESTART_TIMEOUT, self.ask_after_restart(bytes, transport)).await.ok()
                };
                reply.unwrap_or_else(|| answer::error(query.message, OptRcode::SERVFAIL))
            }
            Owner::Reverse(_) | Owner::Other => self.upstream.forward(&query, transport).await,
        })
    }
}

/// Answers the queries of relays until the future is dropped. Only trusted processes may be able to connect.
pub async fn serve_relays(listener: UnixListener, resolver: Arc<Resolver>) {
    let mut open = JoinSet::new();
    loop {
        let (stream, _) = accept::retrying(|| listener.accept()).await;
        open.spawn(answer_relay(stream, Arc::clone(&resolver)));
        while open.try_join_next().is_some() {}
    }
}

async fn answer_relay(mut stream: UnixStream, resolver: Arc<Resolver>) -> io::Result<()> {
    let transport = if stream.read_u8().await? == BY_UDP { Transport::Udp } else { Transport::Tcp };
    let mut query = Vec::new();
    (&mut stream).take(u16::MAX.into()).read_to_end(&mut query).await?;
    // The cache does not tell transports apart, so only answers for UDP may enter it.
    let cached = if transport == Transport::Udp { resolver.answer_at_once(&query, transport) } else { None };
    let answer = if cached.is_some() { cached } else { resolver.answer(&query, transport).await };
    stream.write_all(&answer.unwrap_or_default()).await
}
