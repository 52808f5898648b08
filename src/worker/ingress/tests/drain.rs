//! Streams of an instance that is withdrawn.

use super::*;
use crate::table::Protocol;

const EVENTS: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n4\r\ntick\r\n";
const LAST_CHUNK: &str = "0\r\n\r\n";

/// Nothing that has to succeed takes so long.
const PATIENCE: Duration = Duration::from_secs(30);

async fn start(routes: impl Into<Vec<Route>>) -> Fixture {
    Fixture::with_limits(Limits { stream_grace: Duration::ZERO, ..limits() }, routes).await
}

fn expecting(route: Route) -> Route {
    Route { expects_instance: true, ..route }
}

async fn is_drained(ingress: &Fixture, instance: SocketAddr, within: Duration) -> bool {
    tokio::time::timeout(within, ingress.proxy.wait_until_idle(&instance.to_string())).await.is_ok()
}

#[tokio::test]
async fn streams_of_the_last_instance_are_closed() {
    let (listener, address) = manual().await;
    let routes = |instances| [route("a", instances), Route { protocol: Protocol::Tcp { listen: 0 }, ..route("tcp", instances) }];
    let instances = [address];
    let mut ingress = start(routes(&instances)).await;
    let mut open_ends = Vec::new();
    let upgrade = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\n";
    for (port, head, response) in [
        (ingress.http, "GET / HTTP/1.1\r\nhost: a\r\n\r\n", EVENTS),
        (ingress.http, upgrade, "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\ntick"),
        (ingress.address(PUBLIC_LISTENER, Role::Tcp), "\r\n\r\n", "tick"),
    ] {
        let mut client = open(port, head).await;
        let (mut server, _) = accept(&listener).await;
        write(&mut server, response).await;
        read_until(&mut client, "tick").await;
        open_ends.extend([client, server]);
    }
    ingress.apply(table(routes(&[]).map(expecting))).await;
    assert!(is_drained(&ingress, address, PATIENCE).await);
    for end in &mut open_ends {
        let rest = tokio::time::timeout(PATIENCE, read_all(end)).await.unwrap();
        assert_lacks(&rest, &[LAST_CHUNK]);
    }
}

#[tokio::test]
async fn stream_stays_open_while_no_visitor_has_to_wait() {
    let (listener, address) = manual().await;
    for next in [table([expecting(route("a", &[echo("other").await]))]), table([])] {
        let mut ingress = start([expecting(route("a", &[address]))]).await;
        let mut client = open(ingress.http, &request("GET", "a", "/", "")).await;
        let (mut server, _) = accept(&listener).await;
        write(&mut server, EVENTS).await;
        read_until(&mut client, "tick").await;
        ingress.apply(next).await;
        assert!(!is_drained(&ingress, address, SHORT * 2).await);
        write(&mut server, LAST_CHUNK).await;
        read_until(&mut client, LAST_CHUNK).await;
    }
}

#[tokio::test]
async fn last_instance_may_answer_a_slow_request() {
    let (listener, address) = manual().await;
    let mut ingress = start([route("a", &[address])]).await;
    let mut client = open(ingress.http, &request("GET", "a", "/", "")).await;
    let (mut server, _) = accept(&listener).await;
    ingress.apply(table([expecting(route("a", &[]))])).await;
    assert!(!is_drained(&ingress, address, SHORT * 2).await);
    write(&mut server, "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nslow").await;
    assert_eq!(responder(&read_all(&mut client).await), "slow");
}
