//! A response as a record holds it. Before the encryption, it is the status in three digits, a line `name:value` for each header, an empty
//! line, and the body.

use axum::body::{Body, HttpBody as _};
use axum::http::{Response, StatusCode};

use crate::response::text;
use pannier_server::request_claims::ClaimError;
use pannier_state::requests::records::MAX_RESPONSE_BYTES;
use pannier_tls::seal::SealKey;

const PURPOSE: &[u8] = b"pannier response v1";

/// Marks a response that comes from a record.
pub(crate) const REPEATED: &str = "x-pannier-repeated";

/// Returns the response, and its sealed copy unless it is a stream or too large.
pub(super) async fn seal(response: Response<Body>, key: &SealKey) -> (Response<Body>, Option<Vec<u8>>) {
    if response.body().size_hint().exact().is_none_or(|bytes| bytes > MAX_RESPONSE_BYTES as u64) {
        return (response, None);
    }
    let (head, body) = response.into_parts();
    let body = match axum::body::to_bytes(body, MAX_RESPONSE_BYTES).await {
        Ok(body) => body,
        Err(error) => return (text(StatusCode::INTERNAL_SERVER_ERROR, format!("the response could not be read: {error}")), None),
    };
    let mut plain = head.status.as_str().as_bytes().to_vec();
    for (name, value) in &head.headers {
        plain.extend([name.as_str().as_bytes(), b":", value.as_bytes(), b"\n"].concat());
    }
    plain.push(b'\n');
    plain.extend_from_slice(&body);
    (Response::from_parts(head, Body::from(body)), key.seal_for(PURPOSE, &plain).ok())
}

pub(super) fn open(sealed: &[u8], key: &SealKey) -> Result<Response<Body>, ClaimError> {
    key.unseal_for(PURPOSE, sealed).ok().and_then(|plain| parse(&plain)).ok_or(ClaimError::UnknownResult)
}

fn parse(plain: &[u8]) -> Option<Response<Body>> {
    let (status, mut rest) = plain.split_at_checked(3)?;
    let mut response = Response::builder().status(status).header(REPEATED, "true");
    loop {
        let (line, next) = split_once(rest, b'\n')?;
        if line.is_empty() {
            return response.body(Body::from(next.to_vec())).ok();
        }
        let (name, value) = split_once(line, b':')?;
        response = response.header(name, value);
        rest = next;
    }
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let position = bytes.iter().position(|byte| *byte == separator)?;
    Some((&bytes[..position], &bytes[position + 1..]))
}
