//! Compose projects and their releases.
//!
//! | module | what |
//! |---|---|
//! | `read`, `write` | the handlers |
//! | `request`, `text` | a body to a request, and the text of a Compose file to jobs |
//! | `planning` | a request to a plan, which passes `permissions`, `admission` and `empty_volumes` |
//! | `ownership` | the jobs, volumes and images that a token for a project reaches |

mod admission;
mod empty_volumes;
mod forecast;
mod neighbours;
mod node_paths;
mod node_privileges;
pub(crate) mod ownership;
mod permissions;
mod planning;
mod read;
mod request;
pub(crate) mod routes;
mod site_values;
mod text;
mod write;

pub(crate) use permissions::require_for_revert;
pub(crate) use planning::{Planned, plan};

/// The route to which releases are submitted.
pub(crate) const RELEASES: &str = "/v1/project/{name}/releases";
