//! Who belongs to the cluster and who may join: certificate authorities, join tokens, members by certificate, and revoked members.
//!
//! Secrets are stored only as hashes, and the authority's key only encrypted (`tls::seal`). So a copy of the
//! log or of a snapshot gives nobody access.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Deserializer, Serialize};

use super::site::SiteAssignments;
use super::{NodeId, Text, TokenId};
use pannier_util::clock::Timestamp;

/// SHA-256.
pub type Digest = [u8; 32];

/// What a certificate lets its holder do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Takes part in consensus, and acts for any node whose requests it forwards.
    Server,
    /// Acts only for its own node id.
    Client,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
        }
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "server" => Ok(Self::Server),
            "client" => Ok(Self::Client),
            other => Err(format!("role {other:?} is neither server nor client")),
        }
    }
}

/// Who a certificate was issued to: a server by its id in consensus, a client by its node id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Identity {
    pub role: Role,
    pub id: u128,
}

impl Identity {
    pub fn server(id: u64) -> Self {
        Self { role: Role::Server, id: u128::from(id) }
    }

    pub fn client(node: NodeId) -> Self {
        Self { role: Role::Client, id: node.0 }
    }

    pub fn is_server(&self) -> bool {
        self.role == Role::Server
    }

    /// The node that this identity may act for.
    pub fn node(&self) -> Option<NodeId> {
        (self.role == Role::Client).then_some(NodeId(self.id))
    }
}

/// As in a certificate's URI: `client/<32 hex digits>`.
impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:032x}", self.role.name(), self.id)
    }
}

impl FromStr for Identity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (role, id) = text.split_once('/').ok_or_else(|| format!("{text:?} is no identity"))?;
        let is_hex = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = is_hex.then(|| u128::from_str_radix(id, 16).ok()).flatten().ok_or_else(|| format!("{text:?} is no identity"))?;
        Ok(Self { role: role.parse()?, id })
    }
}

/// The security data that all servers share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSecurity {
    /// The first authority issues certificates, all of them are trusted.
    pub authorities: Vec<Authority>,
    pub operator_token: Digest,
    pub join_tokens: BTreeMap<u128, JoinToken>,
    /// A persistent map, because each join copies this struct and a cluster has thousands of members.
    #[serde(deserialize_with = "read_members")]
    pub members: OrdMap<Identity, Joined>,
    pub revoked: BTreeSet<Identity>,
    /// By the hashes of their secrets.
    #[serde(default)]
    pub api_tokens: BTreeMap<Digest, ApiToken>,
    #[serde(default)]
    pub sites: Arc<SiteAssignments>,
}

/// `OrdMap` itself would allocate for whatever length the input claims.
fn read_members<'de, D: Deserializer<'de>>(deserializer: D) -> Result<OrdMap<Identity, Joined>, D::Error> {
    Ok(BTreeMap::<Identity, Joined>::deserialize(deserializer)?.into_iter().collect())
}

/// What the holder of a token may do in the HTTP API. Each level includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Access {
    /// Read the cluster's state.
    Read,
    /// Run jobs, and read their output.
    Submit,
    /// Everything, as with the operator's token.
    Manage,
}

/// A token of the HTTP API that somebody was given.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    pub id: TokenId,
    pub name: Text,
    pub access: Access,
    pub created_at: Timestamp,
    /// `None`: valid until it is revoked.
    pub expires_at: Option<Timestamp>,
    pub create_index: u64,
}

impl ApiToken {
    /// Below level 4, a token with this name stands for a [`crate::web_logout::WebLogout`]. Nobody gets its secret.
    pub fn logout_name(session: TokenId) -> String {
        format!("Web session {session} was ended")
    }

    /// Whether this is such a record. Nobody can hide a token with more permissions by its name.
    pub fn is_logout(&self) -> bool {
        let session = self.name.strip_prefix("Web session ").and_then(|rest| rest.strip_suffix(" was ended"));
        self.access == Access::Read && self.expires_at.is_some() && session.is_some_and(|id| id.parse::<TokenId>().is_ok())
    }
}

/// A certificate authority of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// DER.
    pub certificate: Vec<u8>,
    /// PKCS #8, encrypted with the key that every server keeps outside of the log.
    pub sealed_key: Vec<u8>,
}

/// Permission to join. Only the hash of the secret is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    pub id: u128,
    pub role: Role,
    pub secret: Digest,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
    /// How many more members may join with it.
    pub uses_left: u32,
}

/// When a member joined, and with which key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// Digest of the certificate's public key. With this key the member may ask again if the response was lost.
    pub key: Digest,
    pub at: Timestamp,
}

/// A change of [`ClusterSecurity`]. Written to the log: append only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityChange {
    /// The first server sends this once.
    Initialize(Box<ClusterSecurity>),
    AddJoinToken(JoinToken),
    RevokeJoinToken(u128),
    /// Admits `identity` if the token allows it.
    Join {
        token: u128,
        secret: Digest,
        identity: Identity,
        key: Digest,
        at: Timestamp,
    },
    /// Removes a member permanently.
    Revoke(Identity),
    /// Makes a new authority the issuing one; the old ones stay trusted.
    AddAuthority(Authority),
    /// Ends the trust in every authority but the issuing one.
    DropOldAuthorities,
    /// Trusts another authority that does not issue certificates yet: all members must know it first.
    TrustAuthority(Authority),
    /// Makes the trusted authority with this certificate (SHA-256) the issuing one.
    IssueWith(Digest),
    /// Replaces the operator's token by the one with this hash.
    SetOperatorToken(Digest),
    /// The digest is the hash of the token's secret.
    AddApiToken(Digest, ApiToken),
    RevokeApiToken(TokenId),
    /// Assigns a node to a site, or to none.
    SetNodeSite(NodeId, Option<Text>),
    /// Assigns the nodes that will join with this token to a site.
    SetJoinTokenSite(u128, Text),
    /// Records a node that has a valid certificate and no entry. It has joined after the backup from which the cluster was recovered.
    AddMember(Identity, Joined),
}

/// Who belongs to a cluster. The encrypted backup of the state has it in a file of its own, so that the nodes return to a recovered cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedMembers {
    pub authorities: Vec<Authority>,
    pub nodes: BTreeMap<Identity, Joined>,
    /// It includes all servers, because their logs must never be merged with that of the recovered cluster.
    pub revoked: BTreeSet<Identity>,
}

impl ApiToken {
    pub fn is_valid(&self, now: Timestamp) -> bool {
        self.expires_at.is_none_or(|end| now < end)
    }
}

/// Why a member is not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum JoinRejection {
    #[error("the join token is not known or was revoked: create another one on a server with `pannier token join create`")]
    UnknownToken,
    #[error("the join token has expired: create another one on a server with `pannier token join create`")]
    Expired,
    #[error("the join token is used up: create another one on a server with `pannier token join create`")]
    UsedUp,
    #[error("the join token is for another role: create one with `pannier token join create -role server` or `-role client`")]
    WrongRole,
    #[error("this machine was revoked: to join the cluster again, run `pannier node reset-identity` on it, with a join token")]
    Revoked,
    #[error("a member with this id has joined with another key: revoke it first, or run `pannier node reset-identity` on this machine")]
    IdTaken,
}

impl ClusterSecurity {
    pub fn is_initialized(&self) -> bool {
        !self.authorities.is_empty()
    }

    /// `servers` are those in the Raft group. The first server of a cluster has never joined, so it has no entry here.
    pub fn saved_members(&self, servers: impl Iterator<Item = u64>) -> SavedMembers {
        let mut saved = SavedMembers { authorities: self.authorities.clone(), nodes: BTreeMap::new(), revoked: self.revoked.clone() };
        saved.revoked.extend(servers.map(Identity::server));
        for (identity, joined) in &self.members {
            if identity.is_server() {
                saved.revoked.insert(*identity);
            } else {
                saved.nodes.insert(*identity, joined.clone());
            }
        }
        saved
    }

    /// Takes over the authorities and the nodes of a lost cluster.
    pub fn recover_members(&mut self, saved: SavedMembers) {
        self.authorities = saved.authorities;
        self.members = saved.nodes.into_iter().collect();
        self.revoked = saved.revoked;
    }

    /// What the holder of a secret may do at this time.
    pub fn access(&self, secret: &Digest, now: Timestamp) -> Option<Access> {
        if self.is_initialized() && *secret == self.operator_token {
            return Some(Access::Manage);
        }
        self.api_tokens.get(secret).filter(|token| token.is_valid(now)).map(|token| token.access)
    }

    /// Whether certificates of this identity are still accepted.
    pub fn admits(&self, identity: &Identity) -> bool {
        !self.revoked.contains(identity)
    }

    pub fn assign_site(&mut self, node: NodeId, site: Option<Text>) {
        let nodes = &mut Arc::make_mut(&mut self.sites).nodes;
        match site {
            Some(site) => nodes.insert(node, site),
            None => nodes.remove(&node),
        };
    }

    /// Admits a member. On an error nothing changes. A member that asks again with the same key does not use up the token.
    pub fn join(&mut self, token: u128, secret: &Digest, identity: Identity, key: Digest, at: Timestamp) -> Result<(), JoinRejection> {
        let found = self.join_tokens.get_mut(&token).filter(|row| row.secret == *secret).ok_or(JoinRejection::UnknownToken)?;
        if found.role != identity.role {
            return Err(JoinRejection::WrongRole);
        }
        if self.revoked.contains(&identity) {
            return Err(JoinRejection::Revoked);
        }
        if at >= found.expires_at {
            return Err(JoinRejection::Expired);
        }
        match self.members.get(&identity) {
            Some(member) if member.key == key => return Ok(()),
            Some(_) => return Err(JoinRejection::IdTaken),
            None => {}
        }
        found.uses_left = found.uses_left.checked_sub(1).ok_or(JoinRejection::UsedUp)?;
        self.members.insert(identity, Joined { key, at });
        if identity.role == Role::Client {
            // A machine chooses its id, so only its key can prove that an existing assignment is its own.
            let node = NodeId(identity.id);
            let recovered_key = Arc::make_mut(&mut self.sites).recovered_keys.remove(&node);
            let site = self.sites.join_tokens.get(&token).cloned();
            if site.is_some() || recovered_key != Some(key) {
                self.assign_site(node, site);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn security(uses_left: u32) -> ClusterSecurity {
        let token =
            JoinToken { id: 1, role: Role::Client, secret: [1; 32], created_at: Timestamp(0), expires_at: Timestamp(100), uses_left };
        ClusterSecurity { join_tokens: BTreeMap::from([(1, token)]), ..ClusterSecurity::default() }
    }

    #[test]
    fn a_logout_is_recognized_by_its_name() {
        let token = |name: &str, access, expires_at| ApiToken {
            id: TokenId(1),
            name: name.into(),
            access,
            created_at: Timestamp(0),
            expires_at,
            create_index: 1,
        };
        let name = ApiToken::logout_name(TokenId(7));
        assert!(token(&name, Access::Read, Some(Timestamp(1))).is_logout());
        for other in [
            token("ci", Access::Read, Some(Timestamp(1))),
            token("Web session of ci was ended", Access::Read, Some(Timestamp(1))),
            token(&name, Access::Manage, Some(Timestamp(1))),
            token(&name, Access::Read, None),
        ] {
            assert!(!other.is_logout(), "{other:?}");
        }
    }

    #[test]
    fn a_token_admits_as_many_members_as_it_says_and_no_others() {
        let node = |id| Identity::client(NodeId(id));
        let mut security = security(1);
        assert_eq!(security.join(1, &[2; 32], node(7), [7; 32], Timestamp(1)), Err(JoinRejection::UnknownToken));
        assert_eq!(security.join(1, &[1; 32], Identity::server(7), [7; 32], Timestamp(1)), Err(JoinRejection::WrongRole));
        assert_eq!(security.join(1, &[1; 32], node(7), [7; 32], Timestamp(100)), Err(JoinRejection::Expired));
        assert_eq!(security.join(1, &[1; 32], node(7), [7; 32], Timestamp(1)), Ok(()));
        assert_eq!(security.join(1, &[1; 32], node(7), [7; 32], Timestamp(2)), Ok(()), "its answer was lost");
        assert_eq!(security.join(1, &[1; 32], node(7), [8; 32], Timestamp(2)), Err(JoinRejection::IdTaken));
        assert_eq!(security.join(1, &[1; 32], node(8), [8; 32], Timestamp(2)), Err(JoinRejection::UsedUp));
        security.revoked.insert(node(7));
        assert_eq!(security.join(1, &[1; 32], node(7), [7; 32], Timestamp(2)), Err(JoinRejection::Revoked));
    }

    #[test]
    fn a_token_opens_what_it_is_for_until_its_time_is_over() {
        let token = |access, expires_at| ApiToken {
            id: TokenId(1),
            name: "ci".into(),
            access,
            created_at: Timestamp(0),
            expires_at,
            create_index: 1,
        };
        let authority = Authority { certificate: vec![1], sealed_key: vec![1] };
        let api_tokens = BTreeMap::from([([1; 32], token(Access::Read, Some(Timestamp(9)))), ([2; 32], token(Access::Submit, None))]);
        let mut security =
            ClusterSecurity { authorities: vec![authority], operator_token: [7; 32], api_tokens, ..ClusterSecurity::default() };
        let access = |security: &ClusterSecurity, secret: u8, at| security.access(&[secret; 32], Timestamp(at));
        assert_eq!((access(&security, 1, 8), access(&security, 1, 9)), (Some(Access::Read), None));
        assert_eq!(
            (access(&security, 2, 99), access(&security, 7, 99), access(&security, 0, 1)),
            (Some(Access::Submit), Some(Access::Manage), None)
        );
        security.authorities.clear();
        assert_eq!(access(&security, 7, 1), None, "before there is a cluster, no token opens anything");
    }

    #[test]
    fn a_recovery_admits_the_nodes_and_neither_servers_nor_revoked_nodes() {
        let node = |id| Identity::client(NodeId(id));
        let joined = Joined { key: [7; 32], at: Timestamp(1) };
        let mut lost = security(1);
        lost.members.extend([(node(1), joined.clone()), (Identity::server(2), joined)]);
        lost.revoked.insert(node(2));
        let mut recovered = ClusterSecurity::default();
        recovered.recover_members(lost.saved_members([1].into_iter()));
        assert_eq!(recovered.members.keys().collect::<Vec<_>>(), [&node(1)]);
        assert_eq!(recovered.revoked, BTreeSet::from([Identity::server(1), Identity::server(2), node(2)]));
    }

    #[test]
    fn identities_are_read_as_they_are_written() {
        for identity in [Identity::server(u64::MAX), Identity::client(NodeId(3))] {
            assert_eq!(identity.to_string().parse(), Ok(identity));
        }
        for text in ["", "server", "root/00000000000000000000000000000003", "client/3", "client/+0000000000000000000000000000003"] {
            assert!(text.parse::<Identity>().is_err(), "{text}");
        }
    }
}
