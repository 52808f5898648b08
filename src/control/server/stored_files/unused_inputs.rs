//! Gives up the input files that no run needs, when a server's disk needs room. Their clients can upload them again.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::Server;
use crate::controller::changed;
use crate::run_archive::retention;
use pannier_files::room::{self, Kind, Need, Registration};
use pannier_model::namespace::{DEFAULT, Namespace};
use pannier_model::run_archive::StoredInput;
use pannier_rpc::RpcError;
use pannier_rpc::node_link::path;
use pannier_state::{Command, State, Table};
use pannier_util::file_id::FileId;

/// All writers of the disk wait meanwhile.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Limits the size of one log entry.
const MAX_DELETIONS: usize = 10_000;

pub(super) fn register(server: &Arc<Server>) -> Registration {
    let listed = Arc::clone(server);
    let shrunk = Arc::clone(server);
    let shrink = move |need: &Need<'_>| {
        if shrunk.unused_input_files().is_empty() {
            return Ok(());
        }
        let released = room::block_on(async { timeout(TIMEOUT, shrunk.shrink_inputs(need.missing_bytes())).await? });
        released.unwrap_or(Ok(()))
    };
    room::register_parts(Kind::UnusedInputs, server.files.directory().to_owned(), move || listed.unused_input_files(), shrink)
}

impl Server {
    /// On the leader, deletes the rows of the least recently used ones, until their files have `bytes`. Returns those files.
    pub(super) async fn release_inputs(&self, bytes: u64) -> Result<Vec<FileId>, RpcError> {
        let state = self.store().load();
        let mut writes = Vec::new();
        let mut files = Vec::new();
        let mut missing = bytes.max(1);
        for row in retention::replaceable_inputs(&state, self.deletion_time()).into_iter().take(MAX_DELETIONS) {
            writes.push(retention::deletion_of(row));
            files.push(row.file.id);
            missing = missing.saturating_sub(row.file.bytes);
            if missing == 0 {
                break;
            }
        }
        if !writes.is_empty() {
            self.propose_preparation(Command::WriteObjects { writes }).await.map_err(|error| RpcError::Failed(error.to_string()))?;
        }
        Ok(files)
    }

    /// Deletes the files of input rows that are gone. One stays if it has been uploaded again, or if another namespace has it.
    pub(super) async fn remove_input_files(&self, mut ids: BTreeSet<FileId>) -> io::Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        for file in self.store().load().stored_files() {
            ids.remove(&file.id);
        }
        for id in ids {
            // An upload has the turn until its row exists.
            let _turn = self.files.download_turn(id).await;
            if !is_input(&self.store().load(), id) {
                self.files.remove(BTreeSet::from([id])).await?;
            }
        }
        Ok(())
    }

    fn unused_input_files(&self) -> Vec<PathBuf> {
        let state = self.store().load();
        retention::replaceable_inputs(&state, self.deletion_time()).into_iter().map(|row| self.files.path(row.file.id)).collect()
    }

    async fn shrink_inputs(&self, bytes: u64) -> io::Result<()> {
        let Some((leader, address)) = self.raft().leader() else { return Ok(()) };
        let mut rows = self.store().watch_table(Table::StoredInputs);
        rows.mark_unchanged();
        let released = match self.raft().channel_to(leader, &address) {
            None => self.release_inputs(bytes).await,
            Some(channel) => channel.call(path::RELEASE_INPUTS, bytes, TIMEOUT).await,
        };
        let released: Vec<FileId> = released.map_err(io::Error::other)?;
        if !released.is_empty() {
            // A follower applies the deletion after the leader has answered.
            changed(&mut rows).await;
        }
        self.remove_input_files(released.into_iter().collect()).await
    }
}

fn is_input(state: &State, id: FileId) -> bool {
    let mut namespaces = state.objects::<Namespace>().map(|namespace| namespace.name.clone()).chain([DEFAULT.into()]);
    namespaces.any(|namespace| state.object::<StoredInput>(&(namespace, id)).is_some())
}
