//! Responses as streams: bytes, such as plain logs, or a sequence of JSON objects, such as frames and events.

use std::marker::PhantomData;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

use super::Client;
use super::error::ClientError;

/// Largest size of a record. A frame contains up to 64 KiB of a file.
const MAX_RECORD_BYTES: usize = 16 << 20;

/// The body of a response as it arrives.
pub struct ByteStream {
    body: Incoming,
    client: Client,
    /// It is kept here while its cause is looked up, so a cancelled call does not lose it.
    failure: Option<ClientError>,
}

impl ByteStream {
    pub(super) fn new(body: Incoming, client: Client) -> Self {
        Self { body, client, failure: None }
    }

    /// The next part of the body. `None` at the end.
    ///
    /// # Errors
    /// When the connection breaks.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        while self.failure.is_none() {
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    // A frame without data has trailers.
                    if let Ok(bytes) = frame.into_data() {
                        return Ok(Some(bytes));
                    }
                }
                Some(Err(source)) => self.failure = Some(self.client.broken(source)),
                None => return Ok(None),
            }
        }
        let cause = self.client.ended_token().await;
        cause.or(self.failure.take()).map_or(Ok(None), Err)
    }
}

/// A sequence of JSON values, with or without line breaks between them.
pub struct JsonStream<T> {
    bytes: ByteStream,
    buffer: BytesMut,
    path: String,
    item: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> JsonStream<T> {
    pub(super) fn new(bytes: ByteStream, path: String) -> Self {
        Self { bytes, buffer: BytesMut::new(), path, item: PhantomData }
    }

    /// The next value. `None` after the agent has closed the stream.
    ///
    /// # Errors
    /// When the connection breaks, or a value has another type.
    pub async fn next(&mut self) -> Result<Option<T>, ClientError> {
        loop {
            if let Some(value) = self.take_buffered()? {
                return Ok(Some(value));
            }
            if self.buffer.len() > MAX_RECORD_BYTES {
                return Err(ClientError::OversizedRecord { path: self.path.clone(), limit: MAX_RECORD_BYTES });
            }
            match self.bytes.next().await? {
                Some(bytes) => self.buffer.extend_from_slice(&bytes),
                None => return Ok(None),
            }
        }
    }

    fn take_buffered(&mut self) -> Result<Option<T>, ClientError> {
        let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<T>();
        match values.next() {
            Some(Ok(value)) => {
                let consumed = values.byte_offset();
                self.buffer.advance(consumed);
                Ok(Some(value))
            }
            Some(Err(error)) if !error.is_eof() => Err(ClientError::Decode { path: self.path.clone(), source: error }),
            Some(Err(_)) | None => Ok(None),
        }
    }
}
