//! The storage interface below the log store. It is kept narrow so that a segmented write-ahead log could replace RocksDB.

use std::io;
use std::ops::Range;

use crate::types::{Entry, LogId, Vote};

/// One change to the log's files. Devices apply operations in the given order, also within one write.
#[derive(Debug)]
pub(crate) enum Operation {
    Append(Vec<Entry>),
    /// Removes the end of the log, which another leader replaces. `range` is exactly the indexes that exist.
    Truncate {
        range: Range<u64>,
    },
    /// Removes everything up to `upto`. The id `upto` must be durable before the first entry is removed. `from` is the first index in the
    /// log.
    Purge {
        from: u64,
        upto: LogId,
    },
    Vote(Vote),
    Committed(LogId),
}

impl Operation {
    /// Whether the operation must survive a power loss. The committed index need not: it becomes durable with the next synced write.
    pub(crate) fn must_be_durable(&self) -> bool {
        !matches!(self, Self::Committed(_))
    }
}

/// The methods block. The writer thread calls them; reads run on the blocking pool.
pub(crate) trait LogDevice: Send + Sync + 'static {
    /// Applies all of `operations` or none. If `durable`, they are on the disk when this returns.
    fn write(&self, operations: &[Operation], durable: bool) -> io::Result<()>;

    /// Reads the consecutive entries of `range`. Stops after `byte_limit` bytes of requests, but returns at least the first entry. A
    /// missing or unreadable entry is an error.
    fn read(&self, range: Range<u64>, byte_limit: usize) -> io::Result<Vec<Entry>>;

    /// Makes every earlier write durable.
    fn sync(&self) -> io::Result<()>;
}

/// The log's contents when it was opened, without the entries.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    /// This server's id in the group.
    pub id: u64,
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
    /// The last entry, or the last purged one if the log is empty.
    pub last: Option<LogId>,
}
