//! The result of the unpacking process.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::PathBuf;

use crate::error::LayerSize;
use pannier_download::digest::Digest;

#[derive(Debug, PartialEq, Eq)]
pub enum Report {
    Unpacked {
        /// The digest of the uncompressed layer, called `diff_id` in images.
        digest: Digest,
        /// Absolute paths of directories that the layer needs but has no entries for.
        implied: BTreeSet<PathBuf>,
        /// Absolute paths of hard links whose targets are not in the layer, with those targets.
        lower_links: BTreeMap<PathBuf, PathBuf>,
    },
    /// Why the layer is invalid.
    Invalid(String),
    /// The layer does not fit above the floor of the disk.
    NoRoom(LayerSize),
    /// Why this node cannot unpack the layer.
    Failed(String),
}

const UNPACKED: &str = "unpacked ";
const INVALID: &str = "invalid ";
const NO_ROOM: &str = "no-room ";
const FAILED: &str = "failed ";

impl Report {
    /// The format is a line, then paths, each terminated by a NUL: the directories, an empty path, and the links with their targets.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Unpacked { digest, implied, lower_links } => {
                let mut bytes = format!("{UNPACKED}{digest}\n").into_bytes();
                let separator = PathBuf::new();
                for path in implied.iter().chain([&separator]).chain(lower_links.iter().flat_map(|(link, target)| [link, target])) {
                    bytes.extend_from_slice(path.as_os_str().as_bytes());
                    bytes.push(0);
                }
                bytes
            }
            Self::Invalid(reason) => format!("{INVALID}{}\n", reason.replace('\n', " ")).into_bytes(),
            Self::NoRoom(LayerSize { bytes, entries }) => format!("{NO_ROOM}{bytes} {entries}\n").into_bytes(),
            Self::Failed(reason) => format!("{FAILED}{}\n", reason.replace('\n', " ")).into_bytes(),
        }
    }

    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let end = bytes.iter().position(|byte| *byte == b'\n')?;
        let line = std::str::from_utf8(&bytes[..end]).ok()?;
        if let Some(reason) = line.strip_prefix(FAILED) {
            return Some(Self::Failed(reason.to_owned()));
        }
        if let Some(size) = line.strip_prefix(NO_ROOM) {
            let (bytes, entries) = size.split_once(' ')?;
            return Some(Self::NoRoom(LayerSize { bytes: bytes.parse().ok()?, entries: entries.parse().ok()? }));
        }
        if let Some(reason) = line.strip_prefix(INVALID) {
            return Some(Self::Invalid(reason.to_owned()));
        }
        let digest = line.strip_prefix(UNPACKED)?.parse().ok()?;
        let mut paths = bytes[end + 1..].split(|byte| *byte == 0).map(|path| PathBuf::from(OsString::from_vec(path.to_vec())));
        let implied = paths.by_ref().take_while(|path| !path.as_os_str().is_empty()).collect();
        let lower_links = std::iter::from_fn(|| paths.next().zip(paths.next())).collect();
        Some(Self::Unpacked { digest, implied, lower_links })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_as_it_was_written() {
        let odd = PathBuf::from(OsString::from_vec(b"/a\n\xff".to_vec()));
        for report in [
            Report::Unpacked {
                digest: Digest::of(b"x"),
                implied: BTreeSet::from([PathBuf::from("/"), odd.clone()]),
                lower_links: BTreeMap::from([(odd, "/b".into())]),
            },
            Report::Unpacked { digest: Digest::of(b""), implied: BTreeSet::new(), lower_links: BTreeMap::new() },
            Report::Invalid("a\"b".to_owned()),
            Report::NoRoom(LayerSize { bytes: 7, entries: 2 }),
            Report::Failed("no space".to_owned()),
        ] {
            assert_eq!(Report::parse(&report.to_bytes()), Some(report));
        }
        assert_eq!(Report::parse(b"thread 'main' panicked\n"), None);
    }
}
