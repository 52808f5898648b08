//! Pure parsers of bytes from outside. `tests/fuzz` runs them.

pub mod client_hello;
pub mod host;
pub mod path;
pub mod proxy_protocol;
