//! The records of requests that clients have given an id. A record tells a repetition from another request with the same id, and holds
//! the first response.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::requests::request_id;
use pannier_util::clock::Timestamp;

const LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Above this size, the oldest records are removed early. It is enough for about 30,000 ordinary writes.
const MAX_BYTES: usize = 16 << 20;

/// The size of a record without its response.
const OVERHEAD_BYTES: usize = 200;

/// A larger response is not recorded. That of the largest batch has less than half of this size.
pub const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Identifies a request without revealing its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// A hash of the caller and of the id that the caller chose.
    pub key: u128,
    /// A hash of the key and of the request's method, path, query and body.
    pub digest: u128,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    pub fingerprint: Fingerprint,
    /// All attempts run with this [`crate::requests::request_id`].
    pub id: u128,
    pub at: Timestamp,
    /// The encrypted response. `None` until an attempt has succeeded.
    pub response: Option<Vec<u8>>,
}

impl RequestRecord {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.response.as_ref().map_or(0, Vec::len)
    }

    fn has_expired(&self, now: Timestamp) -> bool {
        self.at + LIFETIME <= now
    }
}

/// The newest records, within the limits of age and size.
#[derive(Clone, Default, PartialEq)]
pub struct RequestRecords {
    by_index: OrdMap<u64, Arc<RequestRecord>>,
    index_by_key: OrdMap<u128, u64>,
    bytes: usize,
}

impl RequestRecords {
    /// Returns the record with this key, and the index at which it was written.
    pub fn get(&self, key: u128, now: Timestamp) -> Option<(u64, &Arc<RequestRecord>)> {
        let index = *self.index_by_key.get(&key)?;
        let record = self.by_index.get(&index)?;
        (!record.has_expired(now)).then_some((index, record))
    }

    /// Adds or replaces a record, and removes those beyond the limits. `index` is above [`Self::last_index`].
    pub fn put(&mut self, index: u64, record: Arc<RequestRecord>) {
        let now = record.at;
        self.remove(record.fingerprint.key);
        self.insert(index, record);
        while let Some((_, oldest)) = self.by_index.get_min()
            && (self.bytes > MAX_BYTES || oldest.has_expired(now))
        {
            self.remove(oldest.fingerprint.key);
        }
    }

    pub fn last_index(&self) -> u64 {
        self.by_index.get_max().map_or(0, |(index, _)| *index)
    }

    pub(crate) fn insert(&mut self, index: u64, record: Arc<RequestRecord>) {
        self.bytes += record.bytes();
        self.index_by_key.insert(record.fingerprint.key, index);
        self.by_index.insert(index, record);
    }

    pub(crate) fn remove(&mut self, key: u128) {
        if let Some(record) = self.index_by_key.remove(&key).and_then(|index| self.by_index.remove(&index)) {
            self.bytes -= record.bytes();
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &Arc<RequestRecord>)> {
        self.by_index.iter().map(|(index, record)| (*index, record))
    }

    /// The records that stay when the state goes back to `restored_index`. A write that this undoes must not be confirmed again. The
    /// record of the restore itself stays: `restore` is the first id that it has taken.
    pub(crate) fn after_restore(&self, restored_index: u64, restore: u128) -> Self {
        let mut kept = Self::default();
        for (index, record) in self.iter() {
            if index <= restored_index || request_id::first_proposal_of(record.id) == restore {
                kept.insert(index, Arc::clone(record));
            }
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, State, snapshot};

    const START: Timestamp = Timestamp(1);

    fn record(key: u128, at: Timestamp, response_bytes: Option<usize>) -> Arc<RequestRecord> {
        let response = response_bytes.map(|bytes| vec![0; bytes]);
        Arc::new(RequestRecord { fingerprint: Fingerprint { key, digest: 5 }, id: key, at, response })
    }

    fn keys(records: &RequestRecords) -> Vec<u128> {
        records.iter().map(|(_, record)| record.fingerprint.key).collect()
    }

    #[test]
    fn a_record_expires_after_a_day() {
        let mut records = RequestRecords::default();
        records.put(1, record(1, START, None));
        assert!(records.get(1, START + LIFETIME / 2).is_some());
        assert!(records.get(1, START + LIFETIME).is_none());
        records.put(2, record(2, START + LIFETIME, None));
        assert_eq!(keys(&records), [2]);
    }

    #[test]
    fn the_oldest_records_make_room_and_a_replaced_one_counts_once() {
        let mut records = RequestRecords::default();
        for (index, key) in (1..).zip([1, 2, 3, 3, 3, 4]) {
            records.put(index, record(key, START, Some(MAX_RESPONSE_BYTES)));
        }
        assert_eq!(keys(&records), [2, 3, 4]);
    }

    #[test]
    fn a_restore_removes_the_responses_of_the_writes_that_it_undoes() {
        let mut records = RequestRecords::default();
        records.put(1, record(1, START, Some(1)));
        records.put(2, record(2, START, Some(1)));
        records.put(3, record(3, START, None));
        records.put(4, record(4, START, None));
        assert_eq!(keys(&records.after_restore(1, request_id::first_proposal_of(3))), [1, 3]);
    }

    #[test]
    fn records_are_in_snapshots_but_not_in_backups() {
        let mut state = State::default();
        state.must(Command::RecordRequest { record: record(1, START, Some(3)) });
        pannier_codec::assert_golden("snapshot-request-records", &state, &snapshot::encode(&state).unwrap(), snapshot::decode);
        assert_eq!(keys(state.request_records()), [1]);
        assert!(keys(state.for_backup().request_records()).is_empty());
    }
}
