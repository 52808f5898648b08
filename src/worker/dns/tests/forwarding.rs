use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Rtype, Ttl};
use domain::rdata::A;
use tokio::net::{UdpSocket, UnixListener};

use super::fixtures::{Answer, Fixture, query, serve, settings};
use crate::{NameServers, Relay, Resolver, Responder as _, Settings, Transport, serve_relays};

/// A name server that returns the same address for every name.
async fn other_server() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    pannier_util::task::detach(async move {
        let mut buffer = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let query = Message::from_slice(&buffer[..length]).unwrap();
            let mut reply = MessageBuilder::new_vec().start_answer(query, Rcode::NOERROR).unwrap();
            reply.push((query.sole_question().unwrap().qname(), Ttl::ZERO, A::from_octets(192, 0, 2, 1))).unwrap();
            // The first answer has a wrong id, like a forged one.
            let mut forged = reply.clone();
            forged.header_mut().set_id(query.header().id().wrapping_add(1));
            socket.send_to(&forged.finish(), client).await.unwrap();
            socket.send_to(&reply.finish(), client).await.unwrap();
        }
    });
    address
}

/// A name server that never answers.
async fn silent_server() -> (UdpSocket, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

async fn ask(server: SocketAddr, name: &str) -> Answer {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(&query(name, Rtype::A, None), server).await.unwrap();
    let mut reply = [0; 1500];
    let length = tokio::time::timeout(Duration::from_secs(5), socket.recv(&mut reply)).await.expect("an answer").unwrap();
    Answer::read(&reply[..length])
}

#[tokio::test]
async fn other_names_are_forwarded_past_a_silent_server() {
    let (_silent, first) = silent_server().await;
    let server = serve(Settings { upstream: NameServers::Fixed(vec![first, other_server().await]), ..settings() }).await;
    assert_eq!(ask(server, "example.com").await.answers, ["example.com A 192.0.2.1"]);
    // The silent server now gets little time.
    let start = Instant::now();
    assert_eq!(ask(server, "www.example.com").await.answers.len(), 1);
    assert!(start.elapsed() < Duration::from_millis(300), "{:?}", start.elapsed());
    assert_eq!(ask(server, "9.9.9.9.in-addr.arpa").await.answers.len(), 1);
}

#[tokio::test]
async fn the_address_behind_an_alias_comes_with_it() {
    let server = serve(Settings { upstream: NameServers::Fixed(vec![other_server().await]), ..settings() }).await;
    let expected = ["mail.service.consul CNAME mx.example.com", "mx.example.com A 192.0.2.1"];
    assert_eq!(ask(server, "mail.service.consul").await.answers, expected);
}

#[tokio::test]
async fn silent_servers_are_in_nobodys_way() {
    let (_silent, upstream) = silent_server().await;
    let server = serve(Settings { upstream: NameServers::Fixed(vec![upstream]), forwarded: 20, ..settings() }).await;
    let waiting: Vec<_> =
        (0..50).map(|number| pannier_util::task::detach(async move { ask(server, &format!("a{number}.example")).await.code })).collect();
    let start = Instant::now();
    for _ in 0..50 {
        assert_eq!(ask(server, "web.service.consul").await.answers.len(), 2);
    }
    assert!(start.elapsed() < Duration::from_millis(500), "{:?}", start.elapsed());
    for answer in waiting {
        assert_eq!(answer.await.unwrap(), Rcode::SERVFAIL);
    }
}

/// How a name server treats every query.
#[derive(Clone, Copy)]
struct Behaviour {
    code: Rcode,
    /// The number of records, from 192.0.2.100 on.
    records: u8,
    recursion: bool,
    delay: Duration,
    /// The number of first queries that get lost.
    lost: usize,
}

const WORKING: Behaviour = Behaviour { code: Rcode::NOERROR, records: 1, recursion: true, delay: Duration::ZERO, lost: 0 };

async fn server_with(behaviour: Behaviour) -> SocketAddr {
    let (socket, address) = silent_server().await;
    pannier_util::task::detach(async move {
        let mut buffer = [0; 1500];
        for _ in 0..behaviour.lost {
            socket.recv_from(&mut buffer).await.unwrap();
        }
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let query = Message::from_slice(&buffer[..length]).unwrap();
            let mut reply = MessageBuilder::new_vec().start_answer(query, behaviour.code).unwrap();
            reply.header_mut().set_ra(behaviour.recursion);
            for number in 0..behaviour.records {
                reply.push((query.sole_question().unwrap().qname(), Ttl::ZERO, A::from_octets(192, 0, 2, 100 + number))).unwrap();
            }
            tokio::time::sleep(behaviour.delay).await;
            socket.send_to(&reply.finish(), client).await.unwrap();
        }
    });
    address
}

/// The default settings, with these name servers.
fn forwarding_to(servers: &[SocketAddr]) -> Settings {
    Settings { upstream: NameServers::Fixed(servers.to_vec()), ..Settings::default() }
}

#[tokio::test]
async fn after_a_failure_the_next_server_is_asked() {
    for (code, recursion) in [(Rcode::SERVFAIL, true), (Rcode::REFUSED, true), (Rcode::NOTIMP, true), (Rcode::NOERROR, false)] {
        let failing = server_with(Behaviour { code, recursion, records: 0, ..WORKING }).await;
        let server = serve(forwarding_to(&[failing, other_server().await])).await;
        assert_eq!(ask(server, "example.com").await.answers, ["example.com A 192.0.2.1"], "{code}");
        assert_eq!(ask(serve(forwarding_to(&[failing])).await, "example.com").await.code, code);
    }
}

#[tokio::test]
async fn a_missing_name_or_record_is_an_answer() {
    for code in [Rcode::NXDOMAIN, Rcode::NOERROR] {
        let first = server_with(Behaviour { code, records: 0, ..WORKING }).await;
        let answer = ask(serve(forwarding_to(&[first, other_server().await])).await, "example.com").await;
        assert_eq!((answer.code, answer.answers.len()), (code, 0));
    }
}

#[tokio::test]
async fn a_slow_first_server_is_not_overtaken() {
    let internal = server_with(Behaviour { delay: Duration::from_millis(600), ..WORKING }).await;
    let public = server_with(Behaviour { code: Rcode::NXDOMAIN, records: 0, ..WORKING }).await;
    assert_eq!(ask(serve(forwarding_to(&[internal, public])).await, "wiki.corp").await.answers, ["wiki.corp A 192.0.2.100"]);
}

#[tokio::test]
async fn a_lost_datagram_is_sent_again() {
    let server = serve(forwarding_to(&[server_with(Behaviour { lost: 1, ..WORKING }).await])).await;
    assert_eq!(ask(server, "example.com").await.answers.len(), 1);
}

#[tokio::test]
async fn an_answer_may_be_as_large_as_the_client_accepts() {
    let resolver = Resolver::new(forwarding_to(&[server_with(Behaviour { records: 100, ..WORKING }).await]), Arc::new(Fixture));
    for (edns, expected) in [(Some(4096), (100, false)), (Some(1232), (0, true)), (None, (0, true))] {
        let reply = resolver.answer(&query("example.com", Rtype::A, edns), Transport::Udp).await.unwrap();
        assert!(Message::from_slice(&reply).unwrap().header().ra());
        let answer = Answer::read(&reply);
        assert_eq!((answer.answers.len(), answer.truncated), expected, "{edns:?}");
    }
}

#[tokio::test]
async fn a_relay_needs_the_resolver_only_for_the_names_of_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("resolver.sock");
    let relay = Relay::new(forwarding_to(&[other_server().await]), socket.clone(), other_server().await);
    let ask = async |name: &str, transport| Answer::read(&relay.respond(&query(name, Rtype::A, None), transport).await.unwrap());
    assert_eq!(ask("example.com", Transport::Udp).await.answers.len(), 1);
    assert_eq!(ask("9.9.9.9.in-addr.arpa", Transport::Udp).await.answers.len(), 1);
    assert_eq!(ask("web.service.consul", Transport::Udp).await.code, Rcode::SERVFAIL);
    pannier_util::task::detach(serve_relays(UnixListener::bind(&socket).unwrap(), Arc::new(Resolver::new(settings(), Arc::new(Fixture)))));
    assert_eq!(ask("web.service.consul", Transport::Udp).await.answers.len(), 2);
    assert!(ask("many.service.consul", Transport::Udp).await.size <= 512);
    assert!(ask("many.service.consul", Transport::Tcp).await.answers.len() > 4_000);
}

#[tokio::test]
async fn a_relay_accepts_the_answers_of_an_older_agent() {
    let relay = Relay::new(settings(), "/nonexistent".into(), serve(settings()).await);
    let reply = relay.respond(&query("web.service.consul", Rtype::A, None), Transport::Udp).await.unwrap();
    assert_eq!(Answer::read(&reply).answers.len(), 2);
}
