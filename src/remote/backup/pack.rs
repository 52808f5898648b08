//! The format of packs.
//!
//! A pack is: the blobs, the encrypted header, and the header's length. The header has an entry for each blob: its type (one byte), its
//! length, its uncompressed length if it is compressed, and its ID. Lengths have four bytes, little-endian.

use rustic_core::repofile::{BlobType, IndexBlob, IndexPack};
use serde_json::json;

use crate::error::Result;
use crate::key::Key;
use crate::repository::{PACK_BYTES, Repository};
use crate::store::Kind;

const HEADER_ENTRY_BYTES: u64 = 41;
/// The header's nonce, MAC and length.
const HEADER_BYTES: u64 = 36;
/// restic limits the size of a header.
const MAX_BLOBS: usize = 10_000;

#[derive(Default)]
pub struct NewPack {
    content: Vec<u8>,
    blobs: Vec<IndexBlob>,
}

impl NewPack {
    pub fn add(&mut self, mut blob: IndexBlob, encrypted: &[u8]) {
        blob.location.offset = self.content.len() as u32;
        self.content.extend_from_slice(encrypted);
        self.blobs.push(blob);
    }

    pub fn is_empty(&self) -> bool {
        self.blobs.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.content.len() >= PACK_BYTES as usize || self.blobs.len() >= MAX_BLOBS
    }

    pub fn save(self, repository: &Repository) -> Result<IndexPack> {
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

/// The encrypted blob. `None`: the pack is too short.
pub fn content_of<'a>(pack: &'a [u8], blob: &IndexBlob) -> Option<&'a [u8]> {
    pack.get(blob.location.offset as usize..)?.get(..blob.location.length as usize)
}

/// The blobs that the header names. `None`: it is damaged.
pub fn read_header(key: &Key, pack: &[u8]) -> Option<Vec<IndexBlob>> {
    let (rest, length) = pack.split_last_chunk()?;
    let header = key.decrypt(&rest[rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?..])?;
    let take_length = |entries: &mut &[u8]| Some(u32::from_le_bytes(entries.split_off(..4)?.try_into().ok()?));
    let (mut entries, mut blobs, mut offset) = (&header[..], Vec::new(), 0u32);
    while let Some(flags) = entries.split_off_first() {
        let kind = if flags & 1 == 0 { BlobType::Data } else { BlobType::Tree };
        let length = take_length(&mut entries)?;
        let uncompressed = if flags & 2 == 0 { None } else { Some(take_length(&mut entries)?) };
        let id = hex::encode(entries.split_off(..32)?);
        // `rustic_core` does not export the type of a blob's location.
        let blob = json!({"id": id, "type": kind, "offset": offset, "length": length, "uncompressed_length": uncompressed});
        blobs.push(serde_json::from_slice(&crate::key::json(&blob)).ok()?);
        offset = offset.checked_add(length)?;
    }
    Some(blobs)
}
