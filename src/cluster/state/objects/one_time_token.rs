//! The table of one-time tokens.

use super::Object;
use pannier_model::acl::OneTimeToken;
use pannier_model::security::Digest;

impl Object for OneTimeToken {
    /// A token has at most one, so its holder cannot fill the table.
    type Key = Digest;

    const NOUN: &str = "one-time token";
    const SINCE: u32 = 6;
    const IN_BACKUPS: bool = false;

    fn key(&self) -> Digest {
        self.token
    }

    #[cfg(test)]
    fn sample() -> Self {
        let expires_at = pannier_util::clock::Timestamp(5);
        Self { token: [7; 32], digest: [8; 32], sealed_secret: vec![1, 2], expires_at, create_index: 0, modify_index: 0 }
    }
}
