//! File format of a snapshot.
//!
//! ```text
//! magic "pannsnap"  format u16  meta length u32  meta (envelope)  data length u64  data crc32c u32  data      integers little-endian
//! ```
//!
//! The data is encoded by [`pannier_state::snapshot`]. The checksum covers all of it, so that a file cut between two rows is noticed too.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::records::SnapshotMetaRecord;
use super::types::SnapshotMeta;
use pannier_codec::CodecError;

const MAGIC: &[u8; 8] = b"pannsnap";
const FORMAT: u16 = 1;

/// Length of magic, format and meta length.
const HEAD: usize = 8 + 2 + 4;

/// Size of the write buffer.
const WRITE: usize = 256 * 1024;

/// Why a snapshot file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum SnapshotFileError {
    #[error("it has snapshot format {found}, this build reads up to {FORMAT}: it was written by a newer pannier")]
    TooNew { found: u16 },
    #[error("it is not a snapshot")]
    WrongMagic,
    #[error("it is cut short")]
    Truncated,
    #[error("its data fails the checksum")]
    Damaged,
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl SnapshotFileError {
    /// Whether the file is intact, but written by a newer build.
    pub(super) fn is_too_new(&self) -> bool {
        matches!(self, Self::TooNew { .. } | Self::Codec(CodecError::TooNew { .. }))
    }
}

/// An open snapshot file. It stays readable after its name is removed, so a slow transfer can finish.
#[derive(Clone, Debug)]
pub(super) struct SnapshotFile {
    pub path: PathBuf,
    file: Arc<File>,
}

/// The contents of a snapshot file whose checksum was verified.
pub(super) struct SnapshotContents {
    pub meta: SnapshotMeta,
    bytes: Vec<u8>,
    data_at: usize,
}

impl SnapshotContents {
    /// The encoded state.
    pub(super) fn data(&self) -> &[u8] {
        &self.bytes[self.data_at..]
    }
}

impl SnapshotFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), file: Arc::new(File::open(path)?) })
    }

    /// Reads only the metadata; the data is not checked. Blocks.
    pub(super) fn read_meta(&self) -> Result<SnapshotMeta, SnapshotFileError> {
        let mut head = vec![0; HEAD];
        self.file.read_exact_at(&mut head, 0)?;
        let meta_length = parse_head(&mut head.as_slice())?;
        let available = self.file.metadata()?.len().saturating_sub(HEAD as u64);
        if meta_length as u64 > available {
            return Err(SnapshotFileError::Truncated);
        }
        let mut meta = vec![0; meta_length];
        self.file.read_exact_at(&mut meta, HEAD as u64)?;
        Ok(pannier_codec::decode::<SnapshotMetaRecord>(&meta)?.try_into()?)
    }

    /// File size in bytes. Blocks.
    pub(super) fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Reads at most `limit` bytes from `offset`; returns no bytes at the end of the file. Blocks.
    pub(super) fn read_piece(&self, offset: u64, limit: usize) -> io::Result<Bytes> {
        let mut piece = vec![0; limit];
        let length = self.file.read_at(&mut piece, offset)?;
        piece.truncate(length);
        Ok(piece.into())
    }

    /// Reads the whole file and verifies its checksum. Blocks.
    pub(super) fn read(&self) -> Result<SnapshotContents, SnapshotFileError> {
        let length = usize::try_from(self.file.metadata()?.len()).map_err(|_| SnapshotFileError::Truncated)?;
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, 0)?;
        parse(bytes)
    }
}

/// Writes a snapshot whose data comes in `pieces`.
pub(super) fn write<P: AsRef<[u8]>>(
    file: &File,
    meta: &SnapshotMeta,
    pieces: impl IntoIterator<Item = Result<P, CodecError>>,
) -> Result<(), SnapshotFileError> {
    let meta = pannier_codec::encode(&SnapshotMetaRecord::from(meta))?;
    let meta_length = u32::try_from(meta.len()).map_err(|_| CodecError::Unencodable("membership is larger than 4 GiB".to_owned()))?;
    let mut out = BufWriter::with_capacity(WRITE, file);
    out.write_all(MAGIC)?;
    out.write_all(&FORMAT.to_le_bytes())?;
    out.write_all(&meta_length.to_le_bytes())?;
    out.write_all(&meta)?;
    // A placeholder: length and checksum are known only after the data is written.
    let summary_at = (HEAD + meta.len()) as u64;
    out.write_all(&summary(0, 0))?;
    let (mut length, mut checksum) = (0, 0);
    for piece in pieces {
        let piece = piece?;
        let piece = piece.as_ref();
        length += piece.len() as u64;
        checksum = crc32c::crc32c_append(checksum, piece);
        out.write_all(piece)?;
    }
    out.flush()?;
    file.write_all_at(&summary(length, checksum), summary_at)?;
    Ok(())
}

/// Length and checksum of the data.
fn summary(length: u64, checksum: u32) -> Vec<u8> {
    [length.to_le_bytes().as_slice(), &checksum.to_le_bytes()].concat()
}

fn parse(bytes: Vec<u8>) -> Result<SnapshotContents, SnapshotFileError> {
    let mut rest = bytes.as_slice();
    let meta_length = parse_head(&mut rest)?;
    let (meta, mut rest) = rest.split_at_checked(meta_length).ok_or(SnapshotFileError::Truncated)?;
    let meta = SnapshotMeta::try_from(pannier_codec::decode::<SnapshotMetaRecord>(meta)?)?;
    let data_length = u64::from_le_bytes(take(&mut rest)?);
    let checksum = u32::from_le_bytes(take(&mut rest)?);
    if rest.len() as u64 != data_length {
        return Err(SnapshotFileError::Truncated);
    }
    if crc32c::crc32c(rest) != checksum {
        return Err(SnapshotFileError::Damaged);
    }
    let data_at = bytes.len() - rest.len();
    Ok(SnapshotContents { meta, data_at, bytes })
}

/// Checks magic and format. Returns the length of the metadata.
fn parse_head(rest: &mut &[u8]) -> Result<usize, SnapshotFileError> {
    if take::<8>(rest)? != *MAGIC {
        return Err(SnapshotFileError::WrongMagic);
    }
    let found = u16::from_le_bytes(take(rest)?);
    if found > FORMAT {
        return Err(SnapshotFileError::TooNew { found });
    }
    Ok(u32::from_le_bytes(take(rest)?) as usize)
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], SnapshotFileError> {
    let (head, tail) = rest.split_first_chunk::<N>().ok_or(SnapshotFileError::Truncated)?;
    *rest = tail;
    Ok(*head)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_damaged_byte_and_every_cut_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("1-1.snap");
        write(&File::create(&path).unwrap(), &SnapshotMeta::default(), [Ok(b"st".as_slice()), Ok(b"ate")]).unwrap();
        let contents = SnapshotFile::open(&path).unwrap().read().unwrap();
        assert_eq!((contents.meta.clone(), contents.data()), (SnapshotMeta::default(), b"state".as_slice()));
        assert_eq!(SnapshotFile::open(&path).unwrap().read_meta().unwrap(), contents.meta);
        let whole = std::fs::read(&path).unwrap();
        for position in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[position] ^= 0x40;
            assert!(parse(damaged).is_err(), "byte {position}");
            assert!(parse(whole[..position].to_vec()).is_err(), "length {position}");
        }
    }
}
