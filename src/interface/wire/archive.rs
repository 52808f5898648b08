//! Snapshot archives: a gzipped tar with `meta.json`, `state.bin` and `SHA256SUMS`, as in Nomad. `state.bin` has pannier's own format.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";

/// Version of the layout.
const VERSION: u32 = 1;

/// The content of `meta.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ArchiveMeta {
    pub version: u32,
    /// `term-index-milliseconds`.
    #[serde(rename = "ID")]
    pub id: String,
    pub index: u64,
    pub term: u64,
    /// Size of the state in bytes.
    pub size: u64,
    /// RFC 3339.
    pub created: String,
    /// The release that wrote the archive.
    pub build: String,
}

/// Why an archive cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("it is no snapshot archive, or it is cut short: {0}")]
    Unreadable(#[from] std::io::Error),
    #[error("the archive lacks {0}")]
    Missing(&'static str),
    #[error("the archive is damaged: {0} does not match its checksum")]
    Damaged(String),
    #[error("the archive has layout {found}, this build reads up to {VERSION}: it was written by a newer pannier")]
    TooNew { found: u32 },
    #[error("the archive's metadata is invalid: {0}")]
    BadMeta(#[from] serde_json::Error),
}

/// Packs files into a gzipped tar.
pub fn bundle(files: &[(String, Vec<u8>)]) -> std::io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (name, contents) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(contents.len() as u64);
        header.set_mode(0o600);
        archive.append_data(&mut header, name, contents.as_slice())?;
    }
    archive.into_inner()?.finish()
}

/// Creates an archive. Blocks for a long time if the state is large.
pub fn pack(meta: &ArchiveMeta, state: &[u8]) -> Result<Vec<u8>, ArchiveError> {
    let meta = ArchiveMeta { version: VERSION, size: state.len() as u64, ..meta.clone() };
    let meta = serde_json::to_vec_pretty(&meta)?;
    let sums = format!("{}  {META}\n{}  {STATE}\n", hex::encode(Sha256::digest(&meta)), hex::encode(Sha256::digest(state)));
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (name, contents) in [(META, meta.as_slice()), (STATE, state), (SUMS, sums.as_bytes())] {
        let mut header = tar::Header::new_gnu();
        header.set_size(contents.len() as u64);
        header.set_mode(0o600);
        archive.append_data(&mut header, name, contents)?;
    }
    let mut compressed = archive.into_inner()?;
    compressed.flush()?;
    Ok(compressed.finish()?)
}

/// Reads an archive and verifies every file. Returns its metadata and the encoded state.
pub fn unpack(bytes: &[u8]) -> Result<(ArchiveMeta, Vec<u8>), ArchiveError> {
    let mut parts: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    let mut archive = tar::Archive::new(GzDecoder::new(bytes));
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.to_string_lossy().into_owned();
        let mut contents = Vec::new();
        entry.read_to_end(&mut contents)?;
        parts.insert(name, contents);
    }
    // gzip verifies its checksum only when the stream is read to the end.
    std::io::copy(&mut archive.into_inner(), &mut std::io::sink())?;
    let mut take = |name: &'static str| parts.remove(name).ok_or(ArchiveError::Missing(name));
    let (sums, meta, state) = (take(SUMS)?, take(META)?, take(STATE)?);
    let sums = String::from_utf8_lossy(&sums);
    for (name, contents) in [(META, &meta), (STATE, &state)] {
        let digest = hex::encode(Sha256::digest(contents));
        let is_listed = sums.lines().any(|line| line.split_once("  ") == Some((digest.as_str(), name)));
        if !is_listed {
            return Err(ArchiveError::Damaged(name.to_owned()));
        }
    }
    let meta: ArchiveMeta = serde_json::from_slice(&meta)?;
    if meta.version > VERSION {
        return Err(ArchiveError::TooNew { found: meta.version });
    }
    Ok((meta, state))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_packed_comes_out() {
        let meta = ArchiveMeta { id: "2-7-1".into(), index: 7, term: 2, ..ArchiveMeta::default() };
        let (found, state) = unpack(&pack(&meta, b"the state").unwrap()).unwrap();
        assert_eq!(state, b"the state");
        assert_eq!((found.version, found.size, found.index, found.id.as_str()), (VERSION, 9, 7, "2-7-1"));
    }

    #[test]
    fn a_damaged_byte_changes_nothing_or_is_noticed_and_so_is_every_cut() {
        let state: Vec<u8> = (0..600_u32).flat_map(|number| (number.wrapping_mul(2_654_435_761)).to_le_bytes()).collect();
        let archive = pack(&ArchiveMeta::default(), &state).unwrap();
        for position in 0..archive.len() {
            let mut damaged = archive.clone();
            damaged[position] ^= 0x40;
            // The same content can have several forms in gzip, and some header bytes have no effect.
            if let Ok((_, found)) = unpack(&damaged) {
                assert!(found == state, "byte {position}");
            }
            assert!(unpack(&archive[..position]).is_err(), "length {position}");
        }
    }

    #[test]
    fn an_archive_of_another_kind_is_refused_with_its_reason() {
        assert!(matches!(unpack(b"not gzip at all"), Err(ArchiveError::Unreadable(_))));
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let mut header = tar::Header::new_gnu();
        header.set_size(1);
        archive.append_data(&mut header, "other", b"x".as_slice()).unwrap();
        let bytes = archive.into_inner().unwrap().finish().unwrap();
        assert_eq!(unpack(&bytes).unwrap_err().to_string(), "the archive lacks SHA256SUMS");
    }
}
