//! The record of a logout from the web interface.

use serde::{Deserialize, Serialize};

use crate::TokenId;
use pannier_util::clock::Timestamp;

/// A session that has ended early. The session itself is only in the browser's cookie; this record makes copies of it invalid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebLogout {
    pub session: TokenId,
    /// The regular end of the session. The record is not needed after that.
    pub expires_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
}
