//! HTTP/2 streams with many small messages that nobody reads yet.

use super::*;
use crate::table::Protocol;
use pannier_http2::testing::Peer;

#[tokio::test]
async fn uploads_that_wait_for_an_instance_keep_their_connection() {
    let ingress = Fixture::start([Route { expects_instance: true, ..route("a", &[]) }]).await;
    let mut visitor = Peer::client(open(ingress.http, "").await).await.unwrap();
    for stream in [1, 3] {
        visitor.post(stream).await.unwrap();
    }
    visitor.send_small_messages().await.unwrap();
}

#[tokio::test]
async fn responses_that_wait_for_a_visitor_keep_their_connection() {
    let (listener, address) = manual().await;
    let ingress = Fixture::start([Route { protocol: Protocol::H2c, ..route("a", &[address]) }]).await;
    let mut visitor = Peer::client(open(ingress.http, "").await).await.unwrap();
    visitor.get(1).await.unwrap();
    let mut instance = Peer::server(listener.accept().await.unwrap().0).await.unwrap();
    instance.respond(1).await.unwrap();
    visitor.get(3).await.unwrap();
    instance.respond(3).await.unwrap();
    instance.send_small_messages().await.unwrap();
}
