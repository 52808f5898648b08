//! Who has caused a change: the submitter of a job's version, or the caller in the audit log.

use serde::{Deserialize, Serialize};

use super::{Text, TokenId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    pub kind: ActorKind,
    /// Of the token, local user, task, node or source. The other kinds have none.
    pub name: Text,
    pub accessor: Option<TokenId>,
    /// The commit that a source has applied.
    #[serde(default)]
    pub commit: Option<Text>,
    /// The actor has reverted the job. It is only set for the jobs of sources, which must not undo that.
    #[serde(default)]
    pub is_revert: bool,
    /// A source has submitted the version or release with parked routes. Read it with [`Self::has_parked_routes`].
    #[serde(default)]
    pub parks_routes: bool,
}

/// Stored with jobs: append only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActorKind {
    Anonymous,
    Token,
    OperatorToken,
    /// The agent could not find out whose token it is.
    UnknownToken,
    /// A task with its identity.
    Workload,
    /// A process on the agent's machine, without a token.
    Local,
    Root,
    Node,
    /// A failed deployment has restored the last stable version.
    AutoRevert,
    /// The schedule of a periodic job.
    Schedule,
    /// The tag of an image has a new digest. The name is the image with that digest.
    FollowImage,
    /// A source, with the rights of the token in `accessor`, if it has one.
    Source,
    /// The restore of a volume has the job repeat steps. The name is the volume's.
    Restore,
}

impl Actor {
    /// Whether both hold the same API token. Other actors are known only by names, which need not be unique.
    pub fn has_token_of(&self, other: &Self) -> bool {
        let token_of = |actor: &Self| if actor.kind == ActorKind::Token { actor.accessor } else { None };
        token_of(self).is_some() && token_of(self) == token_of(other)
    }

    /// A user of an agent's machine, without a token.
    pub fn local_user(name: Text) -> Self {
        Self { name, ..ActorKind::Local.into() }
    }

    /// This source as the author of versions with parked routes.
    pub fn parking(&self) -> Self {
        Self { parks_routes: true, ..self.clone() }
    }

    /// Whether the version or release of this author runs without its hosts and ports, while the jobs that it replaces still serve.
    /// Before 0.18, a missing commit has recorded that.
    pub fn has_parked_routes(&self) -> bool {
        self.kind == ActorKind::Source && (self.parks_routes || self.commit.is_none())
    }

    /// The commit whose files the version or release runs as they are written.
    pub fn applied_commit(&self) -> Option<&Text> {
        if self.has_parked_routes() { None } else { self.commit.as_ref() }
    }
}

impl From<ActorKind> for Actor {
    fn from(kind: ActorKind) -> Self {
        Self { kind, name: "".into(), accessor: None, commit: None, is_revert: false, parks_routes: false }
    }
}

impl ActorKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Anonymous => "anonymous",
            Self::Token => "token",
            Self::OperatorToken => "operator-token",
            Self::UnknownToken => "unknown-token",
            Self::Workload => "workload",
            Self::Local => "local",
            Self::Root => "root",
            Self::Node => "node",
            Self::AutoRevert => "auto-revert",
            Self::Schedule => "schedule",
            Self::FollowImage => "follow-image",
            Self::Source => "source",
            Self::Restore => "restore",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parked_routes_are_recognized_in_both_stored_forms() {
        let source = Actor { commit: Some("a1".into()), ..ActorKind::Source.into() };
        assert!(!source.has_parked_routes());
        assert_eq!(source.applied_commit(), Some(&"a1".into()));
        for parking in [source.parking(), Actor { commit: None, ..source.clone() }] {
            assert!(parking.has_parked_routes());
            assert_eq!(parking.applied_commit(), None);
        }
        assert!(!Actor::from(ActorKind::Root).has_parked_routes());
    }
}
