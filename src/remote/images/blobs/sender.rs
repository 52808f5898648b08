//! Receives a part of an image from one sender, through the node's inbox.

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::peers::Peers;
use super::registry_deltas::DeltaOrder;
use super::site::Neighbour;
use super::{Blobs, file_id};
use crate::error::Cause;
use crate::pull::Progress;
use pannier_download::digest::Digest;
use pannier_transfer::{Base, Original, Preference, Received, Reply, Request, Source, SourceError, Storage, TransferError, Wanted};

/// How long a sender may be silent.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// The same for the servers and the nodes behind them, if a registry has the same data.
const PATIENCE_WITH_REGISTRY: Duration = Duration::from_secs(2);

pub type OnProgress<'a> = &'a (dyn Fn(Progress) + Sync);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It is named by its uncompressed content, and stored in gzip.
    Pushed,
    /// It is named by its bytes as the registry has them.
    OfRegistry,
}

impl Kind {
    pub fn storage(self) -> Storage {
        if self == Self::Pushed { Storage::Gzip } else { Storage::Plain }
    }

    /// For requests through the servers.
    pub fn patience(self) -> Duration {
        if self == Self::Pushed { PATIENCE } else { PATIENCE_WITH_REGISTRY }
    }
}

/// The configuration or a layer of an image.
pub struct Part {
    pub digest: Digest,
    pub kind: Kind,
    pub base: Option<Base>,
}

pub enum Sender<'a> {
    /// Through the servers.
    Holder {
        peers: &'a dyn Peers,
        node: &'a str,
        repository: &'a str,
    },
    Neighbour(&'a dyn Neighbour),
    /// They make a delta of two layers of a registry. With the bytes that are missing of the registry's layer.
    Servers(&'a dyn Peers, &'a DeltaOrder, u64),
    /// A file of this node that is not verified yet.
    File(Original),
}

impl Source for Sender<'_> {
    fn ask(&self, request: Request) -> BoxFuture<'_, Result<Reply, SourceError>> {
        match self {
            Self::Holder { peers, node, repository } => peers.piece(node, repository, request),
            Self::Neighbour(neighbour) => neighbour.piece(request),
            Self::Servers(peers, order, _) => peers.delta(order, request),
            Self::File(original) => pannier_transfer::answer_as_stored(request, original.clone()).map(Ok).boxed(),
        }
    }
}

impl Sender<'_> {
    /// Deltas and the limit on the rate are for the link to the servers.
    pub(super) fn wanted(&self, part: &Part) -> Wanted {
        let whole = Wanted { patience: PATIENCE, ..Wanted::new(file_id(part.digest)) };
        let preference = match self {
            Self::Neighbour(_) | Self::File(_) => return whole,
            Self::Servers(..) => Preference::OnlyDelta,
            Self::Holder { .. } if part.base.is_some() => Preference::Smallest,
            Self::Holder { .. } => Preference::AsStored,
        };
        let patience = if matches!(self, Self::Holder { .. }) { part.kind.patience() } else { PATIENCE };
        let rest_elsewhere = if let Self::Servers(_, _, rest) = self { Some(*rest) } else { None };
        Wanted { preference, bases: part.base.iter().cloned().collect(), is_rate_limited: true, patience, rest_elsewhere, ..whole }
    }
}

impl Blobs {
    /// Returns the verified part. After a failure, the next call continues, also with another sender.
    pub(super) async fn receive(&self, part: &Part, sender: &Sender<'_>, progress: OnProgress<'_>) -> Result<Received, TransferError> {
        let wanted = sender.wanted(part);
        let report = |sent: pannier_transfer::Progress| progress(Progress { downloaded: sent.bytes, total: sent.total });
        self.inbox.receive(&wanted, sender, &report).await
    }
}

pub fn silent() -> TransferError {
    TransferError::Unreachable("the sender does not answer".to_owned())
}

impl From<TransferError> for Cause {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::Unreachable(_) => Self::Unreachable(error.to_string()),
            TransferError::Refused(_) | TransferError::Missing | TransferError::Damaged(_) => Self::Unavailable(error.to_string()),
            TransferError::Disk(error) => error.into(),
        }
    }
}
