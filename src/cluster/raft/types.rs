//! Type parameters for openraft, and the payload of a log entry.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::{Deserialize, Deserializer, Visitor};
use serde::{Deserialize as DeserializeDerive, Serialize, Serializer};

use pannier_codec::{CodecError, LEVEL};
use pannier_state::command::Request;
use pannier_state::{Rejection, Reply};

openraft::declare_raft_types!(
    /// A log id contains the whole leader id (term and server), so each entry records which server proposed it.
    pub(super) TypeConfig:
        D = Proposal,
        R = ApplyResult,
        NodeId = u64,
        Node = Member,
);

pub(super) type ApplyResult = Result<Reply, Rejection>;
pub(super) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(super) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(super) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(super) type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
pub(super) type Membership = openraft::Membership<u64, Member>;
pub(super) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(super) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// A server in the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, DeserializeDerive)]
pub(super) struct Member {
    /// Where the other servers reach it, `host:port`; empty on a server without peers.
    pub address: String,
    /// Display name.
    pub name: String,
}

/// A request with its encoding. The proposer encodes it once, in parallel with other proposals. A request that cannot be encoded therefore
/// fails for its proposer and never reaches the log. Clones share both forms.
#[derive(Clone, Serialize, DeserializeDerive)]
#[serde(into = "Blob", try_from = "Blob")]
pub(super) struct Proposal {
    request: Arc<Request>,
    encoded: Blob,
    /// The schema level that a reader must understand.
    level: u32,
}

/// The decoder counts each part of a request as at most 16 times its bytes. Requests up to a sixteenth of the decoder's limit are therefore
/// always readable.
const MAX_READABLE: usize = 4 << 20;

impl Proposal {
    pub(super) fn new(request: Request) -> Result<Self, CodecError> {
        let encoded = Blob(request.encode_for(LEVEL)?.into());
        // A written request must be readable. Larger requests are decoded once to check this, because many small parts count for more than
        // their bytes.
        if encoded.len() > MAX_READABLE {
            Request::decode(&encoded.0)?;
        }
        Ok(Self { request: Arc::new(request), level: pannier_codec::level_of::<Request>(&encoded.0)?, encoded })
    }

    /// Encodes the request again for readers of `level`, if it is newer. Fields that came later are removed from both forms.
    pub(super) fn for_level(self, level: u32) -> Result<Self, CodecError> {
        if self.level <= level { Ok(self) } else { Blob(self.request.encode_for(level)?.into()).try_into() }
    }

    pub(super) fn level(&self) -> u32 {
        self.level
    }

    pub(super) fn request(&self) -> &Request {
        &self.request
    }

    pub(super) fn encoded(&self) -> &Blob {
        &self.encoded
    }
}

impl TryFrom<Blob> for Proposal {
    type Error = CodecError;

    fn try_from(encoded: Blob) -> Result<Self, CodecError> {
        Ok(Self { request: Arc::new(Request::decode(&encoded.0)?), level: pannier_codec::level_of::<Request>(&encoded.0)?, encoded })
    }
}

impl From<Proposal> for Blob {
    fn from(proposal: Proposal) -> Self {
        proposal.encoded
    }
}

/// Kept short because openraft prints entries in its traces.
impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "request {:032x} ({} bytes)", self.request.id, self.encoded.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Bytes that are serialized in one piece. Serde would write a `Vec<u8>` byte by byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Blob(pub Bytes);

impl Blob {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_byte_buf(BlobVisitor)
    }
}

struct BlobVisitor;

impl Visitor<'_> for BlobVisitor {
    type Value = Blob;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a run of bytes")
    }

    fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<Blob, E> {
        Ok(Blob(Bytes::copy_from_slice(bytes)))
    }

    fn visit_byte_buf<E: serde::de::Error>(self, bytes: Vec<u8>) -> Result<Blob, E> {
        Ok(Blob(bytes.into()))
    }
}
