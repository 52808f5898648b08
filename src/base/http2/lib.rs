//! Keeps small messages from breaking HTTP/2 connections.
//!
//! The crate `h2` keeps each unread DATA frame in an entry of about 256 bytes. It charges what a frame lacks of that size to a budget of
//! half the connection's window, and closes the connection when the budget is spent. It also closes it after 100 empty frames. hyper has
//! a setting for neither, so a peer that obeys flow control could break all streams by sending short messages to one busy reader.
//!
//! Every connection therefore reads through [`Coalescing`], and has a window that is much larger than those of its streams.

mod frames;
mod stream;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use stream::Coalescing;

/// The largest window that a stream may have, in bytes.
pub const STREAM_WINDOW: u32 = 1 << 20;

/// The memory that `h2` assumes for an unread frame, in bytes.
const FRAME_COST: u32 = 256;

/// For a connection between members or to an instance, which many users share. The budget covers a whole window of a stream in frames of
/// one byte, or about a million unread frames in all streams. Only frames that arrive one by one can use it, because the others are joined.
pub const CONNECTION_WINDOW: u32 = 2 * FRAME_COST * STREAM_WINDOW;

/// For the connection of a visitor or of a client of the API, whom nobody has authenticated yet. The budget covers a whole window of a
/// stream in frames of 16 bytes. A client that exceeds it ends only its own connection.
pub const CLIENT_CONNECTION_WINDOW: u32 = CONNECTION_WINDOW / 16;
