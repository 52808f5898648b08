//! Changes to authorities, tokens and members.

use std::sync::Arc;

use sha2::Digest as _;

use super::Transaction;
use crate::Rejection;
use pannier_model::NodeId;
use pannier_model::security::{ApiToken, Authority, SecurityChange};

impl Transaction<'_> {
    /// These changes are not in the change feed: certificates and tokens are checked against the current state.
    pub(super) fn change_security(&mut self, change: &SecurityChange) -> Result<(), Rejection> {
        let mut security = (*self.state.security).clone();
        match change {
            SecurityChange::Initialize(first) => {
                if security.is_initialized() {
                    return Err(Rejection::SecurityExists);
                }
                security = (**first).clone();
                // A server that was alone may have assigned its own node.
                security.sites = Arc::clone(&self.state.security.sites);
            }
            SecurityChange::AddJoinToken(token) => {
                // Remove expired and used-up tokens.
                security.join_tokens.retain(|_, old| old.expires_at > token.created_at && old.uses_left > 0);
                security.join_tokens.insert(token.id, token.clone());
            }
            SecurityChange::RevokeJoinToken(id) => {
                security.join_tokens.remove(id).ok_or(Rejection::JoinTokenNotFound)?;
            }
            SecurityChange::Join { token, secret, identity, key, at } => security.join(*token, secret, *identity, *key, *at)?,
            SecurityChange::AddMember(identity, joined) => {
                if security.admits(identity) {
                    security.members.entry(*identity).or_insert_with(|| joined.clone());
                }
            }
            SecurityChange::Revoke(identity) => {
                security.members.remove(identity);
                security.revoked.insert(*identity);
                if let Some(node) = self.state.nodes.get(&NodeId(identity.id)).cloned() {
                    self.resend_ties_of_peers(&node);
                }
            }
            SecurityChange::SetNodeSite(id, site) => {
                if !self.can_be_assigned(*id) {
                    return Err(Rejection::NodeNotFound);
                }
                security.assign_site(*id, site.clone());
                self.state.security = Arc::new(security);
                self.resend_site(*id);
                if site.is_some() {
                    self.settle_assignment(*id);
                }
                return Ok(());
            }
            SecurityChange::SetJoinTokenSite(id, site) => {
                if !security.join_tokens.contains_key(id) {
                    return Err(Rejection::JoinTokenNotFound);
                }
                let sites = Arc::make_mut(&mut security.sites);
                sites.join_tokens.retain(|token, _| security.join_tokens.contains_key(token));
                sites.join_tokens.insert(*id, site.clone());
            }
            SecurityChange::SetOperatorToken(token) => security.operator_token = *token,
            SecurityChange::AddApiToken(secret, token) => {
                // Remove expired tokens.
                security.api_tokens.retain(|_, old| old.is_valid(token.created_at));
                security.api_tokens.insert(*secret, ApiToken { create_index: self.index, ..token.clone() });
            }
            SecurityChange::RevokeApiToken(id) => {
                let before = security.api_tokens.len();
                security.api_tokens.retain(|_, token| token.id != *id);
                if security.api_tokens.len() == before {
                    return Err(Rejection::ApiTokenNotFound);
                }
            }
            SecurityChange::AddAuthority(authority) => security.authorities.insert(0, authority.clone()),
            SecurityChange::DropOldAuthorities => security.authorities.truncate(1),
            SecurityChange::TrustAuthority(authority) => {
                if security.authorities.len() > 1 {
                    return Err(Rejection::RotationUnderWay);
                }
                security.authorities.push(authority.clone());
            }
            SecurityChange::IssueWith(fingerprint) => {
                let is_meant = |authority: &Authority| sha2::Sha256::digest(&authority.certificate).as_slice() == fingerprint;
                let at = security.authorities.iter().position(is_meant).ok_or(Rejection::AuthorityNotFound)?;
                security.authorities[..=at].rotate_right(1);
            }
        }
        self.state.security = Arc::new(security);
        Ok(())
    }
}
