//! Immutable files that all servers keep outside of the replicated state: segments of records, input files, and packs of results.
//!
//! The leader commits the row of a file only when a majority of the voters have synced the file. Each server then makes its directory
//! match the rows (`upkeep`).

mod inputs;
mod transfer;
mod unused_inputs;
pub(crate) mod upkeep;

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hyper::{Request, Response};

use crate::{Server, ServerError};
use pannier_files::room::{self, Refusal};
use pannier_rpc::node_link::path;
use pannier_rpc::{Body, Channel, Inbound, RpcError};
use pannier_transfer::{MAX_REQUEST_BYTES, TransferError};
use pannier_util::file_id::{FileId, HashedFile};
use pannier_util::hashed_files::PartialFile;

/// The log cannot ask for room before it writes. So an optional copy also asks for the room into which the log grows between two
/// snapshots.
pub(crate) const LOG_GROWTH_BYTES: u64 = 128 << 20;

/// How long a server may take to say whether it has a file.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a server may take to respond. It verifies the whole file before the first piece.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A copy between servers that is slower than this counts as failed.
const MIN_BYTES_PER_SECOND: u64 = 256 << 10;

#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("{0}")]
    Disk(#[from] io::Error),
    #[error("{0}")]
    NoRoom(#[from] Refusal),
    #[error("{0}")]
    Call(#[from] RpcError),
    #[error("{0}")]
    Transfer(#[from] TransferError),
    #[error("no reachable server has the file {0}")]
    Missing(FileId),
    #[error("the file did not reach a majority of the servers: {}", .0.join("; "))]
    NoMajority(Vec<String>),
}

impl From<FileError> for ServerError {
    fn from(error: FileError) -> Self {
        Self::Internal(format!("cannot store the file: {error}"))
    }
}

impl Server {
    /// Returns when the content is durable on a majority of the voters.
    pub(crate) async fn store_file(&self, content: Bytes) -> Result<HashedFile, FileError> {
        self.make_room_for_files(content.len() as u64)?;
        let partial = self.files.begin().await?.append(content).await?;
        self.replicate_file(partial).await
    }

    /// Reads a whole file. It is fetched first if it is missing or damaged here, but only until `deadline`.
    pub(crate) async fn read_file(&self, file: HashedFile, deadline: tokio::time::Instant) -> Result<Vec<u8>, FileError> {
        match self.files.read(file.id, 0, file.bytes).await {
            Ok(content) => return Ok(content),
            Err(error) => tracing::debug!(file = %file.id, %error, "asking other servers for a file"),
        }
        let fetched = tokio::time::timeout_at(deadline, Box::pin(self.fetch_file(file))).await;
        fetched.map_err(|_| FileError::Missing(file.id))??;
        Ok(self.files.read(file.id, 0, file.bytes).await?)
    }

    /// Answers another server.
    pub(crate) async fn handle_file_request(&self, request: Request<impl Inbound>) -> Response<Body> {
        match request.uri().path() {
            path::HAS_FILE => pannier_rpc::respond(request, 1024, |id: FileId| async move { Ok(self.files.path(id).exists()) }).await,
            path::FILE_TRANSFER => {
                let answer = |asked: pannier_transfer::Request| async move {
                    Ok(self.answer_from_disk(asked).await.unwrap_or_else(pannier_transfer::Reply::missing))
                };
                pannier_rpc::respond(request, MAX_REQUEST_BYTES + 1024, answer).await
            }
            path::FETCH_FILE => {
                let fetch = |file: HashedFile| async move {
                    let fetched = Box::pin(self.fetch_file(file)).await;
                    fetched.map_err(|error| RpcError::Failed(error.to_string()))
                };
                pannier_rpc::respond(request, 1024, fetch).await
            }
            path::RELEASE_INPUTS => pannier_rpc::respond(request, 1024, |bytes: u64| self.release_inputs(bytes)).await,
            other => pannier_rpc::rejection(&RpcError::Unknown(other.to_owned())),
        }
    }

    pub(crate) fn make_room_for_files(&self, bytes: u64) -> Result<(), Refusal> {
        room::make(self.files.directory(), bytes)
    }

    async fn append_piece(&self, partial: PartialFile, piece: Bytes) -> Result<PartialFile, FileError> {
        room::make_for_piece(self.files.directory(), piece.len() as u64)?;
        Ok(partial.append(piece).await?)
    }

    async fn replicate_file(&self, partial: PartialFile) -> Result<HashedFile, FileError> {
        let file = partial.content();
        self.files.finish(partial, file).await?;
        let timeout = RESPONSE_TIMEOUT + Duration::from_secs(file.bytes / MIN_BYTES_PER_SECOND);
        let mut copies = FuturesUnordered::new();
        for (id, channel) in self.file_peers() {
            copies.push(async move {
                let copied = channel.call::<_, ()>(path::FETCH_FILE, file, timeout).await;
                copied.map(|()| id).map_err(|error| format!("{}: {error}", channel.address()))
            });
        }
        let mut holders = BTreeSet::from([self.raft().id()]);
        let mut problems = Vec::new();
        while !is_majority(&holders, &self.raft().voters()) {
            match copies.next().await {
                Some(Ok(id)) => _ = holders.insert(id),
                Some(Err(problem)) => problems.push(problem),
                None => return Err(FileError::NoMajority(problems)),
            }
        }
        Ok(file)
    }

    /// The first other server that reports to have the file.
    async fn holder_of_file(&self, id: FileId) -> Result<Channel, FileError> {
        let mut probes = FuturesUnordered::new();
        for (_, channel) in self.file_peers() {
            probes.push(async move {
                let response = channel.call::<_, bool>(path::HAS_FILE, id, PROBE_TIMEOUT).await;
                (channel, response)
            });
        }
        while let Some((channel, response)) = probes.next().await {
            if response == Ok(true) {
                return Ok(channel);
            }
        }
        Err(FileError::Missing(id))
    }

    fn file_peers(&self) -> Vec<(u64, Channel)> {
        let raft = self.raft();
        raft.members().into_iter().filter_map(|member| Some((member.id, raft.channel_to(member.id, &member.address)?))).collect()
    }
}

fn is_majority(holders: &BTreeSet<u64>, voters: &BTreeSet<u64>) -> bool {
    holders.intersection(voters).count() > voters.len() / 2
}
