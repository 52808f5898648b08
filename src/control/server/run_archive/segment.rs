//! The file of a segment is one zstd frame around an envelope of the codec with a list of records.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use pannier_codec::Persisted;
use pannier_model::run::RunRecord;
use pannier_model::run_archive::{RunCursor, RunRange, RunSegment};
use pannier_util::clock::Timestamp;
use pannier_util::file_id::HashedFile;

/// A query for one record decodes its whole segment, so segments are small.
pub(super) const MAX_RECORDS: usize = 1000;
const MAX_PLAIN_BYTES: usize = 4 << 20;

const COMPRESSION_LEVEL: i32 = 3;

#[derive(Serialize, Deserialize)]
struct SegmentRecords(Vec<Arc<RunRecord>>);

impl Persisted for SegmentRecords {
    const KIND: u8 = 57;
    const VERSION: u16 = 1;
}

/// Encodes as many of the first records as fit. Returns them, and the content of the file.
pub(super) fn encode(records: Vec<Arc<RunRecord>>) -> io::Result<(Vec<Arc<RunRecord>>, Vec<u8>)> {
    let mut taken = SegmentRecords(records);
    loop {
        let plain = pannier_codec::encode(&taken).map_err(io::Error::other)?;
        let count = taken.0.len();
        if plain.len() <= MAX_PLAIN_BYTES || count == 1 {
            return Ok((taken.0, zstd::bulk::compress(&plain, COMPRESSION_LEVEL)?));
        }
        taken.0.truncate(count / 2);
    }
}

pub(super) fn decode(content: &[u8]) -> io::Result<Vec<Arc<RunRecord>>> {
    let plain = zstd::stream::decode_all(content)?;
    let records: SegmentRecords = pannier_codec::decode(&plain).map_err(io::Error::other)?;
    Ok(records.0)
}

/// The row for a file with these records.
pub(super) fn describe(number: u64, file: HashedFile, records: &[Arc<RunRecord>]) -> RunSegment {
    let mut ranges = BTreeMap::new();
    let mut last_finished_at = Timestamp(0);
    for record in records {
        let position = RunCursor::of(record);
        // Without the first letter, one job with a name of its own would widen the range of the generated ids.
        let group = (&record.key.namespace, &record.parent_id, record.key.id.chars().next());
        let range = ranges.entry(group).or_insert_with(|| RunRange {
            namespace: record.key.namespace.clone(),
            parent_id: record.parent_id.clone(),
            first: position.clone(),
            last: position.clone(),
            batches: BTreeSet::new(),
            statuses: BTreeSet::new(),
            records: 0,
            start_indexes: None,
        });
        if position < range.first {
            range.first = position;
        } else if position > range.last {
            range.last = position;
        }
        range.batches.extend(record.spec.batch.as_ref().map(|item| item.batch.clone()));
        range.statuses.insert(record.status);
        range.records += 1;
        let (lowest, highest) = range.start_indexes.unwrap_or((record.start_index, record.start_index));
        range.start_indexes = Some((lowest.min(record.start_index), highest.max(record.start_index)));
        // The end is by the clock of a node, which may be years behind.
        let finished_at = record.finished_at.unwrap_or_default().max(record.submitted_at);
        last_finished_at = last_finished_at.max(finished_at);
    }
    RunSegment { number, file, last_finished_at, ranges: ranges.into_values().collect(), create_index: 0, modify_index: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{JobType, fixtures};
    use pannier_state::State;
    use pannier_util::file_id::FileId;

    #[test]
    fn a_slow_clock_of_a_node_does_not_age_a_segment() {
        let mut state = State::default();
        let job = state.register(fixtures::job("once", JobType::Batch, 1), Timestamp(100));
        let record = RunRecord { finished_at: Some(Timestamp(1)), ..state.run_record(&job).unwrap() };
        let file = HashedFile { id: FileId([0; 32]), bytes: 1 };
        assert_eq!(describe(1, file, &[Arc::new(record)]).last_finished_at, Timestamp(100));
    }
}
