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
    /// The format level from which jobs have a submitter.
    pub const SINCE: u32 = 6;

    /// A user of an agent's machine, without a token.
    pub fn local_user(name: Text) -> Self {
        Self { name, ..ActorKind::Local.into() }
    }
}

impl From<ActorKind> for Actor {
    fn from(kind: ActorKind) -> Self {
        Self { kind, name: "".into(), accessor: None, commit: None, is_revert: false }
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
