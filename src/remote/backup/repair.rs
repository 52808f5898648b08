//! Makes the index agree with the packs again.
//!
//! A backup uploads only what the index lacks, so the index must not name lost data. A restore finds only what the index names. Neither
//! packs nor snapshots are removed here, and a pack that comes back is indexed again by the next repair.
//!
//! If the damage affects the new backup, it reads all saved data, and uploads again what the volume still has. The tasks may be paused a
//! second time for that. Only a damaged file in `snapshots` or `data` loses backups, namely those that need it.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use rustic_core::Id;
use rustic_core::repofile::{IndexFile, IndexId, IndexPack};

use crate::error::{BackupError, Result};
use crate::key::json;
use crate::lock::Access;
use crate::pack::{self, NewPack};
use crate::progress::Progress;
use crate::reader::Reader;
use crate::repository::Repository;
use crate::store::{Kind, hash};

#[derive(Clone, Copy, PartialEq, Eq)]
enum PackCheck {
    Size,
    Content,
}

/// How the index differs from the packs.
#[derive(Default)]
struct Corrections {
    /// Index files that are damaged, or name a damaged pack.
    wrong_files: Vec<Id>,
    /// Intact packs that none of the other index files names.
    unindexed: Vec<IndexPack>,
    damaged: Vec<IndexPack>,
}

impl Repository {
    /// Reads all data. Afterwards the index names exactly the blobs that are intact.
    pub fn repair(&self, progress: &Progress) -> Result<()> {
        self.correct_index(PackCheck::Content, progress)
    }

    /// Like [`Self::repair`], but does not read the packs that have their indexed size.
    pub fn repair_index(&self, progress: &Progress) -> Result<()> {
        self.correct_index(PackCheck::Size, progress)
    }

    fn correct_index(&self, check: PackCheck, progress: &Progress) -> Result<()> {
        let lock = self.lock(Access::Shared)?;
        let Corrections { wrong_files, mut unindexed, damaged } = self.corrections(check, progress)?;
        for pack in damaged {
            progress.check()?;
            unindexed.extend(self.salvage(pack)?);
        }
        lock.confirm()?;
        self.write_index(unindexed)?;
        wrong_files.iter().try_for_each(|id| lock.remove(&Kind::Index.path(id)))
    }

    /// Corrects the index in memory only: the target may be locked, full or read-only.
    pub(crate) fn corrected_reader(&self, progress: &Progress) -> Result<Reader> {
        let Corrections { wrong_files, unindexed, .. } = self.corrections(PackCheck::Size, progress)?;
        let backend = self.backend(progress);
        backend.hide(&wrong_files);
        backend.add_index(self.key.encrypt(&json(&IndexFile { packs: unindexed, ..IndexFile::default() })).into());
        Reader::new(self, &backend)
    }

    fn corrections(&self, check: PackCheck, progress: &Progress) -> Result<Corrections> {
        // A concurrent backup writes packs before their index, so they are listed in the reverse order.
        let index_files = self.store.list(Kind::Index)?;
        let sizes: HashMap<Id, u64> = self.store.list(Kind::Pack)?.into_iter().collect();
        progress.start(sizes.values().sum());
        let (mut found, mut seen) = (Corrections::default(), HashSet::new());
        for (id, _) in index_files {
            let backend = self.backend(progress);
            let file: IndexFile = match self.core(&backend)?.get_file(&IndexId::from(id)).map_err(|error| backend.explain(&error)) {
                Err(BackupError::Damaged(_)) => {
                    found.wrong_files.push(id);
                    continue;
                }
                file => file?,
            };
            let (count, mut intact) = (file.packs.len(), Vec::new());
            for pack in file.packs.into_iter().filter(|pack| seen.insert(*pack.id)) {
                let has_size = sizes.get(&*pack.id) == Some(&pack.pack_size().into());
                if has_size && (check == PackCheck::Size || self.intact_pack(&pack.id, progress)?.is_some()) {
                    intact.push(pack);
                } else {
                    found.damaged.push(pack);
                }
            }
            if intact.len() < count {
                found.wrong_files.push(id);
                found.unindexed.extend(intact);
            }
        }
        for id in sizes.keys().filter(|id| !seen.contains(*id)) {
            let blobs = self.intact_pack(id, progress)?.and_then(|content| pack::read_header(&self.key, &content));
            found.unindexed.extend(blobs.map(|blobs| IndexPack { id: (*id).into(), blobs, time: None, size: None }));
        }
        Ok(found)
    }

    fn intact_pack(&self, id: &Id, progress: &Progress) -> Result<Option<Bytes>> {
        progress.check()?;
        let content = self.store.read(&Kind::Pack.path(id), None)?;
        Ok(content.inspect(|content| progress.add(1, content.len() as u64)).filter(|content| hash(content) == *id))
    }

    /// Copies the intact blobs of a damaged pack into a new one.
    fn salvage(&self, damaged: IndexPack) -> Result<Option<IndexPack>> {
        let old = self.store.read(&Kind::Pack.path(&damaged.id), None)?.unwrap_or_default();
        let mut new = NewPack::default();
        for blob in damaged.blobs {
            if let Some(content) = pack::content_of(&old, &blob).filter(|content| self.key.decrypt(content).is_some()) {
                new.add(blob, content);
            }
        }
        (!new.is_empty()).then(|| new.save(self)).transpose()
    }
}
