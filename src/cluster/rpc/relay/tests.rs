use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tokio::net::TcpListener;

use super::*;
use crate::testing::TestAuthority;
use crate::{Body, Caller, Handler, Listener, ListenerConfig};
use pannier_model::security::Identity;
use pannier_util::task::OwnedTask;

#[derive(Default)]
struct Server {
    hub: Arc<RelayHub>,
    has_revoked: AtomicBool,
}

impl Handler for Server {
    fn handle(self: Arc<Self>, caller: Caller, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        let hub = Arc::clone(&self.hub);
        std::future::ready(hub.serve(caller, request, Box::new(move || !self.has_revoked.load(Relaxed)))).boxed()
    }
}

fn datagram(node: u128, bytes: &'static [u8]) -> Datagram {
    Datagram { node: NodeId(node), bytes: Bytes::from_static(bytes) }
}

#[test]
fn frames_are_found_in_any_pieces_and_are_limited() {
    let sent = [datagram(1, b"first"), datagram(2, b""), datagram(3, &[7; MAX_DATAGRAM])];
    for size in [1, 17, 4096] {
        let (mut decoder, mut found) = (Decoder::default(), Vec::new());
        for piece in frames::encode(&sent).chunks(size) {
            decoder.push(piece);
            found.extend(std::iter::from_fn(|| decoder.pop().unwrap()));
        }
        assert_eq!(found, sent);
        decoder.push(&[255; 18]);
        decoder.pop().unwrap_err();
    }
}

#[tokio::test]
async fn the_server_stamps_the_sender_and_serves_only_members() {
    let (authority, server) = (TestAuthority::new(), Arc::new(Server::default()));
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let listener = Listener::new(socket, authority.member(Identity::server(1)), ListenerConfig::default());
    let _serving = OwnedTask::spawn(listener.serve(Arc::clone(&server)));
    let channel = |identity| Channel::new(address.to_string(), authority.member(identity), None);

    assert!(matches!(channel(Identity::client(NodeId(1))).relay(NodeId(2)).await, Err(RpcError::Forbidden(_))));
    let mut one = channel(Identity::client(NodeId(1))).relay(NodeId(1)).await.unwrap();
    let _older = channel(Identity::server(2)).relay(NodeId(2)).await.unwrap();
    let mut two = channel(Identity::server(2)).relay(NodeId(2)).await.unwrap();

    one.sender.send(datagram(9, b"for nobody")).await.unwrap();
    one.sender.send(datagram(2, b"hello")).await.unwrap();
    assert_eq!(two.reader.receive().await, Some(datagram(1, b"hello")));

    // The second node reads nothing. The first one's other datagrams must still pass.
    for _ in 0..1000 {
        one.sender.send(datagram(2, &[0; MAX_DATAGRAM])).await.unwrap();
    }
    one.sender.send(datagram(1, b"not held up")).await.unwrap();
    assert_eq!(one.reader.receive().await, Some(datagram(1, b"not held up")));

    server.has_revoked.store(true, Relaxed);
    one.sender.send(datagram(1, b"too late")).await.unwrap();
    assert_eq!(one.reader.receive().await, None);
}
