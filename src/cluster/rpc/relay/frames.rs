//! The stream of a relay. A frame has a node's ID (16 bytes), a length (2 bytes), both big-endian, and the datagram.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::sync::mpsc;

use crate::body::BoxError;
use crate::{Body, RpcError};
use pannier_model::NodeId;

/// Size limit of a datagram, in bytes. A jumbo frame fits.
pub const MAX_DATAGRAM: usize = 10_000;

const HEADER: usize = 18;

/// The number of datagrams that may wait for one connection. A longer queue would only add delay.
const QUEUE: usize = 256;

/// The number of datagrams that are sent together.
const BATCH: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// On the way to the server, the receiver. On the way from it, the sender.
    pub node: NodeId,
    pub bytes: Bytes,
}

/// A queue, and the body that sends it. The body ends when all senders are dropped.
pub(super) fn queue() -> (mpsc::Sender<Datagram>, Body) {
    let (sender, mut receiver) = mpsc::channel(QUEUE);
    let frames = stream::poll_fn(move |context| {
        let mut batch = Vec::new();
        receiver.poll_recv_many(context, &mut batch, BATCH).map(|count| (count > 0).then(|| Ok::<_, BoxError>(Frame::data(encode(&batch)))))
    });
    (sender, StreamBody::new(frames).boxed_unsync())
}

pub(super) fn encode(datagrams: &[Datagram]) -> Bytes {
    let mut frames = BytesMut::with_capacity(datagrams.iter().map(|datagram| HEADER + datagram.bytes.len()).sum());
    for Datagram { node, bytes } in datagrams.iter().filter(|datagram| datagram.bytes.len() <= MAX_DATAGRAM) {
        frames.put_u128(node.0);
        frames.put_u16(bytes.len() as u16);
        frames.put_slice(bytes);
    }
    frames.freeze()
}

/// Finds the frames in a stream that arrives in any pieces.
#[derive(Default)]
pub struct Decoder(BytesMut);

impl Decoder {
    pub fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// `None`: the next frame is not complete yet.
    pub fn pop(&mut self) -> Result<Option<Datagram>, RpcError> {
        let Some(mut header) = self.0.get(..HEADER) else { return Ok(None) };
        let (node, length) = (NodeId(header.get_u128()), usize::from(header.get_u16()));
        if length > MAX_DATAGRAM {
            return Err(RpcError::Protocol(format!("a datagram is larger than {MAX_DATAGRAM} bytes")));
        }
        if self.0.len() < HEADER + length {
            return Ok(None);
        }
        self.0.advance(HEADER);
        Ok(Some(Datagram { node, bytes: self.0.split_to(length).freeze() }))
    }
}

pub struct Reader {
    body: Incoming,
    decoder: Decoder,
}

impl Reader {
    pub(super) fn new(body: Incoming) -> Self {
        Self { body, decoder: Decoder::default() }
    }

    /// `None`: the stream has ended, or is broken.
    pub async fn receive(&mut self) -> Option<Datagram> {
        loop {
            if let Some(datagram) = self.decoder.pop().ok()? {
                return Some(datagram);
            }
            self.decoder.push(self.body.frame().await?.ok()?.data_ref()?);
        }
    }
}
