//! A log device in memory for tests. Its writes can be delayed and made to fail.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Condvar, Mutex};

use super::device::{LogDevice, Operation};
use crate::types::Entry;

#[derive(Clone, Default)]
pub(crate) struct Memory {
    state: Arc<(Mutex<State>, Condvar)>,
}

#[derive(Default)]
struct State {
    entries: BTreeMap<u64, Entry>,
    /// For each write: the number of operations, and whether it had to be durable.
    writes: Vec<(usize, bool)>,
    /// Number of writes that have started.
    begun: usize,
    held: bool,
    failing: Option<io::ErrorKind>,
    /// Runs once, before the next read.
    interruption: Option<Box<dyn FnOnce() + Send>>,
}

impl Memory {
    pub(super) fn hold(&self, held: bool) {
        self.state.0.lock().unwrap().held = held;
        self.state.1.notify_all();
    }

    pub(crate) fn fail(&self, kind: io::ErrorKind) {
        self.state.0.lock().unwrap().failing = Some(kind);
    }

    pub(super) fn interrupt_next_read(&self, by: impl FnOnce() + Send + 'static) {
        self.state.0.lock().unwrap().interruption = Some(Box::new(by));
    }

    /// Blocks until `count` writes have started.
    pub(super) fn wait_begun(&self, count: usize) {
        let guard = self.state.0.lock().unwrap();
        drop(self.state.1.wait_while(guard, |state| state.begun < count).unwrap());
    }

    pub(super) fn writes(&self) -> Vec<(usize, bool)> {
        self.state.0.lock().unwrap().writes.clone()
    }
}

impl LogDevice for Memory {
    fn write(&self, operations: &[Operation], durable: bool) -> io::Result<()> {
        let mut state = self.state.0.lock().unwrap();
        state.begun += 1;
        self.state.1.notify_all();
        let mut state = self.state.1.wait_while(state, |state| state.held).unwrap();
        if let Some(kind) = state.failing {
            return Err(kind.into());
        }
        for operation in operations {
            match operation {
                Operation::Append(entries) => state.entries.extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone()))),
                Operation::Truncate { range } => state.entries.retain(|index, _| !range.contains(index)),
                Operation::Purge { upto, .. } => state.entries.retain(|index, _| *index > upto.index),
                Operation::Vote(_) | Operation::Committed(_) => {}
            }
        }
        state.writes.push((operations.len(), durable));
        Ok(())
    }

    fn read(&self, range: Range<u64>, _byte_limit: usize) -> io::Result<Vec<Entry>> {
        let interruption = self.state.0.lock().unwrap().interruption.take();
        if let Some(happen) = interruption {
            happen();
        }
        let state = self.state.0.lock().unwrap();
        if let Some(index) = range.clone().find(|index| !state.entries.contains_key(index)) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("log entry {index} is missing")));
        }
        Ok(state.entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
