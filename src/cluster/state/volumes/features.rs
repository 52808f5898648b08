//! An index of the volumes by the features that controllers look for, so that their rounds do not read every volume.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdSet;

use crate::{JobFeature, State, visits};
use pannier_model::{Volume, VolumeId};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum VolumeFeature {
    Deleted,
    Standby,
    /// The data is in a Btrfs image.
    Image,
    /// The volume's own specification has a `backup` block.
    BackupBlock,
    /// The row records a conflict.
    Conflict,
}

#[derive(Clone, Default, PartialEq)]
pub(super) struct VolumesByFeature(OrdSet<(VolumeFeature, VolumeId)>);

impl VolumeFeature {
    const ALL: [Self; 5] = [Self::Deleted, Self::Standby, Self::Image, Self::BackupBlock, Self::Conflict];

    fn is_in(self, volume: &Volume) -> bool {
        match self {
            Self::Deleted => volume.is_deleted(),
            Self::Standby => volume.standby.is_some(),
            Self::Image => volume.is_in_image() == Some(true),
            Self::BackupBlock => volume.backup.is_some(),
            Self::Conflict => volume.conflict.is_some(),
        }
    }
}

impl VolumesByFeature {
    pub(super) fn add(&mut self, volume: &Volume) {
        self.0.extend(entries(volume));
    }

    pub(super) fn remove(&mut self, volume: &Volume) {
        for entry in entries(volume) {
            self.0.remove(&entry);
        }
    }
}

fn entries(volume: &Volume) -> impl Iterator<Item = (VolumeFeature, VolumeId)> {
    VolumeFeature::ALL.into_iter().filter(move |feature| feature.is_in(volume)).map(move |feature| (feature, volume.id))
}

impl State {
    /// The volumes that have the feature, by id. Deleted ones are included.
    pub fn volumes_with(&self, feature: VolumeFeature) -> impl Iterator<Item = &Arc<Volume>> {
        let entries = self.volume_index.by_feature.0.range((feature, VolumeId(0))..=(feature, VolumeId(u128::MAX)));
        entries.inspect(visits::note).filter_map(|(_, id)| self.volume(*id))
    }

    /// The volumes for which [`Self::backup_block`] may find a block, by id.
    pub fn backup_candidates(&self) -> impl Iterator<Item = &Arc<Volume>> {
        let mut ids: BTreeSet<VolumeId> = self.volumes_with(VolumeFeature::BackupBlock).map(|volume| volume.id).collect();
        for job in self.jobs_with(JobFeature::VolumeBackup) {
            let requests = job.groups.iter().flat_map(|group| group.volumes.values());
            for request in requests.filter(|request| request.backup.is_some()) {
                ids.extend(self.volumes_for(&job.key.namespace, request).map(|volume| volume.id));
            }
        }
        ids.into_iter().filter_map(|id| self.volume(id))
    }
}
