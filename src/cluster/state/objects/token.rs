//! The table of API tokens.
//!
//! Tokens of the format levels below 6 are in [`pannier_model::security::ClusterSecurity`]. A row with the same secret replaces such a
//! token, so a token is deleted there first.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Object, Write};
use crate::{Rejection, State};
use pannier_model::Text;
use pannier_model::acl::{AclRole, Token};
use pannier_model::security::Digest;

impl Object for Token {
    type Key = Digest;

    const NOUN: &str = "ACL token";
    const SINCE: u32 = 6;
    /// The restore of a backup must not make a deleted token valid again.
    const IN_BACKUPS: bool = false;

    fn key(&self) -> Digest {
        self.digest
    }

    /// A copy of a token that was deleted meanwhile is not stored. Check-and-set cannot tell this for a token of the earlier form.
    fn check_put(&self, state: &State) -> Result<(), Rejection> {
        if self.create_index != 0 && state.token(&self.digest).is_none() {
            return Err(Self::not_found(&self.digest));
        }
        Ok(())
    }

    /// The time of the last use is not a modification.
    fn indexes_after_put(&self, state: &State, index: u64) -> Option<(u64, u64)> {
        let stored = state.token(&self.digest)?;
        let is_use = self.last_used_at != stored.last_used_at && *stored == Self { last_used_at: stored.last_used_at, ..self.clone() };
        Some((stored.create_index, if is_use { stored.modify_index } else { index }))
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_util::clock::Timestamp;
        Self {
            digest: [7; 32],
            id: pannier_model::TokenId(1),
            name: "ci".into(),
            is_management: false,
            policies: vec!["shop".into()],
            roles: vec![pannier_model::RoleId(2)],
            is_global: true,
            created_at: Timestamp(3),
            expires_at: Some(Timestamp(5)),
            last_used_at: Some(Timestamp(4)),
            create_index: 0,
            modify_index: 0,
            sealed_secret: Vec::new(),
        }
    }
}

impl State {
    /// The token with this secret, even if it has expired. The operator's token is not one of them.
    pub fn token(&self, digest: &Digest) -> Option<Arc<Token>> {
        let earlier = || self.security().api_tokens.get(digest).map(|token| Arc::new(Token::of_earlier_form(*digest, token)));
        self.object::<Token>(digest).cloned().or_else(earlier)
    }

    /// All tokens, expired ones included, in no particular order.
    pub fn tokens(&self) -> impl Iterator<Item = Arc<Token>> {
        let earlier =
            self.security().api_tokens.iter().filter(|(digest, token)| !token.is_logout() && self.object::<Token>(digest).is_none());
        self.objects::<Token>().cloned().chain(earlier.map(|(digest, token)| Arc::new(Token::of_earlier_form(*digest, token))))
    }

    /// The write of a changed copy of a token in this state. It is rejected if the token is modified or deleted first.
    pub fn token_update(&self, token: Token) -> Write<Token> {
        let index = self.object::<Token>(&token.digest).map_or(0, |row| row.modify_index);
        Write::put(token).if_index(Some(index))
    }

    /// The names of a token's own policies, and of those of its roles.
    pub fn policy_names(&self, token: &Token) -> BTreeSet<Text> {
        let of_roles = token.roles.iter().filter_map(|id| self.object::<AclRole>(id)).flat_map(|role| &role.policies);
        token.policies.iter().chain(of_roles).cloned().collect()
    }
}
