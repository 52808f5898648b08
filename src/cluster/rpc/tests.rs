//! Tests over real connections on loopback.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use proptest::prelude::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

use super::testing::TestAuthority;
use super::*;
use pannier_model::NodeId;
use pannier_model::security::Identity;
use pannier_tls::{TlsContext, fingerprint, pinned_client_config};

const SECOND: Duration = Duration::from_secs(1);

/// Answers with the caller's identity, and keeps the last tunnel.
#[derive(Default)]
struct Echo {
    tunnel: Mutex<Option<Channel>>,
}

impl Echo {
    async fn attached(&self) -> Channel {
        loop {
            if let Some(channel) = self.tunnel.lock().await.clone() {
                return channel;
            }
            tokio::task::yield_now().await;
        }
    }
}

impl Handler for Echo {
    fn handle(self: Arc<Self>, caller: Caller, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        async move {
            if request.method() == Method::CONNECT {
                let (response, upgrading) = tunnel_of(request);
                pannier_util::task::detach(async move {
                    let channel = tunnel_channel(upgrading.await.unwrap(), "node".to_owned());
                    *self.tunnel.lock().await = Some(channel);
                });
                return response;
            }
            let who = caller.identity.map(|identity| identity.to_string());
            respond(request, 1000, |text: String| async move { Ok((who, text)) }).await
        }
        .boxed()
    }
}

async fn listen(tls: TlsContext) -> (SocketAddr, Arc<Echo>, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let echo = Arc::new(Echo::default());
    let serving = pannier_util::task::detach(Listener::new(listener, tls, ListenerConfig::default()).serve(Arc::clone(&echo)));
    (address, echo, serving)
}

type Said = (Option<String>, String);

#[tokio::test]
async fn the_listener_knows_who_calls() {
    let authority = TestAuthority::new();
    let (address, _, _serving) = listen(authority.member(Identity::server(1))).await;
    let node = Identity::client(NodeId(9));
    let channel = Channel::new(address.to_string(), authority.member(node), Some(Identity::server(1)));
    let (who, text): Said = channel.call("/x", "hello".to_owned(), SECOND).await.unwrap();
    assert_eq!((who, text.as_str()), (Some(node.to_string()), "hello"));
    let channel = Channel::anonymous(address.to_string(), pinned_client_config(fingerprint(authority.certificate())).unwrap());
    let (who, _): Said = channel.call("/x", String::new(), SECOND).await.unwrap();
    assert_eq!(who, None);
}

#[tokio::test]
async fn another_server_than_the_one_meant_is_not_talked_to() {
    let authority = TestAuthority::new();
    let (address, _, _serving) = listen(authority.member(Identity::server(1))).await;
    let channel = Channel::new(address.to_string(), authority.member(Identity::server(2)), Some(Identity::server(3)));
    let refused = channel.call::<_, Said>("/x", String::new(), SECOND).await.unwrap_err();
    assert!(matches!(&refused, RpcError::Unreachable(reason) if reason.contains("instead of")), "{refused}");
}

#[tokio::test]
async fn what_is_too_large_or_makes_no_sense_is_refused_and_the_connection_goes_on() {
    let authority = TestAuthority::new();
    let (address, _, _serving) = listen(authority.member(Identity::server(1))).await;
    let channel = Channel::new(address.to_string(), authority.member(Identity::server(2)), None);
    let refused = channel.call::<_, Said>("/x", "x".repeat(2000), SECOND).await.unwrap_err();
    assert!(matches!(&refused, RpcError::Protocol(reason) if reason.contains("larger than 1000")), "{refused}");
    let refused = channel.exchange::<Said>("/x", full("nonsense"), SECOND).await.unwrap_err();
    assert!(matches!(refused, RpcError::Protocol(_)), "{refused}");
    assert!(channel.call::<_, Said>("/x", "small".to_owned(), SECOND).await.is_ok());
}

#[tokio::test]
async fn bytes_that_are_no_tls_are_not_answered() {
    let authority = TestAuthority::new();
    let (address, _, _serving) = listen(authority.member(Identity::server(1))).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    // The server sends a TLS alert and closes the connection.
    let _ = stream.read_to_end(&mut response).await;
    assert!(!response.windows(4).any(|window| window == b"HTTP"));
}

#[tokio::test]
async fn a_channel_dials_again_after_its_server_came_back() {
    let authority = TestAuthority::new();
    let server = authority.member(Identity::server(1));
    let (address, _, serving) = listen(server.clone()).await;
    let channel = Channel::new(address.to_string(), authority.member(Identity::server(2)), None);
    assert!(channel.call::<_, Said>("/x", String::new(), SECOND).await.is_ok());
    serving.abort();
    let _ = serving.await;
    let refused = channel.call::<_, Said>("/x", String::new(), SECOND).await.unwrap_err();
    assert!(refused.is_worth_a_retry(), "{refused}");
    let listener = TcpListener::bind(address).await.unwrap();
    let _again = pannier_util::task::detach(Listener::new(listener, server, ListenerConfig::default()).serve(Arc::new(Echo::default())));
    // The first attempt may still use the old connection.
    while channel.call::<_, Said>("/x", String::new(), SECOND).await.is_err() {}
}

#[tokio::test]
async fn a_server_reaches_a_node_through_the_nodes_own_connection() {
    let authority = TestAuthority::new();
    let (address, echo, _serving) = listen(authority.member(Identity::server(1))).await;
    let channel = Channel::new(address.to_string(), authority.member(Identity::client(NodeId(9))), None);
    let stream = channel.tunnel(None).await.unwrap();
    let service = service_fn(|request: Request<Incoming>| async move {
        Ok::<_, std::convert::Infallible>(Response::new(full(format!("node says {}", request.uri().path()))))
    });
    let node = pannier_util::task::detach(serve_tunnel(stream, service));
    let to_node = echo.attached().await;
    let mut request = Request::new(empty());
    *request.uri_mut() = "/v1/client/stats".parse().unwrap();
    let response = to_node.send(request).await.unwrap();
    assert_eq!(whole(response.into_body(), 1000).await.unwrap(), "node says /v1/client/stats");
    assert!(!to_node.is_broken());
    // The channel reports that the node is gone.
    node.abort();
    drop(channel);
    while !to_node.is_broken() {
        tokio::task::yield_now().await;
    }
}

/// More frames of one byte than the crate `h2` keeps for a connection with a window of 8 MiB.
const SMALL_MESSAGES: usize = 20_000;

/// Reads each body only after its sender has finished, and responds with small messages.
#[derive(Default)]
struct LateReader {
    sent: tokio::sync::Notify,
}

impl LateReader {
    /// The messages arrive one by one.
    fn small_messages(self: Arc<Self>) -> Body {
        let pieces = futures_util::stream::unfold((self, 0), |(reader, count)| async move {
            tokio::task::yield_now().await;
            if count == SMALL_MESSAGES {
                reader.sent.notify_one();
                return None;
            }
            Some((Ok(Bytes::from_static(b"a")), (reader, count + 1)))
        });
        streamed(Box::pin(pieces))
    }

    async fn read(&self, body: Incoming) {
        tokio::time::timeout(SECOND * 100, self.sent.notified()).await.unwrap();
        assert_eq!(whole(body, SMALL_MESSAGES).await.unwrap().len(), SMALL_MESSAGES);
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        self.read(request.into_body()).await;
        Response::new(self.small_messages())
    }

    async fn exchange(self: Arc<Self>, channel: &Channel) {
        let response = channel.send(Request::new(Arc::clone(&self).small_messages())).await.unwrap();
        self.read(response.into_body()).await;
    }
}

impl Handler for LateReader {
    fn handle(self: Arc<Self>, _: Caller, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        self.respond(request).boxed()
    }
}

#[tokio::test]
async fn unread_small_messages_break_no_connection() {
    let authority = TestAuthority::new();
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let channel = Channel::new(socket.local_addr().unwrap().to_string(), authority.member(Identity::server(2)), None);
    let reader = Arc::new(LateReader::default());
    let listener = Listener::new(socket, authority.member(Identity::server(1)), ListenerConfig::default());
    pannier_util::task::detach(listener.serve(Arc::clone(&reader)));
    reader.exchange(&channel).await;
}

#[tokio::test]
async fn unread_small_messages_break_no_tunnel() {
    let authority = TestAuthority::new();
    let (address, echo, _serving) = listen(authority.member(Identity::server(1))).await;
    let channel = Channel::new(address.to_string(), authority.member(Identity::client(NodeId(9))), None);
    let reader = Arc::new(LateReader::default());
    let of_node = Arc::clone(&reader);
    let service = service_fn(move |request| Arc::clone(&of_node).respond(request).map(Ok::<_, std::convert::Infallible>));
    pannier_util::task::detach(serve_tunnel(channel.tunnel(None).await.unwrap(), service));
    reader.exchange(&echo.attached().await).await;
}

#[tokio::test]
async fn a_tunnel_that_was_never_used_is_broken_when_its_node_is_gone() {
    let authority = TestAuthority::new();
    let (address, echo, _serving) = listen(authority.member(Identity::server(1))).await;
    let channel = Channel::new(address.to_string(), authority.member(Identity::client(NodeId(9))), None);
    let stream = channel.tunnel(None).await.unwrap();
    let to_node = echo.attached().await;
    assert!(!to_node.is_broken());
    drop((stream, channel));
    while !to_node.is_broken() {
        tokio::task::yield_now().await;
    }
}

/// Accepts every request and never responds.
struct Hung;

impl Wire for Hung {
    fn round_trip(&self, _: &str, _: Bytes) -> BoxFuture<'static, Result<(StatusCode, Bytes), RpcError>> {
        std::future::pending().boxed()
    }
}

#[tokio::test(start_paused = true)]
async fn what_waits_at_a_server_that_hangs_is_given_up_when_the_node_moves_on() {
    let dial = |address: &str| Channel::simulated(address, Arc::new(Hung));
    let link = RemoteLink::through(dial, vec!["a:1".to_owned(), "b:1".to_owned()]).unwrap();
    let mut polling = link.assignments(NodeId(1), 7);
    assert!(futures_util::poll!(&mut polling).is_pending());
    link.move_on(&link.channel());
    let response = tokio::time::timeout(Duration::from_secs(2), polling).await.expect("it is given up");
    assert!(matches!(response, Err(LinkError::Unreachable(_))), "{response:?}");
}

/// Refuses every request as unknown, as a server with an older release does.
struct Older;

impl Wire for Older {
    fn round_trip(&self, path: &str, _: Bytes) -> BoxFuture<'static, Result<(StatusCode, Bytes), RpcError>> {
        let error = body::encode(&Message(RpcError::Unknown(path.to_owned())), pannier_codec::FIRST_LEVEL);
        std::future::ready(error.map(|bytes| (StatusCode::NOT_FOUND, bytes.into()))).boxed()
    }
}

#[tokio::test]
async fn a_server_that_is_too_old_for_one_request_stays_in_use() {
    let dial = |address: &str| Channel::simulated(address, Arc::new(Older));
    let link = RemoteLink::through(dial, vec!["a:1".to_owned(), "b:1".to_owned()]).unwrap();
    let before = link.channel().address().to_owned();
    let response = link.follow(NodeId(1), Vec::new()).await;
    assert!(matches!(response, Err(LinkError::Refused(_))), "{response:?}");
    assert_eq!(link.channel().address(), before);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    #[test]
    fn arbitrary_bytes_are_an_error_and_never_a_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..300), valid_head: bool) {
        if valid_head && bytes.len() > 7 {
            bytes[..3].copy_from_slice(&[64, 1, 0]);
            let checksum = crc32c::crc32c(&bytes[7..]);
            bytes[3..7].copy_from_slice(&checksum.to_le_bytes());
        }
        let _ = body::decode::<pannier_model::Node>(&bytes);
        let _ = body::decode::<(NodeId, Vec<pannier_model::AllocationUpdate>)>(&bytes);
        let _ = body::decode::<Result<PackedBatch, LinkError>>(&bytes);
    }
}
