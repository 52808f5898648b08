//! Makes and checks the certificates of the ingress. This crate stores nothing: the leader's controller keeps each step in the state.
//!
//! | module | what |
//! |---|---|
//! | `directory`, `account`, `order` | the ACME protocol (RFC 8555) with `instant-acme`; renewal information (RFC 9773); profiles |
//! | `transport` | its HTTP requests, and their retries |
//! | `dns` | the TXT record of the challenge `dns-01` |
//! | `private_root` | the root for names that no public CA accepts |
//! | `keys`, `chain` | keys, signing requests and the certificate of `tls-alpn-01`; reads and checks certificates |
//! | `names`, `schedule` | which issuer a name gets; when to renew and to try again; pure |

mod account;
pub mod chain;
mod directory;
pub mod dns;
mod error;
mod keys;
pub mod names;
mod order;
pub mod private_root;
pub mod schedule;
mod settings;
#[cfg(test)]
mod tests;
mod transport;

pub use account::Account;
pub use directory::{Directory, RenewalWindow};
pub use error::AcmeError;
pub use keys::{CertifiedKey, alpn_certificate, generate_key};
pub use order::PlacedOrder;
pub use settings::Settings;
