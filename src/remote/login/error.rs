//! Why a login has failed. Callers without a token read these texts, so they name the settings of a method without their values.

use serde_json::Value;

use crate::token::TokenError;

/// In characters.
const MAX_QUOTED_LENGTH: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The request does not fit the method.
    #[error("{0}")]
    Request(String),
    #[error("unable to validate provided token: {0}")]
    Token(#[from] TokenError),
    /// The provider has not confirmed an identity that the method can use.
    #[error("{0}")]
    Refused(String),
    /// The provider is unreachable, or its response is unusable.
    #[error("{0}")]
    Provider(String),
}

/// A value from outside, for a message: short, and without control characters.
pub(crate) fn quoted(value: Option<&Value>) -> String {
    let Some(value) = value else { return "missing".to_owned() };
    value.to_string().chars().filter(|character| !character.is_control()).take(MAX_QUOTED_LENGTH).collect()
}
