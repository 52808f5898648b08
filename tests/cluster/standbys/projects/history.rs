//! Checks the records that the writers of one volume have acknowledged.

use std::collections::BTreeSet;

#[derive(Debug, PartialEq)]
pub struct Record {
    /// The line in the volume's file, from 1. A writer continues after the lines that it finds.
    number: usize,
    /// A random ID for each start of the container.
    pub writer: String,
}

impl Record {
    pub fn parse(line: &str) -> Self {
        let (number, writer) = line.split_once(' ').expect("two words");
        Self { number: number.parse().expect("a number"), writer: writer.to_owned() }
    }
}

#[derive(Default)]
pub struct History {
    /// The number of records that were added.
    pub length: usize,
    writers: BTreeSet<String>,
    /// The records that the volume must have.
    kept: Vec<Record>,
    /// The number of the last record that the standby is known to have. Without it, no record may be lost.
    last_copied: Option<usize>,
}

impl History {
    pub fn add(&mut self, project: &str, record: Record) {
        let is_new_writer = self.writers.insert(record.writer.clone());
        if let Some(last) = self.kept.last() {
            assert!(is_new_writer || record.writer == last.writer, "{project} had two writers: {record:?} follows {last:?}");
            assert!(record.number > 1, "{project} started empty: {record:?} follows {last:?}");
            let last_required = self.last_copied.unwrap_or(last.number);
            assert!(record.number > last_required, "{project} lost record {last_required}: {record:?} follows {last:?}");
        }
        self.kept.retain(|earlier| earlier.number < record.number);
        self.kept.push(record);
        self.length += 1;
    }

    pub fn allow_loss_of_later_records(&mut self) {
        self.last_copied = self.kept.last().map(|record| record.number);
    }

    pub fn forbid_loss(&mut self) {
        self.last_copied = None;
    }

    /// Compares the history with the content of the volume's file.
    pub fn check_stored(&self, project: &str, content: &str) {
        let lines: Vec<&str> = content.lines().collect();
        for record in &self.kept {
            let stored = lines.get(record.number - 1).copied().map(Record::parse);
            assert_eq!(stored.as_ref(), Some(record), "the volume of {project} lacks a record");
        }
    }
}
