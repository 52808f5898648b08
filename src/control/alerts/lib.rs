//! Decides which alerts to send, and delivers them.
//!
//! [`conditions`] lists what is wrong in the cluster. For each channel, a [`Watcher`] turns the conditions that last into alerts in the
//! channel's record, and [`outbox`] makes the next [`Message`] of them. All of these are pure. [`webhook`] and [`mail`] deliver a message.

pub mod conditions;
mod failure;
pub mod mail;
mod message;
pub mod outbox;
mod pagerduty;
pub mod replacement;
pub mod targets;
#[cfg(test)]
mod tests;
mod watcher;
pub mod webhook;

pub use failure::{Failure, Refusal};
pub use message::Message;
pub use watcher::Watcher;
