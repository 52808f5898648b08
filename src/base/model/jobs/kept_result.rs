//! The servers' copies of results.
//!
//! All copies form one sequence of bytes, in the order in which they were made, and a record names its copy by the offset in it. A pack
//! is a file with a stretch of that sequence. So packs can be merged, shortened and deleted without a change of any record.

use serde::{Deserialize, Serialize};

use crate::run::{BatchItem, RunRecord, RunTask};
use crate::{AllocId, JobKey, NodeId, Text};
use pannier_util::clock::Timestamp;
use pannier_util::file_id::{FileId, HashedFile};

/// The format level that added the copies, and the deletion of runs.
pub const SINCE: u32 = 18;

/// A pack begins with this many random bytes. No two packs are then the same file, so one can be deleted as soon as its row is gone.
pub const PACK_HEADER_BYTES: u64 = 16;

/// The bytes from `start` up to `end`, without the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ByteSpan {
    pub start: u64,
    pub end: u64,
}

/// A result that the leader has found on its node. The copy has the copied parts one after the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptResult {
    pub offset: u64,
    pub stdout: KeptPart,
    pub stderr: KeptPart,
    /// A tar archive, or no bytes if there are no files.
    pub files: KeptPart,
    pub is_stdout_cut: bool,
    pub is_stderr_cut: bool,
    /// Of the copy.
    pub digest: FileId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptPart {
    pub bytes: u64,
    /// Otherwise only the node has it.
    pub is_copied: bool,
}

/// Why the servers get no copy of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotCopied {
    /// The servers had no room, or the node has left the cluster.
    OnNode,
    /// The node has not kept the output as a result, or it must end with its allocation.
    InLogs,
    /// The node has lost a part.
    Gone,
}

/// How the wait for a copy ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyOutcome {
    Kept(KeptResult),
    NotCopied(NotCopied),
}

/// The result of an ended run. The order keeps those of a batch together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResultSource {
    pub item: Option<BatchItem>,
    pub run: JobKey,
    pub start_index: u64,
    pub node: NodeId,
    pub allocation: AllocId,
    pub task: Text,
}

/// A file with copies of results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultPack {
    /// The bytes of earlier packs are before this offset, and its own are not.
    pub start: u64,
    /// What the file has after its header, in order. Deleted copies leave gaps.
    pub spans: Vec<ByteSpan>,
    pub file: HashedFile,
    /// The time of its newest copy.
    pub copied_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
}

impl ByteSpan {
    pub fn bytes(self) -> u64 {
        self.end - self.start
    }

    pub fn is_empty(self) -> bool {
        self.start == self.end
    }
}

impl KeptPart {
    pub fn copied_bytes(self) -> u64 {
        if self.is_copied { self.bytes } else { 0 }
    }
}

impl KeptResult {
    /// The bytes of all three parts.
    pub fn size(&self) -> u64 {
        self.parts().iter().map(|part| part.bytes).sum()
    }

    /// Of stdout, stderr and the archive of the files, one after the other. Empty unless all were copied.
    pub fn sha256(&self) -> String {
        if self.is_whole() { self.digest.to_string() } else { String::new() }
    }

    pub fn files_size(&self) -> u64 {
        self.files.bytes
    }

    /// Whether all parts were copied. The copy may have been deleted since.
    pub fn is_whole(&self) -> bool {
        self.parts().iter().all(|part| part.is_copied)
    }

    /// Where the copy lies.
    pub fn span(&self) -> ByteSpan {
        let bytes: u64 = self.parts().iter().map(|part| part.copied_bytes()).sum();
        ByteSpan { start: self.offset, end: self.offset + bytes }
    }

    fn parts(&self) -> [KeptPart; 3] {
        [self.stdout, self.stderr, self.files]
    }
}

impl ResultSource {
    /// `None` if the task that stands for the run has not started.
    pub fn new(run: &JobKey, start_index: u64, item: Option<&BatchItem>, tasks: &[RunTask]) -> Option<Self> {
        let task = tasks.first().filter(|task| task.started_at.is_some())?;
        Some(Self {
            item: item.cloned(),
            run: run.clone(),
            start_index,
            node: task.node,
            allocation: task.allocation,
            task: task.task.clone(),
        })
    }

    /// Comes before all results of the batch.
    pub fn before_batch(batch: &Text) -> Self {
        let item = Some(BatchItem { batch: batch.clone(), position: 0, attempt: 0 });
        Self { item, run: JobKey::new("", ""), start_index: 0, node: NodeId(0), allocation: AllocId(0), task: Text::default() }
    }
}

impl RunRecord {
    /// `None` if the run has no result, or none yet.
    pub fn result_source(&self) -> Option<ResultSource> {
        if !self.status.has_ended() {
            return None;
        }
        ResultSource::new(&self.key, self.start_index, self.spec.batch.as_ref(), &self.tasks)
    }
}

impl CopyOutcome {
    /// The fields `result` and `not_copied` of a record.
    pub fn into_fields(self) -> (Option<KeptResult>, Option<NotCopied>) {
        match self {
            Self::Kept(result) => (Some(result), None),
            Self::NotCopied(reason) => (None, Some(reason)),
        }
    }
}

impl ResultPack {
    /// Where the file has these bytes. `None` unless it has all of them.
    pub fn locate(&self, wanted: ByteSpan) -> Option<ByteSpan> {
        let mut position = PACK_HEADER_BYTES;
        for span in &self.spans {
            if span.start <= wanted.start && wanted.end <= span.end {
                let start = position + (wanted.start - span.start);
                return Some(ByteSpan { start, end: start + wanted.bytes() });
            }
            position += span.bytes();
        }
        None
    }

    /// The spans that remain without the `deleted` ones, which are in order.
    pub fn spans_without(&self, deleted: &[ByteSpan]) -> Vec<ByteSpan> {
        let mut remaining = Vec::new();
        for span in &self.spans {
            let mut start = span.start;
            for gap in deleted.iter().filter(|gap| span.start <= gap.start && gap.end <= span.end) {
                if start < gap.start {
                    remaining.push(ByteSpan { start, end: gap.start });
                }
                start = start.max(gap.end);
            }
            if start < span.end {
                remaining.push(ByteSpan { start, end: span.end });
            }
        }
        remaining
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(start: u64, end: u64) -> ByteSpan {
        ByteSpan { start, end }
    }

    #[test]
    fn a_copy_is_found_after_the_gaps_before_it() {
        let file = HashedFile { id: FileId([0; 32]), bytes: 0 };
        let mut pack = ResultPack { start: 10, spans: vec![span(10, 30)], file, copied_at: Timestamp(0), create_index: 0, modify_index: 0 };
        pack.spans = pack.spans_without(&[span(10, 12), span(15, 20), span(20, 22)]);
        assert_eq!(pack.spans, [span(12, 15), span(22, 30)]);
        assert_eq!(pack.locate(span(24, 30)), Some(span(PACK_HEADER_BYTES + 5, PACK_HEADER_BYTES + 11)));
        assert_eq!(pack.locate(span(15, 20)), None);
    }
}
