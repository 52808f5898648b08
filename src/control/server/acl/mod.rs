//! The rights of tokens, and the secrets of auth methods.

pub(crate) mod auth_secrets;
pub(crate) mod expired_tokens;
pub mod rights;
