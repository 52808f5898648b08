//! The changes of the cluster as events. The newest ones are kept for followers that start in the past.

mod batch;
mod broker;
mod event;
mod footprint;
mod history;
pub(crate) mod routes;
mod scaling;
mod services;
pub mod stream;
mod topics;

pub use broker::{EventBroker, run};
