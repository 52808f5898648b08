//! Copies blobs into new packs. They stay encrypted.
//!
//! A pack is: the blobs, the encrypted header, and the header's length. The header has an entry for each blob: its type (one byte), its
//! length, its uncompressed length if it is compressed, and its ID. Lengths have four bytes, little-endian.

use rustic_core::repofile::{BlobType, IndexBlob, IndexPack};

use crate::error::Result;
use crate::reader::{Reader, UsedBlobs};
use crate::repository::{PACK_BYTES, Repository};
use crate::store::Kind;

const HEADER_ENTRY_BYTES: u64 = 41;
/// The header's nonce, MAC and length.
const HEADER_BYTES: u64 = 36;
/// restic limits the size of a header.
const MAX_BLOBS: usize = 10_000;

#[derive(Default)]
struct NewPack {
    content: Vec<u8>,
    blobs: Vec<IndexBlob>,
}

impl NewPack {
    fn save(self, repository: &Repository) -> Result<IndexPack> {
        let Self { mut content, blobs } = self;
        let mut header = Vec::new();
        for blob in &blobs {
            let uncompressed = blob.location.uncompressed_length;
            header.push(u8::from(blob.tpe == BlobType::Tree) + 2 * u8::from(uncompressed.is_some()));
            header.extend(blob.location.length.to_le_bytes());
            header.extend(uncompressed.into_iter().flat_map(|length| length.get().to_le_bytes()));
            header.extend(hex::decode(blob.id.to_hex().as_str()).expect("`Id` shows its bytes only as hex digits"));
        }
        let header = repository.key.encrypt(&header);
        content.extend_from_slice(&header);
        content.extend((header.len() as u32).to_le_bytes());
        Ok(IndexPack { id: repository.store.save(Kind::Pack, content)?.into(), blobs, time: None, size: None })
    }
}

/// The largest size that a pack with these blobs can have.
pub fn size(blobs: &[IndexBlob]) -> u64 {
    blobs.iter().map(|blob| u64::from(blob.location.length) + HEADER_ENTRY_BYTES).sum::<u64>() + HEADER_BYTES
}

pub fn copy(repository: &Repository, reader: &Reader, packs: UsedBlobs) -> Result<Vec<IndexPack>> {
    let mut saved = Vec::new();
    // Trees and data have separate packs.
    let mut open = [NewPack::default(), NewPack::default()];
    for (pack, blobs) in packs {
        let old = reader.pack(&pack)?;
        for mut blob in blobs {
            let content = old.get(blob.location.offset as usize..).and_then(|rest| rest.get(..blob.location.length as usize));
            let content = content.ok_or_else(|| Kind::Pack.damaged(&pack, "is too short"))?;
            let new = &mut open[usize::from(blob.tpe == BlobType::Tree)];
            blob.location.offset = new.content.len() as u32;
            new.content.extend_from_slice(content);
            new.blobs.push(blob);
            if new.content.len() >= PACK_BYTES as usize || new.blobs.len() >= MAX_BLOBS {
                saved.push(std::mem::take(new).save(repository)?);
            }
        }
    }
    for new in open.into_iter().filter(|new| !new.blobs.is_empty()) {
        saved.push(new.save(repository)?);
    }
    Ok(saved)
}
