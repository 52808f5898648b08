//! Runs on every server: fetches the files that have a row, and deletes those that have none.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::FileError;
use crate::Server;
use crate::controller::changed;
use pannier_model::kept_result::ResultPack;
use pannier_model::run_archive::StoredInput;
use pannier_raft::Consistency;
use pannier_state::Table;
use pannier_util::backoff::Backoff;
use pannier_util::blocking;
use pannier_util::file_id::{FileId, HashedFile};

/// How long a file without a row stays. It is longer than the slowest replication, which comes before the row.
const GRACE: Duration = Duration::from_secs(3600);

/// Changes within this time share one round.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(600);

/// The files that had a row in the last round.
#[derive(Default)]
struct Known {
    packs: BTreeSet<FileId>,
    inputs: BTreeSet<FileId>,
}

pub(crate) async fn run(server: Arc<Server>) {
    let _store = super::unused_inputs::register(&server);
    let mut segments = server.store().watch_table(Table::RunSegments);
    let mut inputs = server.store().watch_table(Table::StoredInputs);
    let mut packs = server.store().watch_table(Table::ResultPacks);
    let mut replacements = server.store().watch_replacements();
    let mut known = Known::default();
    let mut backoff = Backoff::new(MIN_INTERVAL, MAX_INTERVAL);
    let mut has_warned = false;
    loop {
        // A restore can be undone by another one, so the files that it has dropped get their grace.
        if replacements.has_changed().unwrap_or(false) {
            replacements.mark_unchanged();
            known = Known::default();
        }
        let pause = match Box::pin(round(&server, &mut known)).await {
            Ok(has_files) => {
                backoff.reset();
                has_warned = false;
                has_files.then_some(MAX_INTERVAL)
            }
            Err(error) => {
                if !has_warned {
                    tracing::warn!(%error, "cannot update this server's copies of run records, input files and results");
                }
                has_warned = true;
                Some(backoff.next_delay())
            }
        };
        tokio::select! {
            biased;
            () = changed(&mut segments) => {}
            () = changed(&mut inputs) => {}
            () = changed(&mut packs) => {}
            () = server.files.added() => {}
            () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
        tokio::time::sleep(MIN_INTERVAL).await;
    }
}

/// Returns whether there are any files. A file that cannot be fetched does not hold up the others.
async fn round(server: &Server, known: &mut Known) -> Result<bool, FileError> {
    remove_deleted_packs(server, &mut known.packs).await?;
    let inputs = server.store().load().objects::<StoredInput>().map(|row| row.file.id).collect();
    let before = std::mem::replace(&mut known.inputs, inputs);
    server.remove_input_files(&before - &known.inputs).await?;
    let incoming = Arc::clone(&server.incoming_files);
    blocking::run(move || incoming.sweep()).await?;
    let present = server.files.list().await?;
    // An old state lacks the rows of the newest files.
    let may_delete = !present.is_empty() && server.raft().read_barrier(Consistency::Lease).await.is_ok();
    let wanted: Vec<HashedFile> = server.store().load().stored_files().collect();
    let mut outcome = Ok(!present.is_empty() || !wanted.is_empty());
    let wanted_ids: BTreeSet<FileId> = wanted.iter().map(|file| file.id).collect();
    if may_delete && let Err(error) = server.files.sweep(&present - &wanted_ids, GRACE).await {
        outcome = Err(FileError::Disk(error));
    }
    for file in wanted {
        if !present.contains(&file.id)
            && let Err(error) = server.fetch_file(file).await
        {
            outcome = Err(error);
        }
    }
    outcome
}

/// A pack whose row is gone never gets another one, so it needs no grace. Its room may be needed at once.
async fn remove_deleted_packs(server: &Server, known: &mut BTreeSet<FileId>) -> Result<(), FileError> {
    let current: BTreeSet<FileId> = server.store().load().objects::<ResultPack>().map(|pack| pack.file.id).collect();
    let deleted = &*known - &current;
    *known = current;
    if !deleted.is_empty() {
        server.files.remove(deleted).await?;
    }
    Ok(())
}
