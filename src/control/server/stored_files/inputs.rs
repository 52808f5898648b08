//! Receives the input files of runs, and gives them to nodes.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;

use super::FileError;
use crate::run_archive::retention;
use crate::{Server, ServerError};
use pannier_model::run::{InputFile, MAX_INPUT_BYTES};
use pannier_model::run_archive::StoredInput;
use pannier_model::{AllocId, NodeId, Text};
use pannier_raft::Consistency;
use pannier_rpc::LinkError;
use pannier_rpc::stored_files::InputTransfer;
use pannier_state::Command;
use pannier_state::objects::{AnyWrite, Write};
use pannier_transfer::Reply;
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;
use pannier_util::file_id::HashedFile;
use pannier_util::hashed_files::PartialFile;

/// An upload ends when the client sends nothing for this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

impl Server {
    /// Stores an input file on a majority of the servers. Storing it again only extends its life. `announced` is the size that
    /// the client has named, or 0.
    pub async fn store_input(
        &self,
        namespace: Text,
        announced: u64,
        content: BoxStream<'static, io::Result<Bytes>>,
    ) -> Result<InputFile, ServerError> {
        if !self.store().load().has_namespace(&namespace) {
            return Err(invalid(format!("namespace {namespace:?} does not exist")));
        }
        self.make_room_for_files(announced).map_err(FileError::from)?;
        let partial = self.receive_input(content).await?;
        self.room_for_input(&namespace, partial.content())?;
        // Keeps the removal of an earlier upload of this content from taking the new file.
        let _file_turn = self.files.download_turn(partial.content().id).await;
        let file = self.replicate_file(partial).await?;

        // Other uploads may have taken the room in the meantime.
        let _turn = self.input_turn.lock().await;
        let mut writes = self.room_for_input(&namespace, file)?;
        let row = StoredInput { namespace, file, used_at: Timestamp::now(), create_index: 0, modify_index: 0 };
        writes.push(Write::put(row).into());
        self.propose_preparation(Command::WriteObjects { writes }).await?;
        Ok(InputFile { sha256: file.id.to_string().into(), bytes: file.bytes })
    }

    pub(crate) async fn input_transfer(&self, node: NodeId, transfer: InputTransfer) -> Result<Reply, LinkError> {
        let file = self.permitted_input(node, transfer.allocation, &transfer.name).await?;
        if transfer.request.content != file.id {
            return Err(LinkError::Refused("the input has another hash".to_owned()));
        }
        let reply = Box::pin(self.answer_from_any_server(file, transfer.request)).await;
        reply.map_err(|error| LinkError::Refused(error.to_string()))
    }

    /// A node gets only the inputs of its own unfinished allocations.
    pub(crate) async fn permitted_input(&self, node: NodeId, allocation: AllocId, name: &Text) -> Result<HashedFile, LinkError> {
        if self.requested_input(node, allocation, name).is_err() {
            // The node may have its allocation from a server with a newer state.
            self.raft().read_barrier(Consistency::Lease).await.map_err(|_| LinkError::NoLeader)?;
        }
        self.requested_input(node, allocation, name)
    }

    fn requested_input(&self, node: NodeId, allocation: AllocId, name: &Text) -> Result<HashedFile, LinkError> {
        let refused = |reason: &str| LinkError::Refused(reason.to_owned());
        let state = self.store().load();
        let allocation = state.allocation(allocation).filter(|row| row.node_id == node && !row.is_client_terminal());
        let job = allocation.and_then(|row| state.specification(&row.job)).ok_or_else(|| refused("this node has no such allocation"))?;
        let input = job.run.as_ref().and_then(|run| run.inputs.get(name)).ok_or_else(|| refused("the run has no such input"))?;
        let row = state.stored_input(&job.key.namespace, &input.sha256).ok_or_else(|| refused("the file has expired: upload it again"))?;
        Ok(row.file)
    }

    async fn receive_input(&self, mut content: BoxStream<'static, io::Result<Bytes>>) -> Result<PartialFile, ServerError> {
        let mut partial = self.files.begin().await.map_err(FileError::Disk)?;
        loop {
            let piece = match tokio::time::timeout(IDLE_TIMEOUT, content.next()).await {
                Ok(Some(Ok(piece))) => piece,
                Ok(None) => return Ok(partial),
                Ok(Some(Err(error))) => return Err(invalid(format!("the upload was interrupted: {error}"))),
                Err(_) => return Err(invalid(format!("the upload has sent nothing for {} seconds", IDLE_TIMEOUT.as_secs()))),
            };
            if partial.bytes() + piece.len() as u64 > MAX_INPUT_BYTES {
                return Err(invalid(format!("an input file can have at most {}", human_size(MAX_INPUT_BYTES))));
            }
            partial = self.append_piece(partial, piece).await?;
        }
    }

    /// The deletions after which the file fits.
    fn room_for_input(&self, namespace: &Text, file: HashedFile) -> Result<Vec<AnyWrite>, ServerError> {
        let state = self.store().load();
        if state.object::<StoredInput>(&(namespace.clone(), file.id)).is_some() {
            return Ok(Vec::new());
        }
        let config = &self.config().garbage;
        retention::room_for_input(&state, config, file, self.deletion_time()).ok_or_else(|| {
            let advice = "raise `run_inputs_mb` on the servers, or wait until fewer files are in use";
            invalid(format!("all input files together can have at most {}; {advice}", human_size(config.input_bytes)))
        })
    }
}

fn invalid(problem: String) -> ServerError {
    ServerError::Invalid(vec![problem])
}
