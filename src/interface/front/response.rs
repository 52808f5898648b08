//! Responses that the front creates itself.

use axum::body::Body;
use axum::http::{Response, StatusCode};
use axum::response::IntoResponse as _;

/// A plain text response, like the API's errors.
pub fn text(status: StatusCode, text: impl Into<String>) -> Response<Body> {
    (status, text.into()).into_response()
}
