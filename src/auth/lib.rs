//! Secrets for authentication. The cluster stores only hashes of join tokens and of the operator's token. The leader creates the key that
//! signs identity tokens if the state has none (see [`pannier_model::signing_key`] for how it is stored), and the cluster publishes its
//! public half.

mod join_token;
pub mod jwt;
pub mod key;
mod secret;

pub use join_token::{JoinTokenText, new_join_token};
pub use secret::{Secret, SecretError};
