//! Reads trees and blobs through the index, and finds the blobs that snapshots need.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use rustic_core::repofile::{BlobType, IndexBlob, IndexFile, IndexId, Tree};
use rustic_core::{DataId, Id, IndexedFullStatus, TreeId};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::backend::Backend;
use crate::error::{BackupError, Result};
use crate::repository::Repository;
use crate::store::{Kind, hash};

/// The needed blobs of each pack.
pub type UsedBlobs = HashMap<Id, Vec<IndexBlob>>;

/// The blobs that a tree names. Reading them is several times quicker than reading a whole [`Tree`].
#[derive(Deserialize)]
struct References {
    /// It may be `null`, but not missing.
    #[serde(deserialize_with = "Option::deserialize")]
    nodes: Option<Vec<NodeReferences>>,
}

#[derive(Deserialize)]
struct NodeReferences {
    name: String,
    r#type: String,
    subtree: Option<TreeId>,
    content: Option<Vec<DataId>>,
}

pub struct Reader {
    pub core: rustic_core::Repository<IndexedFullStatus>,
    pub backend: Arc<Backend>,
}

impl Reader {
    /// Loads the index as it is now.
    pub fn new(repository: &Repository, backend: &Arc<Backend>) -> Result<Self> {
        let core = repository.core(backend)?.to_indexed().map_err(|error| backend.explain(&error))?;
        Ok(Self { core, backend: backend.clone() })
    }

    pub fn index_file(&self, id: Id) -> Result<IndexFile> {
        self.core.get_file(&IndexId::from(id)).map_err(|error| self.backend.explain(&error))
    }

    /// The blob's pack, and its place there.
    pub fn locate(&self, tpe: BlobType, id: Id) -> Result<(Id, IndexBlob)> {
        let entry = match tpe {
            BlobType::Tree => self.core.get_index_entry(&TreeId::from(id)),
            BlobType::Data => self.core.get_index_entry(&DataId::from(id)),
        };
        let entry = entry.map_err(|_| BackupError::Damaged(format!("the index lacks the blob {}", id.to_hex().as_str())))?;
        Ok((*entry.pack, IndexBlob { id: id.into(), tpe, location: entry.location }))
    }

    /// Compares the content with the ID, which `rustic_core` does not do.
    pub fn blob(&self, tpe: BlobType, id: Id) -> Result<Bytes> {
        let (pack, _) = self.locate(tpe, id)?;
        let changed = || Kind::Pack.damaged(&pack, "has changed");
        let content = self.core.cat_blob(tpe, id.to_hex().as_str()).map_err(|_| self.backend.cause().unwrap_or_else(changed))?;
        if hash(&content) == id { Ok(content) } else { Err(changed()) }
    }

    pub fn tree(&self, id: TreeId) -> Result<Tree> {
        self.parse_tree(id)
    }

    fn parse_tree<T: DeserializeOwned>(&self, id: TreeId) -> Result<T> {
        serde_json::from_slice(&self.blob(BlobType::Tree, *id)?).map_err(|error| BackupError::Damaged(format!("the tree {id}: {error}")))
    }

    /// Reads all trees below `roots`. Fails if a needed blob is not in the index, or if its pack is missing or too short.
    pub fn used_blobs(&self, roots: &[TreeId]) -> Result<UsedBlobs> {
        let mut used = UsedBlobs::new();
        let mut seen = HashSet::new();
        let mut pending: Vec<(BlobType, Id)> = roots.iter().map(|root| (BlobType::Tree, **root)).collect();
        while let Some((tpe, id)) = pending.pop() {
            if !seen.insert((tpe, id)) {
                continue;
            }
            let (pack, blob) = self.locate(tpe, id)?;
            used.entry(pack).or_default().push(blob);
            if tpe == BlobType::Data {
                continue;
            }
            for node in self.parse_tree::<References>(id.into())?.nodes.into_iter().flatten() {
                if node.r#type == "dir" && node.subtree.is_none() {
                    return Err(BackupError::Damaged(format!("the directory {:?} has no tree", node.name)));
                }
                pending.extend(node.subtree.map(|tree| (BlobType::Tree, *tree)));
                pending.extend(node.content.iter().flatten().map(|data| (BlobType::Data, **data)));
            }
        }
        let sizes = self.pack_sizes()?;
        for (pack, blobs) in &used {
            let size = *sizes.get(pack).ok_or_else(|| Kind::Pack.missing(pack))?;
            if blobs.iter().any(|blob| u64::from(blob.location.offset) + u64::from(blob.location.length) > size) {
                return Err(Kind::Pack.damaged(pack, "is too short"));
            }
        }
        Ok(used)
    }

    pub fn pack_sizes(&self) -> Result<HashMap<Id, u64>> {
        Ok(self.backend.store.list(Kind::Pack)?.into_iter().collect())
    }

    pub fn pack(&self, id: &Id) -> Result<Bytes> {
        self.backend.check()?;
        self.backend.store.load(Kind::Pack, id)?.ok_or_else(|| Kind::Pack.missing(id))
    }
}
