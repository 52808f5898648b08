//! A disk for simulations. It survives the crash of its server, loses what was not synced, and has a configurable sync time.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use imbl::OrdMap;

use super::device::{LogDevice, Operation, Recovered};
use super::tail::{Tail, entry_bytes};
use super::writer::{self, OpenDevice};
use super::{LogStore, Open};
use crate::OpenedLog;
use crate::types::{Entry, LogId, Vote};
use pannier_util::sync::lock;

/// Small, so that followers that lag behind are served from the disk.
const TAIL_BYTES: usize = 16 << 10;

/// Faults of a disk that simulations must detect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskFault {
    #[default]
    None,
    /// It reports a successful sync without syncing.
    Lies,
    /// It does not store votes.
    LosesVotes,
}

/// The log storage of one server. Clones share it.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<Contents>>);

struct Contents {
    id: u64,
    disk_fault: DiskFault,
    sync_time: Duration,
    written: Files,
    /// The states that a crash may leave, oldest first: the last synced one, then the state after each later write.
    survivors: Vec<Files>,
}

#[derive(Clone, Default)]
struct Files {
    entries: OrdMap<u64, Entry>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
}

impl Disk {
    pub fn new(id: u64, disk_fault: DiskFault) -> Self {
        let (written, survivors) = (Files::default(), vec![Files::default()]);
        Self(Arc::new(Mutex::new(Contents { id, disk_fault, sync_time: Duration::from_millis(1), written, survivors })))
    }

    pub fn set_sync_time(&self, time: Duration) {
        self.contents().sync_time = time;
    }

    /// Simulates a crash of the server. `choice` determines how many of the unsynced writes are lost; returns that number.
    pub fn crash(&self, choice: usize) -> usize {
        let mut contents = self.contents();
        let kept = choice % contents.survivors.len();
        let lost = contents.survivors.len() - 1 - kept;
        contents.written = contents.survivors[kept].clone();
        contents.survivors = vec![contents.written.clone()];
        lost
    }

    /// The counterpart of [`OpenedLog::open`]. Must be called in the runtime of the server.
    pub fn open(&self) -> OpenedLog {
        let recovered = {
            let contents = self.contents();
            let Files { entries, vote, committed, purged } = &contents.written;
            let last = entries.get_max().map(|(_, entry)| entry.log_id).or(*purged);
            Recovered { id: contents.id, vote: *vote, committed: *committed, purged: *purged, last }
        };
        let tail = Arc::new(Mutex::new(Tail::new(&recovered, TAIL_BYTES)));
        let failure = Arc::default();
        let (device, closed) = OpenDevice::new(self.clone());
        let disk = self.clone();
        let queue =
            writer::start_simulated(Arc::clone(&device), Arc::clone(&tail), Arc::clone(&failure), move || disk.contents().sync_time);
        let log = LogStore { tail, appended: Arc::default(), failure, open: Arc::new(Mutex::new(Some(Open { device, queue }))), closed };
        OpenedLog { log, recovered }
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        lock(&self.0)
    }
}

impl LogDevice for Disk {
    fn write(&self, operations: &[Operation], durable: bool) -> io::Result<()> {
        {
            let mut contents = self.contents();
            let disk_fault = contents.disk_fault;
            let Files { entries, vote, committed, purged } = &mut contents.written;
            for operation in operations {
                match operation {
                    Operation::Append(new) => entries.extend(new.iter().map(|entry| (entry.log_id.index, entry.clone()))),
                    Operation::Truncate { range } => range.clone().for_each(|index| _ = entries.remove(&index)),
                    Operation::Purge { from, upto } => {
                        *purged = Some(*upto);
                        (*from..=upto.index).for_each(|index| _ = entries.remove(&index));
                    }
                    Operation::Vote(_) if disk_fault == DiskFault::LosesVotes => {}
                    Operation::Vote(new) => *vote = Some(*new),
                    Operation::Committed(new) => *committed = Some(*new),
                }
            }
            let after = contents.written.clone();
            contents.survivors.push(after);
        }
        if durable { self.sync() } else { Ok(()) }
    }

    fn read(&self, range: Range<u64>, byte_limit: usize) -> io::Result<Vec<Entry>> {
        let contents = self.contents();
        let mut bytes = 0;
        let mut found = Vec::new();
        for index in range {
            let missing = || io::Error::new(io::ErrorKind::InvalidData, format!("log entry {index} is missing"));
            let entry = contents.written.entries.get(&index).ok_or_else(missing)?;
            bytes += entry_bytes(entry);
            if bytes > byte_limit && !found.is_empty() {
                break;
            }
            found.push(entry.clone());
        }
        Ok(found)
    }

    fn sync(&self) -> io::Result<()> {
        let mut contents = self.contents();
        if contents.disk_fault != DiskFault::Lies {
            contents.survivors = vec![contents.written.clone()];
        }
        Ok(())
    }
}
