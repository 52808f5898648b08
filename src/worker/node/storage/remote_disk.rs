//! `ephemeral_disk { migrate = true }`: copies the data of a predecessor on another node.
//!
//! The successor's node requests the data through the servers. It receives it beside the allocation's directory and
//! moves the complete data in, so that a crash at any point leaves nothing half done.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use super::alloc_dir::{AllocDir, SHARED};
use super::disk_archive;
use super::ephemeral_disk::take_over;
use super::left_files::has_files;
use super::transfer::{self, DataStream, NoData};
use crate::shared::Shared;
use pannier_model::AllocId;
use pannier_rpc::Assignment;
use pannier_util::blocking;
use pannier_volumes::copy::{self, Pass, Rules};

/// A node that is unreachable for this long counts as lost, with its data. A node that only reconnects to another server is back sooner.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A transfer breaks when the sender's agent or a server restarts, although the data is still there.
const MAX_TRANSFERS: u32 = 4;

/// Why one attempt has not copied the data.
enum Failure {
    Unreachable(String),
    Transfer(String),
}

const RULES: Rules = Rules { includes: is_inherited, needs_extended_attributes: false, ..Rules::EVERYTHING };

/// `alloc/data` and the `local` directories of the tasks. Neither they nor their parents may be links, because they are renamed later.
fn is_inherited(path: &Path, is_directory: bool) -> bool {
    let mut names = path.iter();
    match (names.next(), names.next(), names.next()) {
        (Some(first), Some(second), None) => is_directory && second == if first == SHARED { "data" } else { "local" },
        (_, None, _) => is_directory,
        _ => true,
    }
}

/// Copies the data of `predecessor` into `dirs`, unless the allocation has already begun. Waits for the end of the predecessor.
pub async fn fetch(shared: &Shared, predecessor: AllocId, assignment: &Assignment, dirs: &AllocDir) -> Result<(), String> {
    let incoming = dirs.incoming();
    if !incoming.root().exists() {
        if dirs.root().exists() {
            return Ok(());
        }
        let copied = retry_transfers(|| copy_once(shared, predecessor, &incoming)).await;
        if let Err(reason) = copied {
            // The disk may be full. If this fails too, the directory is removed with the allocation.
            let _ = blocking::run(move || incoming.partial().remove()).await;
            return Err(reason);
        }
    }
    let (to, assignment) = (dirs.clone(), assignment.clone());
    let moved = blocking::run(move || {
        take_over(&incoming, &to, &assignment)?;
        // The files of a task that was renamed have no place here.
        let is_complete = !has_files(incoming.root())?;
        incoming.remove().map(|()| is_complete)
    });
    if moved.await.flatten().map_err(|error| error.to_string())? {
        confirm(shared, predecessor).await;
    }
    Ok(())
}

/// Tells the node of `predecessor` that its data has arrived. After a failure, that node keeps a copy that nobody needs.
pub async fn confirm(shared: &Shared, predecessor: AllocId) {
    let Some(others) = shared.other_nodes.get() else { return };
    let outcome = tokio::time::timeout(TIMEOUT, others.release_data_of(predecessor)).await;
    if !matches!(outcome, Ok(Ok(()))) {
        tracing::warn!(%predecessor, ?outcome, "cannot confirm the data of the earlier allocation, so its node keeps a copy");
    }
}

async fn copy_once(shared: &Shared, predecessor: AllocId, incoming: &AllocDir) -> Result<(), Failure> {
    let stream = ask(shared, predecessor).await.map_err(Failure::Unreachable)?;
    Box::pin(receive(stream, incoming, RULES)).await.map_err(Failure::Transfer)
}

/// An unreachable node is not tried again, because [`ask`] has already waited for it.
async fn retry_transfers<F: Future<Output = Result<(), Failure>>>(mut attempt: impl FnMut() -> F) -> Result<(), String> {
    let mut transfers = 0;
    loop {
        transfers += 1;
        match attempt().await {
            Ok(()) => return Ok(()),
            Err(Failure::Transfer(reason)) if transfers < MAX_TRANSFERS => {
                tracing::warn!(reason, "cannot copy the data of the earlier allocation, will try again");
            }
            Err(Failure::Transfer(reason) | Failure::Unreachable(reason)) => return Err(reason),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

pub async fn ask(shared: &Shared, alloc: AllocId) -> Result<DataStream, String> {
    let others = shared.other_nodes.get().ok_or("this agent knows no other nodes")?;
    let mut unreachable_since = None;
    loop {
        match others.data_of(alloc).await {
            Ok(stream) => return Ok(stream),
            Err(NoData::StillRuns) => unreachable_since = None,
            Err(NoData::Unreachable(reason)) => {
                if unreachable_since.get_or_insert_with(Instant::now).elapsed() >= TIMEOUT {
                    return Err(reason);
                }
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

pub async fn receive(stream: DataStream, incoming: &AllocDir, rules: Rules) -> Result<(), String> {
    let partial = incoming.partial();
    partial.remove().and_then(|()| fs::create_dir_all(partial.root())).map_err(|error| error.to_string())?;
    transfer::receive(stream, partial.root().to_owned(), rules, Box::new(|_| {})).await.map_err(|error| error.to_string())?;
    fs::rename(partial.root(), incoming.root()).map_err(|error| error.to_string())
}

/// The data that an allocation's tasks have written for their successors, as a readable stream. Users of the API get a tar archive.
pub fn send(dirs: &AllocDir, is_for_copier: bool) -> io::Result<File> {
    let root = dirs.root().to_owned();
    transfer::piped(move |output| {
        let sent = if is_for_copier {
            copy::send(&root, RULES, Pass::Last, None, output).map(drop).map_err(io::Error::other)
        } else {
            disk_archive::write(&root, &mut io::BufWriter::new(output))
        };
        if let Err(error) = sent {
            tracing::warn!(path = %root.display(), %error, "cannot copy the data of an allocation to its replacement");
        }
    })
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// The result if the first `count` attempts fail.
    async fn after_failures(count: u32, failure: fn(String) -> Failure) -> Result<(), String> {
        let mut attempts = 0_u32;
        let attempt = || {
            attempts += 1;
            ready(if attempts <= count { Err(failure(attempts.to_string())) } else { Ok(()) })
        };
        retry_transfers(attempt).await
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_broken_transfer_is_repeated() {
        assert_eq!(after_failures(MAX_TRANSFERS - 1, Failure::Transfer).await, Ok(()));
        assert_eq!(after_failures(MAX_TRANSFERS, Failure::Transfer).await, Err(MAX_TRANSFERS.to_string()));
        assert_eq!(after_failures(1, Failure::Unreachable).await, Err("1".to_owned()));
    }
}
