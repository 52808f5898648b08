//! Who sends a request. A principal holds all the facts that [`crate::authorize()`] needs about the sender.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::capability::Capability;
use crate::policy::{Policy, PolicyError, Rights};
use pannier_model::security::Access;
use pannier_model::{AllocId, JobKey, NodeId, Text, VolumeId};

/// The authenticated sender of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Principal {
    #[default]
    Anonymous,
    /// The holder of an API token with built-in rights.
    Token(Access),
    /// The holder of a token with policies, or a caller to whom the policy `anonymous` applies.
    Client(Arc<Client>),
    /// A task with its identity token.
    Workload(Arc<Workload>),
    /// A process on this machine, without a token.
    Loopback(Loopback),
    /// Root, on the socket in this agent's data directory.
    Root,
    /// A node, by its certificate.
    Node(Arc<NodeScope>),
    /// Root on a node, whose agent has forwarded the request.
    RootOfNode(Arc<NodeScope>),
    /// On an agent without a server: a caller for whose request the servers have confirmed this capability.
    Approved(Capability),
    /// This agent itself, or a server that has authorized the request and forwarded it without its caller.
    Agent,
    /// Any sender, where access control is off: `-dev` and `acl { enabled = false }`.
    Unrestricted,
}

impl Principal {
    /// Whether this is a local user who has the rights of [`Loopback::User`], except for those that amount to root.
    #[must_use]
    pub fn is_other_user(&self) -> bool {
        matches!(self, Self::Loopback(Loopback::OtherUser | Loopback::StandaloneOtherUser))
    }

    /// The holder of one policy with this text.
    ///
    /// # Errors
    /// The text is no policy.
    pub fn with_rules(text: &str) -> Result<Self, PolicyError> {
        let mut rights = Rights::default();
        rights.add(&"rules".into(), &Policy::parse(text, "rules")?);
        Ok(Self::Client(Arc::new(Client { rights, is_anonymous: false })))
    }
}

/// The holder of policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    pub rights: Rights,
    /// Whether the caller has sent no token.
    pub is_anonymous: bool,
}

/// How far an agent trusts a process that connects over loopback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loopback {
    /// Any process. It may use the routes that Nomad serves without a token.
    Monitoring,
    /// On a machine that is open to all its users: a task, or a process whose owner is not known.
    Unverified,
    /// Root, the agent's user or a member of the group `pannier`, outside of tasks.
    User,
    /// The same, on a standalone agent. It has no tokens, so its users need none for snapshots.
    StandaloneUser,
    /// On a machine that is open to all its users: any other user, outside of tasks.
    OtherUser,
    /// The same, on a standalone agent.
    StandaloneOtherUser,
}

/// A task, according to its identity token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload {
    pub namespace: Text,
    /// For a launched job, the id of its parent.
    pub job: Text,
    pub group: Text,
    pub task: Text,
    /// Whether the token belongs to a `vault` block.
    pub reads_secrets: bool,
    /// The policies that are attached to the task. They add to its own rights.
    pub policies: Option<Arc<Client>>,
}

/// A node, and what is placed on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeScope {
    pub node: NodeId,
    pub jobs: BTreeSet<JobKey>,
    pub allocations: BTreeSet<AllocId>,
    /// The allocations that these replace.
    pub predecessors: BTreeSet<AllocId>,
    /// The volumes that are being moved to the node, or for which it is a standby.
    pub incoming_volumes: BTreeSet<VolumeId>,
    /// The repositories of its tasks' images, and of the pushed images that it holds.
    pub images: BTreeSet<String>,
}
