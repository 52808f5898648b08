//! Auth methods and sessions.

pub mod auth_method;
pub mod web_logout;
