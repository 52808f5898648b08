//! The results of runs, as a server reads them from a node.
//!
//! A result has three parts: the two streams of a task's last start, and the result directory of its allocation as a tar archive.

use serde::{Deserialize, Serialize};

use crate::{AllocId, NodeId, Text};

/// A result has this much of each stream. The logs have the rest.
pub const MAX_STREAM_BYTES: u64 = 1 << 20;

/// The budget of the servers' copy of a result.
pub const COPY_BUDGET: u64 = 1 << 20;

/// The budget that both streams always fit into.
pub const OUTPUT_BUDGET: u64 = 2 * MAX_STREAM_BYTES;

/// The limits of a node's response: the bytes of all included parts, and the number of results.
pub const MAX_RESPONSE_BYTES: u64 = 8 << 20;
pub const MAX_RESULTS: usize = 1000;

/// The node answers the beginning of `wanted` in its order: as much as a response holds, and at least one entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultRequest {
    /// The bytes of each result's included parts; see [`ResultParts::within`]. At most [`MAX_RESPONSE_BYTES`] count.
    pub budget: u64,
    pub wanted: Vec<WantedResult>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedResult {
    pub allocation: AllocId,
    /// A task that has started.
    pub task: Text,
    /// Without this, the node neither reads nor checks the result directory.
    pub wants_files: bool,
}

/// What a node has of the wanted parts of a result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeResult {
    Found(ResultParts),
    /// A part has expired or was deleted, or the node has never had it.
    Gone,
    /// A part differs from what the run has written. The text says how.
    Damaged(String),
    /// A task of the allocation runs, or will start again.
    NotEnded,
    /// The node cannot read a part now. A later request may succeed.
    Unreadable(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultParts {
    pub stdout: ResultPart,
    pub stderr: ResultPart,
    /// `None`: the result directory is empty, or was not wanted.
    pub files: Option<ResultPart>,
    /// The task has written more than the part has.
    pub is_stdout_cut: bool,
    pub is_stderr_cut: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResultPart {
    Included(#[serde(with = "whole")] Vec<u8>),
    /// It does not fit into the budget. The size of files may lack the headers of their archive.
    LeftOut {
        bytes: u64,
    },
}

/// The two streams of a result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunOutput {
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
    pub is_stdout_cut: bool,
    pub is_stderr_cut: bool,
    /// Why `stderr` is unknown, if the servers have only a copy of `stdout`.
    pub stderr_error: Option<ResultError>,
}

/// Why a server cannot read a part of a result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResultError {
    /// The node ran a release before 0.18, or has not kept the output as a result.
    #[error("the output is only in the logs of the run")]
    OnlyInLogs,
    #[error("the run's node {} does not answer, and only it has the result; wait for the node, or repeat the run", .0.short())]
    NodeAway(NodeId),
    #[error("the result has expired or was deleted; repeat the run")]
    Gone,
    #[error("{0}")]
    Damaged(String),
    #[error("the run's node is still stopping its tasks; try again")]
    NotEnded,
    #[error("the run's node cannot read the result: {0}; try again")]
    Unreadable(String),
}

impl NodeResult {
    pub fn included_bytes(&self) -> u64 {
        match self {
            Self::Found(parts) => parts.all().map(ResultPart::included_bytes).sum(),
            Self::Gone | Self::Damaged(_) | Self::NotEnded | Self::Unreadable(_) => 0,
        }
    }
}

impl ResultParts {
    /// In the order stdout, stderr, files.
    pub fn all(&self) -> impl Iterator<Item = &ResultPart> {
        [&self.stdout, &self.stderr].into_iter().chain(&self.files)
    }

    /// Keeps the parts in their order while they fit into `budget` together. An empty part is never left out.
    pub fn within(mut self, budget: u64) -> Self {
        let mut total: u64 = 0;
        for part in [&mut self.stdout, &mut self.stderr].into_iter().chain(&mut self.files) {
            let bytes = part.bytes();
            total = total.saturating_add(bytes);
            if total > budget && bytes > 0 {
                *part = ResultPart::LeftOut { bytes };
            }
        }
        self
    }
}

impl ResultPart {
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Included(content) => content.len() as u64,
            Self::LeftOut { bytes } => *bytes,
        }
    }

    fn included_bytes(&self) -> u64 {
        match self {
            Self::Included(content) => content.len() as u64,
            Self::LeftOut { .. } => 0,
        }
    }
}

/// Encodes bytes in one piece. Serde would handle each byte of a vector by itself.
mod whole {
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        <&'de [u8]>::deserialize(deserializer).map(<[u8]>::to_vec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn included(sizes: [usize; 3], budget: u64) -> Vec<bool> {
        let [stdout, stderr, files] = sizes.map(|size| ResultPart::Included(vec![0; size]));
        let parts = ResultParts { stdout, stderr, files: Some(files), is_stdout_cut: false, is_stderr_cut: false }.within(budget);
        assert_eq!(parts.all().map(ResultPart::bytes).collect::<Vec<u64>>(), sizes.map(|size| size as u64));
        parts.all().map(|part| matches!(part, ResultPart::Included(_))).collect()
    }

    #[test]
    fn parts_are_included_in_order_while_they_fit_together() {
        assert_eq!(included([4, 3, 3], 10), [true, true, true]);
        assert_eq!(included([4, 3, 4], 10), [true, true, false]);
        assert_eq!(included([4, 7, 1], 10), [true, false, false]);
        assert_eq!(included([11, 0, 1], 10), [false, true, false]);
    }
}
