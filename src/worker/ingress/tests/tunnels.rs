//! Upgraded connections, TCP and UDP.

use futures_util::{SinkExt as _, StreamExt as _};
use tokio::net::UdpSocket;
use tokio_tungstenite::tungstenite::Message;

use super::balance::preferring;
use super::*;
use crate::table::Protocol;

const UPGRADE: &str = "GET / HTTP/1.1\r\nhost: a\r\nconnection: keep-alive, Upgrade\r\nupgrade: chat\r\n\r\n";

#[tokio::test]
async fn websocket_outlives_its_route() {
    let (listener, address) = manual().await;
    let mut ingress = Fixture::start([route("a", &[address])]).await;
    detach(async move {
        let mut socket = tokio_tungstenite::accept_async(listener.accept().await.unwrap().0).await.unwrap();
        while let Some(Ok(message)) = socket.next().await {
            if !message.is_close() {
                socket.send(message).await.unwrap();
            }
        }
    });
    let (mut socket, _) = tokio_tungstenite::client_async("ws://a/", open(ingress.http, "").await).await.unwrap();
    ingress.apply(table([])).await;
    for message in [Message::text("hello"), Message::binary(vec![7; 2 << 20])] {
        socket.send(message.clone()).await.unwrap();
        assert!(socket.next().await.unwrap().unwrap() == message);
    }
    assert!(!ingress.is_idle(address));
    socket.close(None).await.unwrap();
    assert!(socket.next().await.unwrap().unwrap().is_close());
    drop(socket);
    ingress.proxy.wait_until_idle(&address.to_string()).await;
}

#[tokio::test]
async fn tunnel_begins_only_after_101() {
    let (listener, address) = manual().await;
    let ingress = Fixture::start([route("a", &[address])]).await;
    let mut client = open(ingress.http, &(UPGRADE.to_owned() + &request("GET", "unrouted", "/", ""))).await;
    let (mut server, head) = accept(&listener).await;
    assert_has(&head, &["connection: upgrade", "upgrade: chat"]);
    write(&mut server, "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
    assert_has(&read_all(&mut client).await, &["200 OK", "404 Not Found"]);
    let _client = open(ingress.http, &UPGRADE.replace("chat", "chat, H2C")).await;
    let head = tokio::select! { head = read_until(&mut server, "\r\n\r\n") => head, (_, head) = accept(&listener) => head };
    assert_lacks(&head, &["upgrade", "unrouted"]);
}

#[tokio::test]
async fn half_closes_are_passed_on() {
    let (listener, address) = manual().await;
    let ingress =
        Fixture::start([route("a", &[address]), Route { protocol: Protocol::Tcp { listen: 0 }, ..route("tcp", &[address]) }]).await;
    for port in [ingress.http, ingress.address(PUBLIC_LISTENER, Role::Tcp)] {
        let mut client = open(port, &format!("{UPGRADE}early ")).await;
        let (mut server, _) = accept(&listener).await;
        write(&mut server, "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\nfirst ").await;
        assert_has(&read_until(&mut client, "first ").await, &["101", "upgrade: chat"]);
        write(&mut client, "question").await;
        client.shutdown().await.unwrap();
        assert_eq!(read_all(&mut server).await, "early question");
        write(&mut server, "answer").await;
        drop(server);
        assert_eq!(read_all(&mut client).await, "answer");
    }
}

#[tokio::test]
async fn tcp_port_follows_its_route() {
    let (listener, address) = manual().await;
    let tcp = Route { protocol: Protocol::Tcp { listen: 0 }, ..route("tcp", &[address]) };
    let taken = Route { protocol: Protocol::Tcp { listen: address.port() }, ..route("taken", &[]) };
    let mut ingress = Fixture::start([]).await;
    assert_has(&ingress.apply(table([taken, tcp.clone()])).await[0].to_string(), &["route taken", "is taken", "`listen`"]);
    let port = ingress.address(PUBLIC_LISTENER, Role::Tcp);
    let (mut client, mut server) = (open(port, "").await, listener.accept().await.unwrap().0);
    ingress.apply(table([Route { allow_from: vec!["192.0.2.0/24".parse().unwrap()], ..tcp }])).await;
    assert_eq!((send(port, "").await.as_str(), ingress.statistics("tcp").client_errors), ("", 1));
    ingress.apply(table([])).await;
    assert_eq!(ingress.ports.list().0.len(), 4);
    write(&mut server, "the server speaks first").await;
    read_until(&mut client, "first").await;
}

#[tokio::test]
async fn udp_replies_reach_their_client_and_a_silent_session_drains() {
    let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap();
    // A client takes replies only from the address that it has sent to.
    for any in ["0.0.0.0", "::"] {
        let mut ingress = Fixture::with_limits(Limits { short_keep_alive: SHORT, ..limits() }, []).await;
        ingress.listeners.push(Listener { address: any.parse().unwrap(), http_port: None, https_port: None, ..listener("any") });
        ingress.apply(table([Route { listener: "any".into(), protocol: Protocol::Udp { listen: 0 }, ..route("udp", &[address]) }])).await;
        let mut buffer = vec![0; 65_536];
        for question in [vec![1], vec![2; 60_000]] {
            let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            client.connect(("127.0.0.2", ingress.address("any", Role::Udp).port())).await.unwrap();
            for _ in 0..2 {
                client.send(&question).await.unwrap();
                let (length, peer) = server.recv_from(&mut buffer).await.unwrap();
                server.send_to(&buffer[..length], peer).await.unwrap();
                let length = client.recv(&mut buffer).await.unwrap();
                assert!(buffer[..length] == question);
            }
        }
        assert!((1..=2).contains(&ingress.statistics("udp").requests));
        ingress.apply(table([Route { listener: "any".into(), protocol: Protocol::Udp { listen: 0 }, ..route("udp", &[]) }])).await;
        assert!(!ingress.is_idle(address));
        ingress.proxy.wait_until_idle(&address.to_string()).await;
    }
}

#[tokio::test]
async fn udp_client_moves_on_from_an_instance_that_refuses() {
    let (server, refusing) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
    // A socket that is connected elsewhere refuses datagrams like a closed port.
    refusing.connect(server.local_addr().unwrap()).await.unwrap();
    let instances = preferring(refusing.local_addr().unwrap(), server.local_addr().unwrap());
    let ingress = Fixture::start([Route { protocol: Protocol::Udp { listen: 0 }, ..instances }]).await;
    let (client, mut buffer) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), [0]);
    while tokio::time::timeout(SHORT / 10, server.recv(&mut buffer)).await.is_err() {
        client.send_to(b"x", ingress.address(PUBLIC_LISTENER, Role::Udp)).await.unwrap();
    }
    assert_eq!((&buffer, ingress.statistics("a").requests), (b"x", 2));
}
