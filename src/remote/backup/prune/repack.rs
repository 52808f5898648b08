//! Copies blobs into new packs. They stay encrypted.

use rustic_core::repofile::{BlobType, IndexPack};

use crate::error::Result;
use crate::pack::{self, NewPack};
use crate::reader::{Reader, UsedBlobs};
use crate::repository::Repository;
use crate::store::Kind;

pub fn copy(repository: &Repository, reader: &Reader, packs: UsedBlobs) -> Result<Vec<IndexPack>> {
    let mut saved = Vec::new();
    // Trees and data have separate packs.
    let mut open = [NewPack::default(), NewPack::default()];
    for (pack, blobs) in packs {
        let old = reader.pack(&pack)?;
        for blob in blobs {
            let content = pack::content_of(&old, &blob).ok_or_else(|| Kind::Pack.damaged(&pack, "is too short"))?;
            let new = &mut open[usize::from(blob.tpe == BlobType::Tree)];
            new.add(blob, content);
            if new.is_full() {
                saved.push(std::mem::take(new).save(repository)?);
            }
        }
    }
    for new in open.into_iter().filter(|new| !new.is_empty()) {
        saved.push(new.save(repository)?);
    }
    Ok(saved)
}
