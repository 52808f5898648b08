//! Reads the responses of other members to requests about images.

use axum::body::{Body, to_bytes};
use axum::http::{Response, StatusCode};
use bytes::Bytes;

use pannier_api::NO_PATH_TO_NODE;
use pannier_transfer::{MAX_REPLY_BYTES, Reply, SourceError};

/// Size limit of a response that is no blob, in bytes.
const MAX_RESPONSE: usize = 64 << 10;

pub async fn reply_of(response: Response<Body>) -> Result<Reply, SourceError> {
    Reply::from_bytes(&body_of(response).await?).map_err(|_| not_understood())
}

/// The body of a successful response.
pub async fn body_of(response: Response<Body>) -> Result<Bytes, SourceError> {
    let status = response.status();
    if status == StatusCode::OK {
        return to_bytes(response.into_body(), MAX_REPLY_BYTES).await.map_err(|error| SourceError::Unreachable(error.to_string()));
    }
    let text = text_of(response).await;
    // A server that is overloaded, cut off, or without a connection to the holder has decided nothing.
    let is_away = matches!(status.as_u16(), 429 | 502..=504) || text.starts_with(NO_PATH_TO_NODE);
    let reason = format!("{} ({status})", text.trim());
    Err(if is_away { SourceError::Unreachable(reason) } else { SourceError::Refused(reason) })
}

pub fn not_understood() -> SourceError {
    SourceError::Refused("the answer is not understood".to_owned())
}

pub async fn text_of(response: Response<Body>) -> String {
    String::from_utf8_lossy(&to_bytes(response.into_body(), MAX_RESPONSE).await.unwrap_or_default()).into_owned()
}
