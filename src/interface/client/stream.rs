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
    scanner: Scanner,
    path: String,
    item: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> JsonStream<T> {
    pub(super) fn new(bytes: ByteStream, path: String) -> Self {
        Self { bytes, buffer: BytesMut::new(), scanner: Scanner::default(), path, item: PhantomData }
    }

    /// The next value. `None` after the agent has closed the stream.
    ///
    /// # Errors
    /// When the connection breaks, or a value has another type.
    pub async fn next(&mut self) -> Result<Option<T>, ClientError> {
        loop {
            if self.scanner.finds_end(&self.buffer)
                && let Some(value) = self.take_buffered()?
            {
                return Ok(Some(value));
            }
            if self.buffer.len() > MAX_RECORD_BYTES {
                return Err(ClientError::OversizedRecord { path: self.path.clone(), limit: MAX_RECORD_BYTES });
            }
            match self.bytes.next().await? {
                Some(bytes) => self.buffer.extend_from_slice(&bytes),
                // The rest may be malformed.
                None => return self.take_buffered(),
            }
        }
    }

    fn take_buffered(&mut self) -> Result<Option<T>, ClientError> {
        let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<T>();
        match values.next() {
            Some(Ok(value)) => {
                let consumed = values.byte_offset();
                self.buffer.advance(consumed);
                self.scanner = Scanner::default();
                Ok(Some(value))
            }
            Some(Err(error)) if !error.is_eof() => Err(ClientError::Decode { path: self.path.clone(), source: error }),
            Some(Err(_)) | None => Ok(None),
        }
    }
}

/// Looks at each byte once for the end of the first value, so that a value that arrives in many parts is parsed only once.
#[derive(Default)]
struct Scanner {
    scanned: usize,
    /// The number of open objects and arrays.
    depth: usize,
    place: Place,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Place {
    #[default]
    OutsideString,
    InString,
    AfterBackslash,
}

impl Scanner {
    /// Whether the first value may have ended. `buffer` must begin with the bytes of the earlier calls.
    fn finds_end(&mut self, buffer: &[u8]) -> bool {
        while let Some(&byte) = buffer.get(self.scanned) {
            self.scanned += 1;
            match (self.place, byte) {
                (Place::OutsideString, b'{' | b'[') => self.depth += 1,
                (Place::OutsideString, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
                (Place::OutsideString, b'"') | (Place::AfterBackslash, _) => self.place = Place::InString,
                (Place::InString, b'"') => self.place = Place::OutsideString,
                (Place::InString, b'\\') => self.place = Place::AfterBackslash,
                _ => {}
            }
            if self.depth == 0 && self.place == Place::OutsideString && !byte.is_ascii_whitespace() {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_ends_only_with_its_last_byte() {
        let value = br#" {"a": "}\"}", "b": [{"c": "\\"}]}"#;
        let mut scanner = Scanner::default();
        assert_eq!((1..=value.len()).find(|&length| scanner.finds_end(&value[..length])), Some(value.len()));
        assert!(Scanner::default().finds_end(b"{}{"));
        assert!(Scanner::default().finds_end(b"no JSON"));
    }
}
