//! Certificates for the hosts of the ingress.
//!
//! | module | what |
//! |---|---|
//! | `decision` | the next step for one host; pure |
//! | `controller` | the leader's loop, which takes these steps |
//! | `order` | the work with an ACME CA, in one task for each host |
//! | `local` | certificates from the private root and from variables |
//! | `keys` | encrypts the private keys |
//! | `served` | what the ingresses get |

mod controller;
mod decision;
mod keys;
mod local;
mod order;
mod served;

pub(crate) use controller::Certificates;
pub use pannier_acme::Settings;
pub use served::{HttpChallenge, ServedCertificate, ServedCertificates, TABLES};
