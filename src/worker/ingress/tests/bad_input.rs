//! Clients and instances that are slow, silent, endless or malformed.

use super::*;
use crate::table::Protocol;

#[tokio::test]
async fn length_with_chunks_ends_the_connection_and_smuggles_nothing() {
    let ingress = Fixture::start([route("a", &[echo("one").await])]).await;
    for headers in ["content-length: 45\r\ntransfer-encoding: chunked", "transfer-encoding: chunked\r\ncontent-length: 45"] {
        let text = format!("POST / HTTP/1.1\r\nhost: a\r\n{headers}\r\n\r\n1\r\nx\r\n0\r\n\r\nGET /smuggled HTTP/1.1\r\nhost: a\r\n\r\n");
        let response = send(ingress.http, &text).await;
        assert_eq!(response.matches("HTTP/1.1 200").count(), 1, "{response}");
        assert_lacks(body(&response), &["smuggled", "content-length"]);
    }
}

#[tokio::test]
async fn malformed_requests_are_refused() {
    let ingress = Fixture::start([route("a", &[echo("one").await])]).await;
    let post = |headers: &str| request("POST", "a", "/", headers);
    for (text, expected) in [
        (post("content-length: 1\r\ncontent-length: 2\r\n"), 400),
        (post("content-length: +1\r\n"), 400),
        (post("transfer-encoding : chunked\r\n"), 400),
        (post("transfer-encoding: xchunked\r\n"), 400),
        (post("transfer-encoding:\r\n chunked\r\n"), 400),
        (post("transfer-encoding: gzip, chunked\r\n"), 501),
        (post("transfer-encoding: chunked\r\ntransfer-encoding: chunked\r\n"), 501),
        (post("transfer-encoding: chunked\r\n") + "zz\r\n", 400),
        (post("transfer-encoding: chunked\r\n") + "1;a\nx\r\n0\r\n\r\n", 400),
        (post("host: b\r\n"), 400),
        (post(&format!("x: {}\r\n", "x".repeat(65 * 1024))), 431),
        ("POST / HTTP/1.0\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n".to_owned(), 400),
        ("GET / HTTP/1.0\r\n\r\n".to_owned(), 400),
        ("\u{16}\u{3}\u{1}\r\n\r\n".to_owned(), 400),
        (request("GET", "<script>", "/", ""), 400),
        (request("GET", "a", "/%zz", ""), 400),
        (request("GET", "a", "http://b/", ""), 404),
        (request("OPTIONS", "a", "*", ""), 400),
        (request("CONNECT", "a", "a:22", ""), 405),
    ] {
        assert_eq!(status(&send(ingress.http, &text).await), expected, "{text:.200}");
    }
    assert_eq!(status(&ingress.get("a", "/", &format!("x: {}\r\n", "x".repeat(60 * 1024))).await), 200);
    let other_host = Request::get("http://a/").header("host", "b").body(full("")).unwrap();
    assert_eq!(http2(open(ingress.http, "").await).await.send_request(other_host).await.unwrap().status(), 400);
}

#[tokio::test]
async fn instance_gets_the_path_that_was_matched() {
    let address = echo("one").await;
    let closed =
        Route { id: "admin".into(), path: "/admin".into(), allow_from: vec!["192.0.2.0/24".parse().unwrap()], ..route("a", &[address]) };
    let ingress = Fixture::start([route("a", &[address]), closed]).await;
    for path in ["/x/../admin", "/x/%2e%2E/admin/", "/%61dmin", "/./admin", "http://a/x/../admin"] {
        assert_eq!(status(&ingress.get("a", path, "").await), 403, "{path}");
    }
    for path in ["//admin", "/x/..%2fadmin", "/x/..;/admin", "/admin;x", "/admin%2Fx", "/x\\..\\admin"] {
        assert_has(&ingress.get("a", path, "").await, &["400", "ambiguous"]);
    }
    assert_has(&ingress.get("a", "/admin/../%70/a%2fb//c?d=/../%zz", "").await, &["one GET /p/a%2Fb//c?d=/../%zz HTTP"]);
}

#[tokio::test]
async fn slow_heads_and_silent_connections_are_closed() {
    let ingress = Fixture::with_limits(Limits { head: SHORT, ..limits() }, []).await;
    let (mut reader, mut writer) = open(ingress.http, "GET / HTTP/1.1\r\nx: ").await.into_split();
    detach(async move {
        let mut ticks = tokio::time::interval(SHORT / 10);
        while writer.write_all(b"x").await.is_ok() {
            ticks.tick().await;
        }
    });
    assert_eq!(status(&read_all(&mut reader).await), 408);
    assert_eq!(tokio::join!(send(ingress.http, ""), send(ingress.https, "\u{16}")), (String::new(), String::new()));
    send(ingress.http, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
}

#[tokio::test]
async fn connection_is_closed_after_its_keep_alive_time() {
    let ingress = Fixture::with_limits(Limits { keep_alive: SHORT, ..limits() }, []).await;
    assert_eq!(status(&send(ingress.http, "GET / HTTP/1.1\r\nhost: a\r\n\r\n").await), 404);
}

#[tokio::test]
async fn silent_instances_and_uploads_time_out() {
    let (listener, address) = manual().await;
    let routes =
        [Route { response_timeout: SHORT, ..route("late", &[address]) }, Route { idle_timeout: SHORT, ..route("idle", &[address]) }];
    let ingress = Fixture::start(routes).await;
    let mut client = open(ingress.http, &request("GET", "idle", "/", "")).await;
    let (mut server, _) = accept(&listener).await;
    write(&mut server, "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n").await;
    assert_eq!(body(&read_all(&mut client).await), "1\r\nx\r\n", "the client sees that the body is incomplete");
    assert_eq!(read_all(&mut server).await, "");
    assert_has(&ingress.get("late", "/", "").await, &["504", "response_timeout"]);
    assert_eq!(status(&send(ingress.http, &(request("POST", "idle", "/", "content-length: 9\r\n") + "x")).await), 408);
    let (mut reader, mut writer) = open(ingress.http, &request("POST", "idle", "/", "content-length: 9999999999\r\n")).await.into_split();
    detach(async move { tokio::io::copy(&mut tokio::io::repeat(0), &mut writer).await });
    assert_eq!(status(&read_all(&mut reader).await), 504);
}

#[tokio::test]
async fn response_timeout_starts_at_the_end_of_the_upload() {
    let (_listener, address) = manual().await;
    let ingress = Fixture::start([Route { response_timeout: SHORT, ..route("a", &[address]) }]).await;
    let mut uploader = open(ingress.http, &(request("POST", "a", "/", "content-length: 2\r\n") + "x")).await;
    for _ in 0..2 {
        assert_eq!(status(&ingress.get("a", "/", "").await), 504);
    }
    assert_eq!(ingress.statistics("a").in_flight, 1);
    write(&mut uploader, "x").await;
    assert_eq!(status(&read_all(&mut uploader).await), 504);
}

#[tokio::test]
async fn client_that_does_not_read_an_endless_response_is_closed() {
    let (listener, address) = manual().await;
    let ingress = Fixture::start([Route { idle_timeout: SHORT, ..route("a", &[address]) }]).await;
    let endless = async || {
        let (mut server, _) = accept(&listener).await;
        write(&mut server, "HTTP/1.1 200 OK\r\n\r\n").await;
        tokio::io::copy(&mut tokio::io::repeat(0), &mut server).await.unwrap_err()
    };
    let _client = open(ingress.http, &request("GET", "a", "/", "")).await;
    endless().await;
    let mut sender = http2(open(ingress.http, "").await).await;
    let _response = tokio::join!(sender.send_request(Request::get("http://a/").body(full("")).unwrap()), endless());
    assert_eq!(ingress.statistics("a").in_flight, 0);
}

#[tokio::test]
async fn malformed_responses_become_502() {
    let (listener, address) = manual().await;
    let ingress = Fixture::start([route("a", &[address])]).await;
    let endless_head = format!("HTTP/1.1 200 OK\r\nx: {}", "x".repeat(300_000));
    let switch = "HTTP/1.1 101 Switching Protocols\r\nupgrade: x\r\n\r\n";
    for response in ["SSH-2.0\r\n", "", switch, "HTTP/1.1 200 OK\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\n", &endless_head] {
        let mut client = open(ingress.http, &request("GET", "a", "/", "")).await;
        let _ = accept(&listener).await.0.write_all(response.as_bytes()).await;
        assert_eq!(status(&read_all(&mut client).await), 502, "{response:.50}");
    }
}

#[tokio::test]
async fn idle_connections_make_room_and_busy_ones_stay() {
    let ((listener, address), one) = (manual().await, echo("one").await);
    let tunnel = Route { protocol: Protocol::Tcp { listen: 0 }, ..route("tcp", &[address]) };
    let ingress = Fixture::with_limits(Limits { connections: 3, short_keep_alive: SHORT, ..limits() }, [route("a", &[one]), tunnel]).await;
    let busy = async || (open(ingress.address(PUBLIC_LISTENER, Role::Tcp), "\r\n\r\n").await, accept(&listener).await.0);
    let mut first = busy().await;
    let mut idle = [open(ingress.http, "").await, open(ingress.http, "GET / HTTP/1.1\r\nhost: a\r\n\r\n").await];
    read_until(&mut idle[1], "\n\n").await;
    while status(&ingress.get("a", "/", "").await) != 200 {}
    assert_eq!(read_all(&mut idle[0]).await, "");
    drop(idle);
    let _others = [busy().await, busy().await];
    assert_has(&ingress.get("a", "/", "").await, &["503", "too many connections"]);
    write(&mut first.0, "still open").await;
    read_until(&mut first.1, "still open").await;
}
