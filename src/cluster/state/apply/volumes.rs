//! The volumes of placements, and what follows from a change of a volume.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Transaction;
use crate::Change;
use crate::objects::Listed;
use pannier_model::volume::VolumeClaim;
use pannier_model::volume_access::{AddedCapacity, Grant, VolumeUse};
use pannier_model::{
    Allocation, ClaimId, EvalId, EvalTrigger, Evaluation, Job, JobKey, JobStatus, MebiBytes, Node, TaskGroup, Volume, VolumeId,
};

/// Separate the ids of claims and evaluations from other ids with the same seed.
const CLAIM_STREAM: u128 = 0x636c_6169_6d73;
const EVALUATION_STREAM: u128 = 0x766f_6c75_6d65 << 64;

/// The rows that a placement writes for its volumes.
#[derive(Default)]
pub(super) struct VolumeRows {
    /// New and enlarged volumes.
    volumes: Vec<Volume>,
    claims: Vec<VolumeClaim>,
    /// What they take from the node's disk.
    pub(super) disk: MebiBytes,
}

impl Transaction<'_> {
    /// Whether the group asks for a volume that the cluster manages. Other groups are placed as in releases without such volumes.
    pub(super) fn has_managed_volumes(&self, job: &Job, group: &TaskGroup) -> bool {
        group.volumes.values().any(|request| request.create || self.state.volumes_for(&job.key.namespace, request).next().is_some())
    }

    /// `None`: the allocation must not use its volumes on this node.
    pub(super) fn admit_volumes(&self, job: &Job, allocation: &Allocation, node: &Node) -> Option<VolumeRows> {
        let group = job.group(&allocation.group)?;
        let (mut rows, mut added) = (VolumeRows::default(), AddedCapacity::default());
        for (ordinal, request) in (0..).zip(group.volumes.values()) {
            let wanted = VolumeUse { job, group: &group.name, instance: allocation.index, request };
            let named = self.state.named_volumes(&job.key.namespace, &request.source_of(allocation.index), Some(node.id));
            let grant = named.admit(&wanted, node).ok()?;
            added.add(&wanted, &grant);
            let id = VolumeId::derive(allocation.id.0, ordinal);
            let Some(mut volume) = wanted.volume_after(&grant, id, node.id, allocation.create_time) else { continue };
            if grant == Grant::New {
                volume.site = self.owner_of_volume(Some(job), &volume, node);
            }
            let claim = named.claim_of(&wanted);
            if wanted.needs_claim(&volume) && claim.is_none_or(|claim| claim.volume != volume.id) {
                rows.claims.push(VolumeClaim {
                    id: claim.map_or_else(|| ClaimId::derive(allocation.id.0 ^ CLAIM_STREAM, ordinal), |claim| claim.id),
                    job: wanted.owner(),
                    group: group.name.clone(),
                    instance: allocation.index,
                    volume_name: volume.name.clone(),
                    volume: volume.id,
                    allocation: allocation.id,
                    create_index: 0,
                    modify_index: 0,
                });
            }
            if self.state.volume(volume.id).is_none_or(|before| **before != volume) {
                rows.volumes.push(volume);
            }
        }
        if let Some(quota) = self.state.quota_of(&job.key.namespace) {
            self.state.quota_state(quota).check_volumes(added).ok()?;
        }
        Some(VolumeRows { disk: added.disk, ..rows })
    }

    /// Writes the rows of a placement of the job `placed`.
    pub(super) fn write_volumes(&mut self, rows: VolumeRows, placed: &JobKey) {
        let first = self.changes.len();
        rows.volumes.iter().for_each(|volume| self.set_object(volume.id, Some(volume)));
        rows.claims.iter().for_each(|claim| self.set_object(claim.id, Some(claim)));
        self.settle_volumes(first, Some(placed));
    }

    /// Does what follows from the changes of volumes from the position `first` on. The job `unaffected` needs no evaluation.
    pub(super) fn settle_volumes(&mut self, first: usize, unaffected: Option<&JobKey>) {
        let changes = self.changes[first..].iter().filter_map(Change::of_object::<Volume>);
        let changes: Vec<_> = changes.map(|change| (change.before.cloned(), change.after.cloned())).collect();
        let mut evaluated: BTreeSet<JobKey> = unaffected.into_iter().cloned().collect();
        for (before, after) in changes {
            let Some(volume) = after.as_ref().or(before.as_ref()) else { continue };
            // A recount reads all volumes and allocations of the node, and most volumes reserve nothing.
            let reserved = |row: &Option<Arc<Volume>>| {
                row.as_ref().map(|row| (row.node, row.reserved_disk())).filter(|(_, disk)| *disk != MebiBytes::ZERO)
            };
            if reserved(&before) != reserved(&after) {
                before.iter().chain(&after).for_each(|row| self.state.recount_usage(row.node));
            }
            if after.is_none() {
                let claims: Vec<ClaimId> = self.state.claims_of_volume(volume.id).map(|claim| claim.id).collect();
                claims.into_iter().for_each(|id| self.set_object::<VolumeClaim>(id, None));
            }
            if before.as_deref().zip(after.as_deref()).is_some_and(|(before, after)| is_placed_alike(before, after)) {
                continue;
            }
            // A user may run an older specification, which alone names the volume.
            let users = before.iter().flat_map(|before| self.state.volume_users(before)).filter_map(|row| self.state.job(&row.job.key));
            let is_active = |job: &&Arc<Job>| !job.stop && !job.is_template() && job.status != JobStatus::Dead;
            let jobs = self.state.jobs_of_volume(volume).into_iter().chain(users).filter(is_active);
            let seed = volume.id.0 ^ EVALUATION_STREAM ^ u128::from(self.index);
            let mut evaluations = Vec::new();
            for job in jobs {
                if evaluated.insert(job.key.clone()) {
                    let (id, trigger) = (EvalId::derive(seed, evaluated.len() as u64), EvalTrigger::VolumeUpdate);
                    evaluations.push(Evaluation::pending(id, job.key.clone(), job.job_type, job.priority, trigger, volume.modify_time));
                }
            }
            self.put_evaluations(&evaluations);
        }
    }

    /// Puts or removes a row without its checks.
    pub(super) fn set_object<T: Listed>(&mut self, key: T::Key, row: Option<&T>) {
        let rows = T::rows_mut(&mut self.state.objects);
        let before = rows.remove(&key);
        let create_index = before.as_ref().and_then(T::from_any).map_or(self.index, |before| before.indexes().0);
        let after = row.map(|row| T::into_any(Arc::new(row.with_indexes(create_index, self.index))));
        rows.extend(after.clone().map(|after| (key, after)));
        let change = Change::Object { table: T::TABLE, before, after };
        self.state.volume_index.note(&change);
        self.changes.push(change);
    }
}

/// Whether the scheduler decides the same for both.
fn is_placed_alike(before: &Volume, after: &Volume) -> bool {
    (before.node, before.is_held, before.is_deleted()) == (after.node, after.is_held, after.is_deleted())
        && before.is_recoverable() == after.is_recoverable()
        && before.name == after.name
        && (before.site.is_none() || before.site == after.site)
        && before.status.problem() == after.status.problem()
        && before.capabilities == after.capabilities
}
