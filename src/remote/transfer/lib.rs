//! Moves content between the members of a cluster: images, programs, sent files, inputs and results.
//!
//! Content is named by its SHA-256. The receiver asks for an offer, and then for the pieces of what was offered. It keeps them in its
//! [`Inbox`], so a transfer continues after a broken link, a restart or a power cut. It verifies the hash before anything uses the content.
//!
//! The crate knows no transport and no permissions. A route authorises the asker, hands its [`Request`] to an [`Outbox`] or to
//! [`answer_as_stored`], and returns the [`Reply`].
//!
//! An interrupted transfer can continue for seven days. Artifacts do not use this crate, and begin again with each attempt.

mod content;
mod delta;
mod error;
mod expiry;
mod inbox;
mod outbox;
mod pace;
mod partial;
mod preparation;
mod protocol;
mod received;
mod stored;

pub use self::content::{Base, Content, FileContent, Original, Storage};
pub use self::error::{SourceError, TransferError};
pub use self::inbox::{Inbox, Progress, Source, Wanted, beginning};
pub use self::outbox::{Originals, Outbox};
pub use self::preparation::check_room_for_preparation;
pub use self::protocol::{MAX_REPLY_BYTES, MAX_REQUEST_BYTES, Malformed, Preference, Reply, Request};
pub use self::received::Received;
pub use self::stored::answer_as_stored;

#[cfg(test)]
mod tests;
