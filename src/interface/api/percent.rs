//! Percent-decoding of paths and query strings.

use super::error::ApiError;
use pannier_util::percent;

/// Decodes `%XX`. With `plus_is_space`, for query strings, `+` is a space.
pub fn decode(text: &str, plus_is_space: bool) -> Result<String, ApiError> {
    let decoded = if plus_is_space { percent::decode_with_plus(text) } else { percent::decode(text) };
    decoded.map_err(|error| ApiError::bad_request(error.to_string()))
}
