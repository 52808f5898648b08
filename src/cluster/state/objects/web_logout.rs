//! The table of logouts from the web interface.

use super::Object;
use pannier_model::TokenId;
use pannier_model::web_logout::WebLogout;

impl Object for WebLogout {
    type Key = TokenId;

    const NOUN: &str = "web logout";
    const SINCE: u32 = 4;
    /// The restore of an older backup must not make an ended session valid again.
    const IN_BACKUPS: bool = false;

    fn key(&self) -> TokenId {
        self.session
    }

    #[cfg(test)]
    fn sample() -> Self {
        Self { session: TokenId(7), expires_at: pannier_util::clock::Timestamp(5), create_index: 0, modify_index: 0 }
    }
}
