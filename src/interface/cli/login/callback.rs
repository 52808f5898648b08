//! Receives the request with which the browser returns from the provider.

use std::io;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::StreamExt as _;
use futures_util::future::select_all;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use pannier_util::query_string;

pub const PATH: &str = "/oidc/callback";

/// The servers do not complete a login after this time.
const TIMEOUT: Duration = Duration::from_secs(600);

/// In bytes. Browsers send the cookies of all programs on `localhost`.
const MAX_REQUEST_SIZE: u64 = 256 << 10;

/// Never empty.
pub struct CallbackListener(Vec<TcpListener>);

pub struct Callback {
    pub query: String,
    stream: TcpStream,
}

impl CallbackListener {
    /// Listens at every address of the host, so that no other program gets the code at one of them.
    pub async fn bind(address: &str) -> io::Result<Self> {
        let addresses: std::collections::BTreeSet<_> = tokio::net::lookup_host(address).await?.collect();
        let (mut listeners, mut failure) = (Vec::new(), io::Error::from(io::ErrorKind::AddrNotAvailable));
        for address in addresses {
            match TcpListener::bind(address).await {
                Ok(listener) => listeners.push(listener),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
                // The machine may have no IPv6.
                Err(error) => failure = error,
            }
        }
        if listeners.is_empty() { Err(failure) } else { Ok(Self(listeners)) }
    }

    /// Waits for the request with this `state`. Browsers also open connections that they do not use.
    pub async fn wait(&self, state: &str) -> anyhow::Result<Callback> {
        let serve = async {
            let mut requests = FuturesUnordered::new();
            loop {
                tokio::select! {
                    (accepted, ..) = select_all(self.0.iter().map(|listener| Box::pin(listener.accept()))) => {
                        requests.push(Callback::read(accepted?.0, state));
                    }
                    Some(request) = requests.next() => if let Some(callback) = request { return anyhow::Ok(callback) },
                }
            }
        };
        tokio::time::timeout(TIMEOUT, serve).await.ok().context("the browser has not returned from the provider within 10 minutes")?
    }
}

impl Callback {
    /// `None` for any other request.
    async fn read(mut stream: TcpStream, state: &str) -> Option<Self> {
        let mut lines = BufReader::new((&mut stream).take(MAX_REQUEST_SIZE)).lines();
        let first = lines.next_line().await.ok()??;
        // Closing a connection with unread data would reset it.
        while lines.next_line().await.is_ok_and(|line| line.is_some_and(|line| !line.is_empty())) {}
        let query = first.split(' ').nth(1).and_then(|target| target.strip_prefix(PATH)?.strip_prefix('?')).unwrap_or_default();
        let callback = Self { query: query.to_owned(), stream };
        if query_string::raw_value(query, "state") == Some(state) {
            return Some(callback);
        }
        callback.send("404 Not Found", "This is not the login that the command waits for.").await;
        None
    }

    pub async fn respond(self, text: &str) {
        self.send("200 OK", text).await;
    }

    async fn send(mut self, status: &str, text: &str) {
        let headers = "content-type: text/plain; charset=utf-8\r\ncache-control: no-store\r\nconnection: close";
        let response = format!("HTTP/1.1 {status}\r\n{headers}\r\ncontent-length: {}\r\n\r\n{text}", text.len());
        // The result of the login does not depend on the browser.
        let _ = self.stream.write_all(response.as_bytes()).await;
    }
}
