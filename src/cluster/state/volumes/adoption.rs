//! Decides the writes that make a reported copy the one in use, or that give it up.

use std::sync::Arc;

use crate::State;
use crate::objects::{AnyWrite, Write};
use crate::volume_copies::ListedCopy;
use pannier_model::standby::Standby;
use pannier_model::volume::{MAX_NAME_LENGTH, MKDIR_PLUGIN, VolumeOperation, VolumeStatus};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::volume_copy::NodeCopies;
use pannier_model::{NodeStatus, Text, Volume};
use pannier_util::clock::Timestamp;

pub struct Adoption {
    /// The volume afterwards.
    pub volume: Volume,
    /// The new names of the volumes that had its name. They keep their data.
    pub renamed: Vec<Text>,
    pub writes: Vec<AnyWrite>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CopyRefusal {
    #[error("the copy is on {0}, which is not ready: bring that node back, or give the copy up with `pannier volume discard`")]
    NodeAway(Text),
    #[error("the copy is being removed")]
    Expired,
    #[error("the copy has no record of its volume's name: choose one with -as")]
    Unnamed,
    #[error("the cluster knows this volume as {0:?}: leave out -as")]
    Named(Text),
    #[error("a {} of the volume is in progress: wait for its end", .0.name())]
    Busy(VolumeOperation),
    #[error("the instances of the volume are still stopping: repeat the command")]
    Stopping,
    #[error("job {0} uses the volume: stop it with `pannier job stop {0}`, repeat this command, and run `pannier job start {0}`")]
    Used(Text),
    #[error("volume {0} has the same name, and its plugin may depend on that: delete it first")]
    NameTaken(String),
    #[error("this is the volume's own copy: use `pannier volume delete`")]
    InUse,
    #[error("this is a standby copy: use `pannier volume failover`, or remove the block `standby`")]
    Standby,
}

impl State {
    /// `name` is for a volume that the state lacks.
    pub fn adopt_copy(&self, listed: ListedCopy<'_>, name: Option<Text>, now: Timestamp) -> Result<Adoption, CopyRefusal> {
        let ListedCopy { list, copy } = listed;
        if self.node(list.node).is_none_or(|node| node.status != NodeStatus::Ready) {
            return Err(CopyRefusal::NodeAway(list.node_name.clone()));
        }
        if list.expired.contains(&copy.path) {
            return Err(CopyRefusal::Expired);
        }
        if self.needs_failover(listed) {
            return Err(CopyRefusal::Standby);
        }
        let stored = self.volume(copy.volume);
        let before = match (stored, copy.recorded(), name) {
            (Some(stored), _, Some(name)) if name != stored.name => return Err(CopyRefusal::Named(stored.name.clone())),
            (Some(volume), ..) | (None, Some(volume), None) => Volume::clone(volume),
            (None, Some(recorded), Some(name)) => Volume { name, ..Volume::clone(recorded) },
            (None, None, Some(name)) => Volume::new(copy.volume, "default".into(), name, list.node, now),
            (None, None, None) => return Err(CopyRefusal::Unnamed),
        };
        stored.map_or(Ok(()), |stored| self.check_replaceable(stored))?;
        let volume = Volume {
            node: list.node,
            copy: copy.number,
            adopted_generation: self.last_generation(&before).saturating_add(1),
            status: VolumeStatus::Ready {
                path: copy.recorded().and_then(|own| own.path()).unwrap_or(&copy.path).clone(),
                size: before.size(),
            },
            deleted_at: None,
            operation: None,
            is_held: false,
            conflict: None,
            is_replaceable: false,
            // The record of a copy may name standbys and a takeover of long ago.
            standby: before.standby.as_ref().map(|standby| Arc::new(Standby::new(standby.policy, standby.set))),
            modify_time: now,
            ..before
        };
        let (mut writes, mut renamed): (Vec<AnyWrite>, _) = (Vec::new(), Vec::new());
        for rival in self.volumes_named(&volume.namespace, &volume.name).filter(|other| is_rival(other, &volume)) {
            self.check_replaceable(rival)?;
            let aside = self.put_aside(rival, now)?;
            renamed.extend((!aside.is_deleted()).then(|| aside.name.clone()));
            writes.push(Write::put(aside).if_index(Some(rival.modify_index)).into());
        }
        writes.push(Write::put(volume.clone()).if_index(Some(stored.map_or(0, |stored| stored.modify_index))).into());
        if let Some(row) =
            self.object::<Backups>(&BackupSubject::Volume(volume.id)).filter(|row| row.awaits_restore || row.left_copy.is_some())
        {
            writes.push(
                Write::put(Backups { awaits_restore: false, left_copy: None, ..Backups::clone(row) })
                    .if_index(Some(row.modify_index))
                    .into(),
            );
        }
        // This write also fails if the copy has expired meanwhile.
        let discarded = list.discarded.iter().copied().filter(|key| *key != copy.key()).collect();
        writes.push(Write::put(NodeCopies { discarded, ..list.clone() }).if_index(Some(list.modify_index)).into());
        Ok(Adoption { volume, renamed, writes })
    }

    pub fn discard_copy(&self, listed: ListedCopy<'_>) -> Result<Write<NodeCopies>, CopyRefusal> {
        if let Some(volume) = self.volume(listed.copy.volume) {
            if listed.is_named_by(volume) {
                return Err(CopyRefusal::InUse);
            }
            if self.is_standby_copy(listed) {
                return Err(CopyRefusal::Standby);
            }
            // It may be the copy that this operation is about to use.
            if let Some(operation @ (VolumeOperation::Move | VolumeOperation::Restore)) = volume.operation {
                return Err(CopyRefusal::Busy(operation));
            }
        }
        let mut list = listed.list.clone();
        list.discarded.extend((!listed.is_discarded()).then(|| listed.copy.key()));
        Ok(Write::put(list).if_index(Some(listed.list.modify_index)))
    }

    fn check_replaceable(&self, volume: &Volume) -> Result<(), CopyRefusal> {
        let has_conflict = self.volume_conflict(volume).is_some();
        // A conflict keeps a purge from starting.
        if let Some(operation) = volume.operation.filter(|operation| *operation != VolumeOperation::Purge || !has_conflict) {
            return Err(CopyRefusal::Busy(operation));
        }
        let is_reachable = self.node(volume.node).is_some_and(|node| node.status == NodeStatus::Ready);
        match self.volume_users(volume).first().filter(|_| is_reachable && !volume.is_deleted()) {
            Some(user) if has_conflict || user.is_terminal() => Err(CopyRefusal::Stopping),
            Some(user) => Err(CopyRefusal::Used(user.job.key.id.clone())),
            None => Ok(()),
        }
    }

    /// Frees the name of a volume. One that has never had data is removed.
    fn put_aside(&self, volume: &Volume, now: Timestamp) -> Result<Volume, CopyRefusal> {
        let aside = Volume { modify_time: now, ..volume.clone() };
        if volume.path().is_none() && self.copies_of_volume(volume.id).all(|listed| listed.copy.record.is_none()) {
            return Ok(Volume { deleted_at: Some(now), operation: Some(VolumeOperation::Purge), conflict: None, ..aside });
        }
        if volume.registered_path.is_none() && *volume.plugin != *MKDIR_PLUGIN {
            return Err(CopyRefusal::NameTaken(volume.id.short()));
        }
        let suffix = format!("-{}", volume.id.short());
        let start: String = volume.name.chars().take(MAX_NAME_LENGTH - suffix.len()).collect();
        Ok(Volume { name: (start + &suffix).into(), ..aside })
    }
}

fn is_rival(other: &Arc<Volume>, adopted: &Volume) -> bool {
    let stands_in = other.path().is_none() && other.conflict.is_some() && !other.is_per_node();
    other.id != adopted.id
        && !other.is_deleted()
        && (other.node == adopted.node || other.has_unique_name() || adopted.has_unique_name() || stands_in)
}
