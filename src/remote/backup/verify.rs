//! Checks that the backups can be restored.

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::lock::Access;
use crate::progress::Progress;
use crate::reader::Reader;
use crate::repository::Repository;
use crate::snapshot::Missing;
use crate::store::Kind;

/// Part `round % parts` of the data. So `parts` consecutive rounds read everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub round: u64,
    pub parts: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    pub snapshots: u64,
    pub read_bytes: u64,
}

impl Repository {
    /// Fails unless the index and the packs have all that this backup needs. It reads only the trees.
    pub fn check_snapshot(&self, id: &str, progress: &Progress) -> Result<()> {
        Reader::new(self, &self.backend(progress))?.used_blobs(&[self.find_snapshot(id)?.tree]).map(drop)
    }

    /// Checks all snapshots, trees and index files and the sizes of all packs, and decrypts a share of the data.
    pub fn verify(&self, share: Share, progress: &Progress) -> Result<Verified> {
        let _lock = self.lock(Access::Shared)?;
        // A concurrent backup writes packs, index and snapshot in this order, so they are listed in the reverse one.
        let roots: Vec<_> = self.snapshot_files(Missing::Skip)?.complete()?.iter().map(|snapshot| snapshot.tree).collect();
        let index_files = self.store.list(Kind::Index)?;
        let reader = Reader::new(self, &self.backend(progress))?;
        let mut used = reader.used_blobs(&roots)?;
        let sizes = reader.pack_sizes()?;
        for (id, _) in index_files {
            for pack in reader.index_file(id)?.packs {
                if *sizes.get(&*pack.id).ok_or_else(|| Kind::Pack.missing(&pack.id))? != u64::from(pack.pack_size()) {
                    return Err(Kind::Pack.damaged(&pack.id, "has the wrong size"));
                }
            }
        }

        let parts = u64::from(share.parts.max(1));
        used.retain(|pack, _| u64::from(pack.as_u32()) % parts == share.round % parts);
        let read_bytes = used.keys().filter_map(|pack| sizes.get(pack)).sum();
        progress.start(read_bytes);
        for (pack, blobs) in used {
            let content = reader.pack(&pack)?;
            let size = content.len() as u64;
            reader.backend.cache(pack, 0, content);
            for blob in blobs {
                reader.blob(blob.tpe, *blob.id)?;
            }
            progress.add(1, size);
        }
        Ok(Verified { snapshots: roots.len() as u64, read_bytes })
    }
}
