//! Auth methods and sessions.

pub mod auth_method;
pub mod public_issuer;
pub mod web_logout;
