//! Writes and reads the files of packs.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use crate::Server;
use crate::stored_files::FileError;
use pannier_model::kept_result::{ByteSpan, KeptPart, KeptResult, PACK_HEADER_BYTES, ResultPack};
use pannier_model::run_result::{ResultPart, ResultParts};
use pannier_util::file_id::{FileId, HashedFile};
use pannier_util::random::random_u128;

/// A pack is full at this size. A deletion rewrites whole packs, so they are small.
pub(super) const FULL_PACK_BYTES: u64 = 8 << 20;

/// How long a server waits for a pack from another one.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The content of a new pack.
pub(super) struct PackWriter(Vec<u8>);

impl PackWriter {
    pub fn new() -> Self {
        let header: [u8; PACK_HEADER_BYTES as usize] = random_u128().to_le_bytes();
        Self(header.to_vec())
    }

    /// Without the header.
    pub fn bytes(&self) -> u64 {
        self.0.len() as u64 - PACK_HEADER_BYTES
    }

    /// The offset in the description counts from the first copy of this pack.
    pub fn add_result(&mut self, parts: &ResultParts) -> KeptResult {
        let offset = self.bytes();
        let first = self.0.len();
        let stdout = self.add_part(&parts.stdout);
        let stderr = self.add_part(&parts.stderr);
        let files = parts.files.as_ref().map_or(KeptPart { bytes: 0, is_copied: true }, |part| self.add_part(part));
        let digest = digest_of(&self.0[first..]);
        KeptResult { offset, stdout, stderr, files, is_stdout_cut: parts.is_stdout_cut, is_stderr_cut: parts.is_stderr_cut, digest }
    }

    fn add_part(&mut self, part: &ResultPart) -> KeptPart {
        if let ResultPart::Included(content) = part {
            self.0.extend_from_slice(content);
        }
        KeptPart { bytes: part.bytes(), is_copied: matches!(part, ResultPart::Included(_)) }
    }

    /// Adds these `spans` of another pack.
    pub async fn add_from(&mut self, server: &Server, pack: &ResultPack, spans: &[ByteSpan]) -> Result<(), FileError> {
        let content = server.read_pack(pack).await?;
        for span in spans {
            let bytes = pack.locate(*span).and_then(|place| slice(&content, place));
            self.0.extend_from_slice(bytes.ok_or(FileError::Missing(pack.file.id))?);
        }
        Ok(())
    }

    pub async fn store(self, server: &Server) -> Result<HashedFile, FileError> {
        let content = Bytes::from(self.0);
        let stored = Box::pin(server.store_file(content.clone())).await;
        if stored.is_err() {
            // Each attempt makes another file. During their grace they could fill the disk, and push out the packs that are needed.
            server.files.remove(BTreeSet::from([digest_of(&content)])).await?;
        }
        stored
    }
}

impl Server {
    /// Verifies the whole file, and fetches it if it is missing or damaged here.
    pub(super) async fn read_pack(&self, pack: &ResultPack) -> Result<Vec<u8>, FileError> {
        Box::pin(self.read_file(pack.file, Instant::now() + FETCH_TIMEOUT)).await
    }
}

pub(super) fn digest_of(bytes: &[u8]) -> FileId {
    FileId(Sha256::digest(bytes).into())
}

pub(super) fn slice(content: &[u8], span: ByteSpan) -> Option<&[u8]> {
    content.get(usize::try_from(span.start).ok()?..usize::try_from(span.end).ok()?)
}
