//! A proxy on loopback for the web interface of a server. It verifies the server's certificate and adds the token, so the browser shows
//! neither a warning nor a login.
//!
//! Whoever can use the proxy has the token's permissions. Two checks prevent that for others:
//! - Requests must name a random host below `localhost`, which pages of other sites do not know.
//! - Connections must come from the same user, because other users can read that name in the browser's command line.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::{ApiRequest, Client};
use pannier_util::random::random_u128;
use pannier_util::task::TaskSet;
use pannier_wire::{Guard, MAX_BODY, ServeConfig, Stream, serve_guarded};

const FORWARDED_HEADERS: [HeaderName; 6] = [
    header::ACCEPT_ENCODING,
    header::CONTENT_TYPE,
    header::CONNECTION,
    header::UPGRADE,
    header::SEC_WEBSOCKET_KEY,
    header::SEC_WEBSOCKET_VERSION,
];

pub struct UiProxy {
    client: Client,
    listener: TcpListener,
    /// With the port.
    host: String,
    user: u32,
    /// Browsers try IPv6 first. This socket keeps other programs from listening at the same port there.
    _reserved: Option<TcpSocket>,
}

impl UiProxy {
    /// Listens at a free port.
    pub async fn bind(client: Client) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let port = listener.local_addr()?.port();
        let reserved = match TcpSocket::new_v6().and_then(|socket| socket.bind((Ipv6Addr::LOCALHOST, port).into()).map(|()| socket)) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            // Other errors mean that the machine has no IPv6.
            other => other.ok(),
        };
        let user = std::fs::metadata("/proc/self")?.uid();
        Ok(Self { client, listener, host: format!("{:032x}.localhost:{port}", random_u128()), user, _reserved: reserved })
    }

    /// The URL without a path.
    pub fn origin(&self) -> String {
        format!("http://{}", self.host)
    }

    /// Serves until the future is dropped.
    pub async fn serve(self) {
        let (client, host) = (self.client, self.host);
        let relays = Arc::new(TaskSet::default());
        let router = axum::Router::new().fallback(move |request: Request| async move { forward(&client, &host, &relays, request).await });
        serve_guarded(self.listener, router, ServeConfig::default(), Some(Arc::new(OnlyUser(self.user))), std::future::pending()).await;
    }
}

async fn forward(client: &Client, host: &str, relays: &TaskSet, mut request: Request) -> Result<Response, (StatusCode, String)> {
    let is_page = request.uri().path() == "/" || request.uri().path().starts_with("/ui/");
    if !is_page || request.headers().get(header::HOST).is_none_or(|named| named != host) {
        return Err((StatusCode::FORBIDDEN, "open the address that `pannier ui` has printed".to_owned()));
    }
    let browser = hyper::upgrade::on(&mut request);
    let (head, body) = request.into_parts();
    let body = axum::body::to_bytes(body, MAX_BODY).await.map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?;
    let mut call = ApiRequest::raw(head.method, head.uri.path_and_query().map_or("/", |target| target.as_str())).bytes(body);
    for name in FORWARDED_HEADERS {
        if let Some(value) = head.headers.get(&name).and_then(|value| value.to_str().ok()) {
            call = call.header(name.as_str(), value);
        }
    }
    let mut response = client.send(call).await.map_err(|error| (StatusCode::BAD_GATEWAY, error.to_string()))?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        relays.spawn(relay(browser, hyper::upgrade::on(&mut response)));
    }
    Ok(response.map(Body::new).into_response())
}

/// Copies the bytes of a websocket until one side closes it.
async fn relay(browser: OnUpgrade, server: OnUpgrade) {
    if let Ok((browser, server)) = tokio::try_join!(browser, server) {
        // The page reports a broken connection.
        let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(browser), &mut TokioIo::new(server)).await;
    }
}

/// Accepts only connections from sockets of this user.
struct OnlyUser(u32);

impl Guard for OnlyUser {
    fn admit(&self, stream: TcpStream, remote: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let user = self.0;
        async move {
            let sockets = tokio::fs::read_to_string("/proc/net/tcp").await?;
            if owner(&sockets, remote, stream.local_addr()?) != Some(user) {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            Ok(Box::new(stream) as Box<dyn Stream>)
        }
        .boxed()
    }
}

/// Finds the user of a connected socket in the text of `/proc/net/tcp`. Closed sockets do not count: the kernel lists them as root's.
fn owner(sockets: &str, from: SocketAddr, to: SocketAddr) -> Option<u32> {
    const ESTABLISHED: &str = "01";
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (from, to) else { return None };
    let [from, to] = [from, to].map(|address| format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()));
    sockets.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, remote, ESTABLISHED, _, _, _, user, ..] if local == from && remote == to => user.parse().ok(),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_open_socket_has_an_owner() {
        let sockets = "0: 0100007F:0001 0100007F:0002 01 0:0 00:0 0 1000 0 77\n\
                       1: 0100007F:0002 0100007F:0001 01 0:0 00:0 0 1001 0 78\n\
                       2: 0100007F:0003 0100007F:0001 05 0:0 00:0 0    0 0 0";
        let port = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        assert_eq!([2, 3, 4].map(|from| owner(sockets, port(from), port(1))), [Some(1001), None, None]);
    }
}
