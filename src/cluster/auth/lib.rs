//! Secrets for authentication, and the decision about access ([`authorize()`]).
//!
//! The cluster stores only hashes of join tokens and of the operator's token. The leader creates the key that signs identity tokens if the
//! state has none (see [`pannier_model::signing_key`] for how it is stored), and the cluster publishes its public half.

mod authorize;
mod capability;
mod join_token;
pub mod jwt;
pub mod key;
pub mod policy;
mod principal;
mod secret;

pub use authorize::{Resource, authorize};
pub use capability::Capability;
pub use join_token::{JoinTokenText, new_join_token};
pub use principal::{Client, Loopback, NodeScope, Principal, Workload};
pub use secret::{Secret, SecretError};
