//! Merges small packs, and deletes the oldest ones when they expire or the disk is nearly full.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::packs::{FULL_PACK_BYTES, PackWriter};
use crate::controller::{Controller, OnError, RoundError, changed};
use crate::stored_files::{FileError, LOG_GROWTH_BYTES};
use crate::{Server, ServerError};
use pannier_files::room::Need;
use pannier_model::kept_result::{ByteSpan, ResultPack};
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{Command, State, Table};
use pannier_util::clock::Timestamp;

/// The deletion of the oldest packs keeps room for the copies of this many new ones.
const SPARE_PACKS: u64 = 8;

/// A pack expires as a whole, so only copies of the same hour share one.
const SECONDS_PER_PACK: i64 = 3600;

/// The newest packs are merged when there are this many.
const MAX_SMALL_PACKS: usize = 64;

/// Limits the size of one log entry.
const MAX_DELETIONS: usize = 10_000;

/// In this time the servers remove the files of deleted packs, so the next round sees their room.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct PackKeeper {
    packs: watch::Receiver<u64>,
    /// Packs before this offset are not merged, because one of them is on no reachable server.
    first_to_merge: u64,
}

impl Controller for PackKeeper {
    const NAME: &'static str = "result_packs";
    const ON_ERROR: OnError = OnError::RetryAfter(Duration::from_secs(60));

    fn new(server: &Server) -> Self {
        Self { packs: server.store().watch_table(Table::ResultPacks), first_to_merge: 0 }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        Box::pin(delete_oldest(server)).await.map_err(|error| RoundError::new("cannot delete old copies of results", error))?;
        while Box::pin(self.merge_next(server)).await.map_err(|error| RoundError::new("cannot merge copies of results", error))? {}
        Ok(())
    }

    async fn wait(&mut self, server: &Server) {
        let has_packs = server.store().load().objects::<ResultPack>().next().is_some();
        tokio::select! {
            biased;
            () = changed(&mut self.packs) => {}
            () = tokio::time::sleep(server.config().garbage.interval), if has_packs => {}
        }
        tokio::time::sleep(MIN_INTERVAL).await;
    }
}

impl PackKeeper {
    /// Returns whether there was a group to merge.
    async fn merge_next(&mut self, server: &Server) -> Result<bool, ServerError> {
        let _turn = server.results.turn.lock().await;
        let group = group_to_merge(&server.store().load(), self.first_to_merge);
        let [first, .., last] = group.as_slice() else { return Ok(false) };
        if !has_room(server) {
            return Ok(false);
        }
        let mut writer = PackWriter::new();
        let mut spans: Vec<ByteSpan> = Vec::new();
        for pack in &group {
            match writer.add_from(server, pack, &pack.spans).await {
                Err(FileError::Missing(_)) => {
                    self.first_to_merge = pack.start + 1;
                    return Ok(true);
                }
                added => added?,
            }
            for span in &pack.spans {
                match spans.last_mut() {
                    Some(previous) if previous.end == span.start => previous.end = span.end,
                    _ => spans.push(*span),
                }
            }
        }
        let file = writer.store(server).await?;
        let merged = ResultPack { spans, file, copied_at: last.copied_at, ..ResultPack::clone(first) };
        let mut writes: Vec<AnyWrite> = group[1..].iter().map(|pack| deletion_of(pack)).collect();
        writes.push(Write::put(merged).if_index(Some(first.modify_index)).into());
        server.propose(Command::WriteObjects { writes }).await?;
        Ok(true)
    }
}

async fn delete_oldest(server: &Server) -> Result<(), ServerError> {
    let _turn = server.results.turn.lock().await;
    let state = server.store().load();
    if state.objects::<ResultPack>().next().is_none() {
        return Ok(());
    }
    // The packs are the last in the order of the disk's owner, which cannot delete them itself: that is a write of the cluster.
    let need = Need::new(server.files.directory(), LOG_GROWTH_BYTES + SPARE_PACKS * FULL_PACK_BYTES);
    let missing_bytes = if need.free_up() { 0 } else { need.missing_bytes() };
    let writes = expired_packs(&state, server.config().garbage.run_retention, missing_bytes, server.deletion_time());
    if !writes.is_empty() {
        server.propose(Command::WriteObjects { writes }).await?;
    }
    Ok(())
}

pub(super) fn has_room(server: &Server) -> bool {
    Need::new(server.files.directory(), LOG_GROWTH_BYTES + FULL_PACK_BYTES).free_up()
}

/// Deletes the oldest packs while they have expired, or have not freed `missing_bytes` yet.
fn expired_packs(state: &State, retention: Duration, mut missing_bytes: u64, now: Timestamp) -> Vec<AnyWrite> {
    let mut writes = Vec::new();
    for pack in state.objects::<ResultPack>().take(MAX_DELETIONS) {
        if missing_bytes == 0 && now.since(pack.copied_at) < retention {
            break;
        }
        missing_bytes = missing_bytes.saturating_sub(pack.file.bytes);
        writes.push(deletion_of(pack));
    }
    writes
}

pub(super) fn deletion_of(pack: &ResultPack) -> AnyWrite {
    Write::<ResultPack>::delete(pack.start).if_index(Some(pack.modify_index)).into()
}

/// The oldest neighbours that fit into one pack. Those at the end can get further neighbours, so they wait until they are many.
fn group_to_merge(state: &State, first_offset: u64) -> Vec<Arc<ResultPack>> {
    let hour_of = |pack: &ResultPack| pack.copied_at.seconds() / SECONDS_PER_PACK;
    let mut group: Vec<Arc<ResultPack>> = Vec::new();
    let mut bytes = 0;
    for pack in state.objects::<ResultPack>().filter(|pack| pack.start >= first_offset) {
        let fits = bytes + pack.file.bytes <= FULL_PACK_BYTES && group.first().is_none_or(|first| hour_of(first) == hour_of(pack));
        if !fits {
            if group.len() > 1 {
                return group;
            }
            group.clear();
            bytes = 0;
        }
        group.push(Arc::clone(pack));
        bytes += pack.file.bytes;
        if group.len() == MAX_SMALL_PACKS {
            return group;
        }
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_util::file_id::{FileId, HashedFile};

    const HOUR: Duration = Duration::from_secs(3600);

    /// A pack of 100 bytes for each of these hours.
    fn with_packs(hours: &[u32]) -> State {
        let mut state = State::default();
        for (start, hour) in (0..).zip(hours) {
            let file = HashedFile { id: FileId([0; 32]), bytes: 100 };
            let copied_at = Timestamp(0) + HOUR * *hour;
            state.must(Write::put(ResultPack { start, spans: Vec::new(), file, copied_at, create_index: 0, modify_index: 0 }).into());
        }
        state
    }

    #[test]
    fn the_oldest_packs_go_by_age_and_for_room() {
        let state = with_packs(&[0, 1, 2]);
        let expired = |missing_bytes| expired_packs(&state, 2 * HOUR, missing_bytes, Timestamp(0) + 2 * HOUR).len();
        assert_eq!([0, 100, 101, 900].map(expired), [1, 1, 2, 3]);
    }

    #[test]
    fn packs_are_merged_when_their_hour_is_over_or_they_are_many() {
        let merged = |hours: &[u32]| -> Vec<u64> { group_to_merge(&with_packs(hours), 0).iter().map(|pack| pack.start).collect() };
        assert!(merged(&[0, 1, 1]).is_empty());
        assert_eq!(merged(&[0, 1, 1, 2]), [1, 2]);
        assert_eq!(merged(&[0; MAX_SMALL_PACKS + 1]).len(), MAX_SMALL_PACKS);
    }
}
