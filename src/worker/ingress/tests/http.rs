//! What passes between client and instance, and which route gets a request.

use hyper::HeaderMap;

use super::*;
use crate::table::Protocol;

#[tokio::test]
async fn hop_by_hop_headers_and_forged_origins_are_removed() {
    let (listener, address) = manual().await;
    let ingress = Fixture::start([route("a", &[address])]).await;
    let headers = "connection: x-hop, x-forwarded-for, host\r\nx-hop: 1\r\nkeep-alive: 5\r\nte: gzip, trailers\r\nproxy-authorization: p\r\n\
        x-forwarded-for: forged\r\nx_forwarded_host: forged\r\nforwarded: forged\r\nx-real-ip: forged\r\nproxy: forged\r\nx-kept: 1\r\n";
    let mut client = open(ingress.http, &request("GET", "A:80", "/x?y=1", headers)).await;
    let (mut server, head) = accept(&listener).await;
    assert_has(&head, &["GET /x?y=1 HTTP/1.1", "\nhost: A:80", "te: trailers\r", "x-kept: 1", "x-forwarded-for: 127.0.0.1\r"]);
    assert_has(&head, &["x-forwarded-proto: http\r", "x-forwarded-host: A:80", "x-real-ip: 127.0.0.1"]);
    assert_lacks(&head, &["x-hop", "keep-alive", "gzip", "proxy", "forged", "close"]);
    write(&mut server, "HTTP/1.0 200 OK\r\nconnection: x-hop\r\nx-hop: 1\r\nkeep-alive: 5\r\ncontent-length: 2\r\n\r\nok").await;
    let response = read_all(&mut client).await;
    assert_has(&response, &["HTTP/1.1 200 OK", "\r\n\r\nok"]);
    assert_lacks(&response, &["x-hop", "keep-alive"]);
}

#[tokio::test]
async fn response_to_head_keeps_its_length_and_its_connection() {
    let (listener, address) = manual().await;
    let ingress = Fixture::start([route("a", &[address])]).await;
    let mut client = open(ingress.http, &("HEAD / HTTP/1.1\r\nhost: a\r\n\r\n".to_owned() + &request("GET", "a", "/", ""))).await;
    let (mut server, _) = accept(&listener).await;
    write(&mut server, "HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\n").await;
    read_until(&mut server, "GET / ").await;
    write(&mut server, "HTTP/1.1 304 Not Modified\r\n\r\n").await;
    assert_has(&read_all(&mut client).await, &["content-length: 7", "\r\n\r\nHTTP/1.1 304"]);
}

#[tokio::test]
async fn a_response_before_the_end_of_its_request_announces_the_close() {
    let (listener, address) = manual().await;
    let ingress = Fixture::start([route("a", &[address])]).await;
    let post = |host: &str| format!("POST / HTTP/1.1\r\nhost: {host}\r\ncontent-length: 4\r\n\r\n");
    let mut client = open(ingress.http, &(post("a") + "body")).await;
    let (mut server, _) = listener.accept().await.unwrap();
    read_until(&mut server, "body").await;
    write(&mut server, "HTTP/1.1 204 No Content\r\n\r\n").await;
    assert_lacks(&read_until(&mut client, "\r\n\r\n").await, &["close"]);

    let (listener, address) = manual().await;
    let ingress = Fixture::start([route("a", &[address])]).await;
    let mut client = open(ingress.http, &post("a")).await;
    let (mut server, _) = accept(&listener).await;
    write(&mut server, "HTTP/1.1 204 No Content\r\n\r\n").await;
    assert_has(&read_until(&mut client, "\r\n\r\n").await, &["204", "connection: close"]);
    let mut client = open(ingress.http, &post("unknown")).await;
    assert_has(&read_until(&mut client, "\r\n\r\n").await, &["404", "connection: close"]);
}

#[tokio::test]
async fn trailers_of_http1_pass_in_both_directions() {
    let (listener, address) = manual().await;
    let ingress = Fixture::start([route("a", &[address])]).await;
    let chunked = "trailer: x-sum\r\ntransfer-encoding: chunked\r\n";
    let chunks = "2\r\nhi\r\n0\r\nx-sum: 7\r\n\r\n";
    let mut client = open(ingress.http, &(request("GET", "a", "/", &format!("te: trailers\r\n{chunked}")) + chunks)).await;
    let (mut server, _) = accept(&listener).await;
    assert_eq!(read_until(&mut server, "\r\n\r\n").await, chunks);
    write(&mut server, &format!("HTTP/1.1 200 OK\r\n{chunked}\r\n{chunks}")).await;
    assert_eq!(body(&read_all(&mut client).await), chunks);
}

#[tokio::test]
async fn grpc_streams_in_both_directions_and_keeps_its_trailers() {
    let address = instance(|request| async move {
        assert_eq!(
            (request.uri().to_string().as_str(), request.headers()["te"].as_bytes()),
            ("http://a/pkg.Echo/Stream", &b"trailers"[..])
        );
        Response::new(request.into_body().map_err(|error| panic!("{error}")).boxed())
    });
    let ingress = Fixture::start([Route { protocol: Protocol::H2c, ..route("a", &[address.await]) }]).await;
    let (frames, body) = streamed();
    let request = Request::post("http://a/pkg.Echo/Stream").header("te", "trailers").body(body).unwrap();
    let mut response = http2(open(ingress.http, "").await).await.send_request(request).await.unwrap().into_body();
    for message in ["one", "two"] {
        frames.send(Frame::data(message.into())).unwrap();
        assert_eq!(response.frame().await.unwrap().unwrap().into_data().unwrap(), message);
    }
    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 5.into())]);
    frames.send(Frame::trailers(trailers.clone())).unwrap();
    assert_eq!(response.collect().await.unwrap().trailers(), Some(&trailers));
}

#[tokio::test]
async fn many_streams_do_not_wait_for_the_stream_limit_of_an_instance() {
    let barrier = Arc::new(tokio::sync::Barrier::new(250));
    let address = instance(move |_| {
        let barrier = Arc::clone(&barrier);
        async move { barrier.wait().map(|_| Response::new(full("all "))).await }
    });
    let ingress = Fixture::start([Route { protocol: Protocol::H2c, ..route("a", &[address.await]) }]).await;
    let responses = futures_util::future::join_all((0..250).map(|_| ingress.get("a", "/", ""))).await;
    assert!(responses.iter().all(|response| responder(response) == "all"));
}

#[tokio::test]
async fn cookie_fields_of_http2_are_joined_for_http1() {
    let ingress = Fixture::start([route("a", &[echo("one").await])]).await;
    let request = Request::post("http://a?x").header("cookie", "a=1").header("cookie", "b=2").body(full("hello")).unwrap();
    let response = http2(open(ingress.http, "").await).await.send_request(request).await.unwrap();
    assert_has(&text(response).await, &["one POST /?x HTTP/1.1\n", "cookie: a=1; b=2\n", "\nhost: a\n", "\n\nhello"]);
}

#[tokio::test]
async fn uploads_and_event_streams_are_not_buffered() {
    let (listener, address) = manual().await;
    let ingress = Fixture::start([route("a", &[address])]).await;
    let length = 32 << 20;
    let head = request("PUT", "a", "/", &format!("expect: 100-continue\r\ncontent-length: {}\r\n", length + 5));
    let mut client = open(ingress.http, &head).await;
    let (mut server, _) = accept(&listener).await;
    assert_eq!(status(&read_until(&mut client, "\r\n\r\n").await), 100);
    write(&mut client, "first").await;
    read_until(&mut server, "first").await;
    let (sent, mut received) = (vec![7; length], vec![0; length]);
    tokio::try_join!(client.write_all(&sent), server.read_exact(&mut received)).unwrap();
    assert!(sent == received);
    write(&mut server, "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n").await;
    read_until(&mut client, "\r\n\r\n").await;
    for event in ["data: 1\n\n", "data: 2\n\n"] {
        write(&mut server, event).await;
        read_until(&mut client, event).await;
    }
    drop(client);
    assert_eq!(read_all(&mut server).await, "", "the instance learns that the client has left");
}

#[tokio::test]
async fn precedence_is_exact_host_then_wildcard_then_longest_path_then_age() {
    let mut routes = Vec::new();
    for (name, host, path) in [
        ("any", None, "/"),
        ("wildcard", Some("*.example.org"), "/api/v2"),
        ("api", Some("a.example.org"), "/api/"),
        ("users", Some("a.example.org"), "/api/users"),
        ("younger", Some("a.example.org"), "/api"),
    ] {
        routes.push(Route {
            hosts: host.map(str::to_owned).into_iter().collect(),
            path: path.to_owned(),
            ..route(name, &[echo(name).await])
        });
    }
    let ingress = Fixture::start(routes).await;
    for (host, path, name) in [
        ("a.example.org", "/api", "api"),
        ("A.example.org.:80", "/api/v2", "api"),
        ("a.example.org", "/api/users/1", "users"),
        ("a.example.org", "/apix", "any"),
        ("b.example.org", "/api/v2/", "wildcard"),
        ("c.b.example.org", "/api/v2", "any"),
    ] {
        assert_eq!(responder(&ingress.get(host, path, "").await), name, "{host}{path}");
    }
}

#[tokio::test]
async fn request_waits_for_the_next_route_of_a_host_that_has_just_lost_one() {
    let (old, new) = (echo("old").await, echo("new").await);
    let mut ingress = Fixture::start([route("a", &[old]), route("b", &[old])]).await;
    ingress.apply(table([])).await;
    let mut waiting = open(ingress.address("public", Role::Http), &request("GET", "a", "/", "")).await;
    assert_eq!(status(&ingress.get("unknown", "/", "").await), 404);
    ingress.apply(table([Route { id: "successor".to_owned(), ..route("a", &[new]) }])).await;
    assert_eq!(responder(&read_all(&mut waiting).await), "new");
    assert_eq!(status(&ingress.get("b", "/", "").await), 404);
}

#[tokio::test]
async fn route_is_served_only_on_its_listener() {
    let address = echo("one").await;
    let on = |listener: &str| Route { listener: listener.to_owned(), ..route(listener, &[address]) };
    let ingress = Fixture::start([on("internal"), on("elsewhere")]).await;
    assert_eq!(responder(&send(ingress.address("internal", Role::Http), &request("GET", "internal", "/", "")).await), "one");
    for host in ["internal", "elsewhere"] {
        assert_has(&ingress.get(host, "/", "").await, &["404", "text/plain", "nosniff", &format!("no route matches the host {host}")]);
    }
}

#[tokio::test]
async fn access_log_and_statistics_count_requests_without_their_queries() {
    let address = echo("one").await;
    let ingress = Fixture::start([Route { max_body: Some(1), ..route("a", &[address]) }, route("empty", &[])]).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    ingress.proxy.set_access_log(Some(file.reopen().unwrap())).unwrap();
    let response = ingress.get("a", "/\"x?token=secret", "").await;
    assert_eq!(status(&ingress.get("a", "/", "content-length: 2\r\n").await), 413);
    assert_has(&ingress.get("empty", "/", "").await, &["503", "no healthy instance"]);
    ingress.proxy.set_access_log(None).unwrap();
    let log = std::fs::read_to_string(file.path()).unwrap();
    assert_lacks(&log, &["secret"]);
    let lines: Vec<serde_json::Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let fields = ["client", "method", "host", "path", "status", "bytes", "route", "instance"].map(|field| lines[0][field].clone());
    let expected = serde_json::json!(["127.0.0.1", "GET", "a", "/\"x", 200, body(&response).len(), "a", address]);
    assert_eq!((serde_json::json!(fields), lines.len()), (expected, 3));
    let (a, empty) = (ingress.statistics("a"), ingress.statistics("empty"));
    assert_eq!([a.requests, a.client_errors, a.server_errors, a.in_flight, a.latency_counts.iter().sum()], [2, 1, 0, 0, 2]);
    assert_eq!((empty.server_errors, a.latency_quantile(0.99).is_some()), (1, true));
}

#[tokio::test]
async fn hundreds_of_fields_pass_in_both_directions() {
    let (listener, address) = manual().await;
    let ingress = Fixture::start([route("a", &[address])]).await;
    for (count, expected) in [(900, "200 OK"), (1_001, "1,000 fields")] {
        let mut client = open(ingress.http, &request("GET", "a", "/", &"x: 1\r\n".repeat(900))).await;
        let (mut server, head) = accept(&listener).await;
        assert_eq!(head.matches("\nx: 1").count(), 900);
        write(&mut server, &format!("HTTP/1.1 200 OK\r\nconnection: close\r\n{}content-length: 0\r\n\r\n", "y: 1\r\n".repeat(count))).await;
        assert_has(&read_all(&mut client).await, &[expected]);
    }
}
