//! A peer that writes its frames by hand, so that a test decides about their sizes and their order.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::frames::{DATA, END_STREAM, HEADER, PREFACE};

pub(crate) const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;

const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// The setting `INITIAL_WINDOW_SIZE` with the value 0.
const CLOSED_WINDOW: [u8; 6] = [0, 4, 0, 0, 0, 0];

/// Two streams with so many messages of one byte are just within the limit of a client.
const MESSAGES: usize = 32_000;

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// One end of a connection. It takes no byte of any body.
pub struct Peer<T>(T);

impl<T: AsyncRead + AsyncWrite + Unpin> Peer<T> {
    /// # Errors
    /// The connection has ended. That also holds for the other methods.
    pub async fn client(mut stream: T) -> io::Result<Self> {
        stream.write_all(PREFACE).await?;
        Self::start(stream).await
    }

    /// # Errors
    /// See [`Self::client`].
    pub async fn server(mut stream: T) -> io::Result<Self> {
        stream.read_exact(&mut [0; PREFACE.len()]).await?;
        Self::start(stream).await
    }

    async fn start(stream: T) -> io::Result<Self> {
        let mut peer = Self(stream);
        peer.0.write_all(&frame(SETTINGS, 0, 0, &CLOSED_WINDOW)).await?;
        peer.skip_to(SETTINGS).await?;
        peer.0.write_all(&frame(SETTINGS, ACK, 0, &[])).await?;
        Ok(peer)
    }

    /// Sends `GET http://a/`.
    ///
    /// # Errors
    /// See [`Self::client`].
    pub async fn get(&mut self, stream: u32) -> io::Result<()> {
        self.0.write_all(&frame(HEADERS, END_HEADERS | END_STREAM, stream, b"\x82\x86\x84\x01\x01a")).await
    }

    /// Sends the head of `POST http://a/`, and waits until it has arrived.
    ///
    /// # Errors
    /// See [`Self::client`].
    pub async fn post(&mut self, stream: u32) -> io::Result<()> {
        self.0.write_all(&frame(HEADERS, END_HEADERS, stream, b"\x83\x86\x84\x01\x01a")).await?;
        self.ping().await
    }

    /// Waits for the next request, and sends the head of a response with the status 200.
    ///
    /// # Errors
    /// See [`Self::client`].
    pub async fn respond(&mut self, stream: u32) -> io::Result<()> {
        self.skip_to(HEADERS).await?;
        self.0.write_all(&frame(HEADERS, END_HEADERS, stream, b"\x88")).await
    }

    /// Sends messages of one byte and empty ones on the streams 1 and 3, and returns when the other end has received them. The streams
    /// take turns, so no frames can be joined.
    ///
    /// # Errors
    /// See [`Self::client`].
    pub async fn send_small_messages(&mut self) -> io::Result<()> {
        let turn = [frame(DATA, 0, 1, b"a"), frame(DATA, 0, 3, b"b")].concat();
        self.0.write_all(&frame(DATA, 0, 1, &[]).repeat(200)).await?;
        self.0.write_all(&turn.repeat(MESSAGES)).await?;
        self.ping().await
    }

    async fn ping(&mut self) -> io::Result<()> {
        self.0.write_all(&frame(PING, 0, 0, &[0; 8])).await?;
        self.skip_to(PING).await
    }

    async fn skip_to(&mut self, wanted: u8) -> io::Result<()> {
        loop {
            let mut header = [0; HEADER];
            self.0.read_exact(&mut header).await?;
            let [high, middle, low, kind, ..] = header;
            self.0.read_exact(&mut vec![0; u32::from_be_bytes([0, high, middle, low]) as usize]).await?;
            if kind == wanted {
                return Ok(());
            }
        }
    }
}
