//! The HTTP API: its JSON types, its routes, and the client that the command line uses.
//!
//! [`serve()`] accepts connections. [`router()`] finds the handler of a request in the list of [`routes`] and calls it with a
//! [`call::Call`]. Reads take an immutable state (`blocking`), select rows (`filter`), split them into pages (`page`) and convert them to
//! Nomad's types (`convert`, `types`). Writes use the traits in [`handles`]: the API knows nothing else of the server, the node and the
//! agent. There is one file of handlers for each noun.

mod acl;
pub mod acl_rights;
pub mod actors;
mod agent;
mod alerts;
mod allocations;
mod apply;
pub mod archive;
pub mod audit;
mod authorities;
mod autopilot;
mod blocking;
pub mod call;
mod certificates;
pub mod client;
mod context;
pub(crate) mod convert;
pub mod days;
mod denial;
mod deployments;
mod error;
mod evaluations;
pub mod events;
pub mod exec_socket;
pub mod filter;
mod first_request;
mod framing;
pub mod handles;
mod history;
mod images;
mod ingress;
mod job_credentials;
mod job_json;
mod job_privileges;
mod jobs;
mod keyring;
mod known_error;
pub mod local_view;
pub mod log_lines;
pub mod matching;
mod members;
pub mod metrics;
mod network;
mod node_requests;
mod nodes;
pub mod objects;
mod openapi;
mod operator;
mod owned_row;
mod page;
mod parameter_names;
pub mod percent;
pub mod query;
mod rebalance;
mod restore_plan;
mod router;
pub mod routes;
mod scaling;
mod search;
mod search_fuzzy;
mod serve;
mod serve_unix;
mod services;
mod snapshots;
mod sorting;
mod source_webhook;
mod sources;
pub mod specification;
mod status;
mod system;
mod target;
pub mod types;
mod unsupported;
mod variables;
mod visible_state;
mod volumes;

#[cfg(test)]
mod tests;

pub use acl::rate_limit::CredentialRateLimit;
pub use context::ApiContext;
pub use convert::allocation::private_address;
pub use denial::{INVALID_TOKEN_HEADER, MISSING_CAPABILITY_HEADER};
pub use error::ApiError;
pub use job_json::names_node_pool;
pub use jobs::actions::as_command as action_as_command;
pub use known_error::{KnownError, NO_LEADER, NO_PATH_TO_NODE, NO_SERVER, PERMISSION_DENIED};
pub use router::{router, token_of};
pub use serve::{Caller, Guard, Remote, ServeConfig, Stream, serve, serve_guarded, serve_stream};
pub use serve_unix::{DATA_DIR_HEADER, ROOT_SOCKET, serve_unix};
pub use target::{MAX_BODY, Target};
pub use visible_state::VisibleState;
