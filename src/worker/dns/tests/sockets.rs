use std::time::Duration;

use domain::base::Rtype;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::fixtures::{Answer, query, serve, settings};

fn framed(name: &str) -> Vec<u8> {
    let query = query(name, Rtype::A, None);
    [&u16::try_from(query.len()).unwrap().to_be_bytes(), query.as_slice()].concat()
}

async fn read(stream: &mut TcpStream) -> Answer {
    let length = timeout(Duration::from_secs(5), stream.read_u16()).await.unwrap().unwrap();
    let mut reply = vec![0; length.into()];
    stream.read_exact(&mut reply).await.unwrap();
    Answer::read(&reply)
}

#[tokio::test]
async fn a_connection_takes_several_queries() {
    let mut stream = TcpStream::connect(serve(settings()).await).await.unwrap();
    // The first query has to wait for the catalogue. It must not delay the others.
    let queries = [framed("slow.service.consul"), framed("web.service.consul"), framed("many.service.consul")].concat();
    let (first, rest) = queries.split_at(7);
    stream.write_all(first).await.unwrap();
    stream.write_all(rest).await.unwrap();
    let mut answers = [read(&mut stream).await.answers.len(), read(&mut stream).await.answers.len()];
    answers.sort_unstable();
    assert!(answers[0] == 2 && answers[1] > 4_000, "{answers:?}");
    assert!(read(&mut stream).await.answers.is_empty());
    // A client that has closed its sending side still gets its answer.
    stream.write_all(&framed("web.service.consul")).await.unwrap();
    stream.shutdown().await.unwrap();
    assert_eq!(read(&mut stream).await.answers.len(), 2);
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn too_many_connections_leave_udp_alone() {
    let server = serve(settings()).await;
    let mut open = Vec::new();
    for _ in 0..300 {
        open.push(TcpStream::connect(server).await.unwrap());
    }
    let mut last = open.pop().unwrap();
    assert_eq!(timeout(Duration::from_secs(5), last.read(&mut [0])).await.unwrap().unwrap_or(0), 0, "the last one is closed");
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(&query("web.service.consul", Rtype::A, None), server).await.unwrap();
    let mut reply = [0; 512];
    let length = timeout(Duration::from_secs(5), socket.recv(&mut reply)).await.unwrap().unwrap();
    assert_eq!(Answer::read(&reply[..length]).answers.len(), 2);
}
