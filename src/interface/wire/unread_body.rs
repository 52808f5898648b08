//! Reads the rest of a request's body after an early response.
//!
//! A socket that is closed with unread data resets its connection. A client that sends its whole body before it reads, as Python's do,
//! would then see a broken connection instead of the refusal.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, HttpBody as _};
use axum::extract::Request;
use axum::http::{Version, header};
use futures_util::{StreamExt as _, stream};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// How long the client may be silent, and how long it may send.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const TOTAL_TIMEOUT: Duration = Duration::from_secs(300);

/// The socket's buffers take a body up to this size.
const SMALL_BODY: u64 = 16 << 10;

struct Unread {
    /// `None` after the end of the body.
    rest: Option<BodyDataStream>,
    /// A client with `Expect: 100-continue` sends nothing until the body is first read.
    is_sending: bool,
}

impl Drop for Unread {
    fn drop(&mut self) {
        let Some(mut rest) = self.rest.take().filter(|_| self.is_sending) else { return };
        if Handle::try_current().is_ok() {
            let discard = async move { while let Ok(Some(Ok(_))) = timeout(IDLE_TIMEOUT, rest.next()).await {} };
            pannier_util::task::detach(timeout(TOTAL_TIMEOUT, discard));
        }
    }
}

pub(super) async fn discard_when_dropped(request: Request) -> Request {
    let is_small = request.body().size_hint().upper().is_some_and(|size| size <= SMALL_BODY);
    // HTTP/2 ends a request without its connection.
    if is_small || request.version() == Version::HTTP_2 {
        return request;
    }
    let is_sending = !request.headers().contains_key(header::EXPECT);
    request.map(|body| {
        let unread = Unread { rest: Some(body.into_data_stream()), is_sending };
        Body::from_stream(stream::unfold(unread, |mut unread| async move {
            unread.is_sending = true;
            let piece = unread.rest.as_mut()?.next().await;
            if !matches!(piece, Some(Ok(_))) {
                unread.rest = None;
            }
            Some((piece?, unread))
        }))
    })
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::serve::{ServeConfig, serve};
    use pannier_util::task::OwnedTask;

    #[tokio::test]
    async fn a_client_that_was_told_to_continue_can_read_a_later_refusal() {
        let refuse_after_one_piece = |request: Request| async move {
            request.into_body().into_data_stream().next().await;
            StatusCode::INSUFFICIENT_STORAGE
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let router = axum::Router::new().fallback(refuse_after_one_piece);
        let _serving = OwnedTask::spawn(serve(listener, router, ServeConfig::default(), std::future::pending()));

        let body = vec![0; 64 << 20];
        let head = format!("PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: {}\r\n\r\n", body.len());
        client.write_all(head.as_bytes()).await.unwrap();
        let mut interim = *b"HTTP/1.1 100 Continue\r\n\r\n";
        client.read_exact(&mut interim).await.unwrap();
        client.write_all(&body).await.unwrap();
        let mut status = [0; 12];
        client.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 507");
    }
}
