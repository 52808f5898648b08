//! Verifies the identities that OIDC providers and other issuers of JSON Web Tokens confirm.
//!
//! [`Providers`] has a [`Provider`] for each auth method, which fetches and caches its public keys. A login ends with verified [`Claims`],
//! of which the method makes an [`Identity`] for binding rules. Nothing is stored between the two requests of an OIDC login; see `flow`.

mod assertion;
mod cache;
mod error;
mod flow;
mod http;
mod identity;
pub mod keys;
mod oidc;
mod provider;
mod secrets;
pub mod token;
mod validate;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

pub use error::LoginError;
pub use flow::{LOGIN_TIMEOUT, LoginAttempt};
pub use identity::{Identity, interpolate};
pub use oidc::Callback;
pub use provider::{Provider, Providers};
pub use secrets::ClientSecrets;
pub use validate::{validate, warnings};

pub type Claims = serde_json::Map<String, serde_json::Value>;

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Some providers add padding, which the standard forbids.
fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

/// 256 random bits as text.
fn random_text() -> String {
    encode([(); 2].map(|()| pannier_util::random::random_u128().to_be_bytes()).concat())
}
