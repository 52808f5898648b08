//! Tests with real sockets on loopback. All but those of `process` run the proxy in the test's own runtime.

mod bad_input;
mod balance;
mod compress;
mod drain;
mod http;
mod options;
mod process;
mod refusals;
mod small_messages;
mod tags;
mod tls;
mod tunnels;

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::SendRequest;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use socket2::{SockFilter, SockRef};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::messages::{Configuration, ListenerOptions, Role};
use crate::proxy::{Limits, Ports, Proxy, Workers};
use crate::sockets::Sockets;
use crate::table::{Instance, IpNet, PUBLIC_LISTENER, Route, Table};
use crate::{Listener, Problem, RouteStatistics};
use pannier_util::task::detach;

/// A time-out that a test waits for. Nothing that has to succeed runs under it.
const SHORT: Duration = Duration::from_millis(200);

type Body = BoxBody<Bytes, Infallible>;

struct Fixture {
    proxy: Arc<Proxy>,
    listeners: Vec<Listener>,
    trusted_proxies: Vec<IpNet>,
    sockets: Sockets,
    ports: Ports,
    http: SocketAddr,
    https: SocketAddr,
}

fn limits() -> Limits {
    Limits::for_descriptors(1 << 20)
}

fn listener(name: &str) -> Listener {
    Listener { name: name.to_owned(), address: Ipv4Addr::LOCALHOST.into(), http_port: Some(0), https_port: Some(0), proxy_protocol: false }
}

fn table(routes: impl Into<Vec<Route>>) -> Table {
    Table { routes: routes.into(), ..Table::default() }
}

impl Fixture {
    async fn start(routes: impl Into<Vec<Route>>) -> Self {
        Self::with_limits(limits(), routes).await
    }

    async fn with_limits(limits: Limits, routes: impl Into<Vec<Route>>) -> Self {
        let (listeners, mut sockets) = (vec![listener(PUBLIC_LISTENER), listener("internal")], Sockets::default());
        let bound = sockets.open_listeners(&listeners).unwrap();
        let (http, https) = (bound[0].http.unwrap(), bound[0].https.unwrap());
        let proxy = Proxy::new(limits, Workers::start(1).unwrap()).unwrap();
        let mut fixture = Self { proxy, listeners, trusted_proxies: Vec::new(), sockets, ports: Ports::default(), http, https };
        assert_eq!(fixture.apply(table(routes)).await, []);
        fixture
    }

    async fn apply(&mut self, table: Table) -> Vec<Problem> {
        let mut problems = self.sockets.follow(&self.listeners, &[], &table.routes);
        let (ports, sockets) = self.sockets.list();
        let options =
            |own: &Listener| ListenerOptions { name: own.name.clone(), https_port: Some(8443), proxy_protocol: own.proxy_protocol };
        let (listeners, trusted_proxies) = (self.listeners.iter().map(options).collect(), self.trusted_proxies.clone());
        let configuration = Configuration { listeners, trusted_proxies, ports, table, ..Configuration::default() };
        problems.extend(self.proxy.apply(&configuration, crate::change::Changed::all_of(&configuration.table)));
        let sockets = sockets.iter().map(|socket| socket.try_clone_to_owned().unwrap()).collect();
        self.ports.replace(&self.proxy, &configuration.ports, sockets).await.unwrap();
        problems
    }

    fn address(&self, listener: &str, role: Role) -> SocketAddr {
        let (ports, sockets) = self.sockets.list();
        let index = ports.iter().position(|port| port.listener == listener && port.role == role).unwrap();
        SockRef::from(&sockets[index]).local_addr().unwrap().as_socket().unwrap()
    }

    fn statistics(&self, route: &str) -> RouteStatistics {
        self.proxy.statistics().into_iter().find(|statistics| statistics.route == route).unwrap()
    }

    fn is_idle(&self, instance: SocketAddr) -> bool {
        self.proxy.wait_until_idle(&instance.to_string()).now_or_never().is_some()
    }

    async fn get(&self, host: &str, path: &str, headers: &str) -> String {
        send(self.http, &request("GET", host, path, headers)).await
    }
}

/// Its ID is its host. The ID of an instance is its address.
fn route(host: &str, instances: &[SocketAddr]) -> Route {
    let instances = instances.iter().map(|&address| Instance { id: address.to_string(), address, is_canary: false }).collect();
    Route { id: host.to_owned(), hosts: vec![host.to_owned()], instances, ..Route::default() }
}

/// The head of a request after which the connection closes. Each line of `headers` ends with CRLF.
fn request(method: &str, host: &str, path: &str, headers: &str) -> String {
    format!("{method} {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}\r\n")
}

async fn open(address: SocketAddr, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    write(&mut stream, text).await;
    stream
}

async fn send(address: SocketAddr, text: &str) -> String {
    read_all(&mut open(address, text).await).await
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), text: &str) {
    stream.write_all(text.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}

/// Reads until the connection closes or is reset.
async fn read_all(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut bytes = Vec::new();
    let _ = stream.read_to_end(&mut bytes).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> String {
    let mut bytes = Vec::new();
    while !bytes.ends_with(end.as_bytes()) {
        assert!(stream.read_u8().await.map(|byte| bytes.push(byte)).is_ok(), "no {end:?} in {:?}", String::from_utf8_lossy(&bytes));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn status(response: &str) -> u16 {
    response.get(9..12).and_then(|code| code.parse().ok()).unwrap_or_else(|| panic!("no status in {response:?}"))
}

fn body(response: &str) -> &str {
    response.split_once("\r\n\r\n").unwrap().1
}

/// The name of the [`echo`] instance that has responded.
fn responder(response: &str) -> &str {
    assert_eq!(status(response), 200, "{response}");
    body(response).split(' ').next().unwrap()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "not all of {parts:?} are in:\n{text}");
}

#[track_caller]
fn assert_lacks(text: &str, parts: &[&str]) {
    assert!(!parts.iter().any(|part| text.contains(part)), "one of {parts:?} is in:\n{text}");
}

/// An instance whose connections the test handles itself.
async fn manual() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Returns the next connection, and the head of its first request.
async fn accept(listener: &TcpListener) -> (TcpStream, String) {
    let mut stream = listener.accept().await.unwrap().0;
    let head = read_until(&mut stream, "\r\n\r\n").await;
    (stream, head)
}

/// The socket drops all packets from now on, like a dead machine.
fn silence(socket: SockRef<'_>) {
    const RETURN: u16 = 6;
    socket.attach_filter(&[SockFilter::new(RETURN, 0, 0, 0)]).unwrap();
}

/// An instance for HTTP/1 and HTTP/2. It ends with the runtime of the test.
async fn instance<F: Future<Output = Response<Body>> + Send + 'static>(
    respond: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) -> SocketAddr {
    let (listener, address) = manual().await;
    detach(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let respond = respond.clone();
            let service = service_fn(move |request| respond(request).map(Ok::<_, Infallible>));
            detach(async move { auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await.is_ok() });
        }
    });
    address
}

/// An instance that responds with its name and the request.
async fn echo(name: &'static str) -> SocketAddr {
    instance(move |request| async move {
        let (head, body) = request.into_parts();
        let headers: String = head.headers.iter().map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap())).collect();
        let body = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
        Response::new(full(format!(
            "{name} {} {} {:?}\n{headers}\n{}",
            head.method,
            head.uri,
            head.version,
            String::from_utf8_lossy(&body)
        )))
    })
    .await
}

fn full(text: impl Into<Bytes>) -> Body {
    Full::new(text.into()).boxed()
}

fn streamed() -> (mpsc::UnboundedSender<Frame<Bytes>>, Body) {
    let (sender, mut frames) = mpsc::unbounded_channel();
    (sender, StreamBody::new(futures_util::stream::poll_fn(move |context| frames.poll_recv(context).map(|frame| frame.map(Ok)))).boxed())
}

async fn http2(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> SendRequest<Body> {
    let (sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    detach(connection);
    sender
}

async fn text(response: Response<Incoming>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().into()).unwrap()
}
