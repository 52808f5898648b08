//! Puts volumes into Btrfs images when they get the block `standby`, and back into plain directories when they lose it.
//!
//! Both are moves to the volumes' own node.

use std::sync::Arc;
use std::time::Duration;

use super::assignment::{Wanted, is_settled, unsuitable};
use crate::volumes::moves::start::{self, used_together};
use pannier_model::Volume;
use pannier_model::standby::has_keeper;
use pannier_model::volume_move::{MovePhase, VolumeMove};
use pannier_state::{State, VolumeFeature};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;

/// A conversion that has failed is repeated after this time.
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// The latest conversion of one of the volumes.
fn latest<'a>(state: &'a State, volumes: &[&Arc<Volume>]) -> Option<&'a Arc<VolumeMove>> {
    let moves = volumes.iter().filter_map(|volume| state.moves_of_volume(volume.id).next());
    moves.filter(|found| found.source == found.target).max_by_key(|found| found.number)
}

/// The move that converts `changing`, if they and the other volumes of their jobs are free for it.
fn convert(state: &State, changing: &[&Arc<Volume>], all: &[&Arc<Volume>], now: Timestamp) -> Option<VolumeMove> {
    let node = changing.first()?.node;
    let has_just_failed =
        latest(state, changing).is_some_and(|last| last.phase != MovePhase::Done && now.waited_since(last.updated_at) < RETRY_AFTER);
    // The stop of their instances would make a deployment fail.
    let mut jobs = all.iter().flat_map(|volume| state.jobs_of_volume(volume));
    let is_deploying = jobs.any(|job| state.latest_deployment(&job.key).is_some_and(|deployment| deployment.status.is_active()));
    let is_free = is_settled(state, all) && changing.iter().all(|volume| volume.operation.is_none());
    if has_just_failed || is_deploying || !is_free {
        return None;
    }
    start::to(state, changing, node, now).ok()
}

/// The move that puts the volumes of a set into images, if it is due.
pub(super) fn into_images(state: &State, volumes: &[&Arc<Volume>], now: Timestamp) -> Option<VolumeMove> {
    if unsuitable(state, volumes).is_some() {
        return None;
    }
    let plain: Vec<_> = volumes.iter().copied().filter(|volume| volume.is_in_image() == Some(false)).collect();
    convert(state, &plain, volumes, now)
}

/// Why the volumes of a set are still plain directories.
pub(super) fn failure(state: &State, volumes: &[&Arc<Volume>]) -> Option<String> {
    if volumes.iter().all(|volume| volume.is_in_image() != Some(false)) {
        return None;
    }
    let MovePhase::Failed(reason) = &latest(state, volumes)?.phase else { return None };
    Some(format!("it cannot be converted to Btrfs; {reason}; the next attempt follows within {}", go_duration::format(RETRY_AFTER)))
}

/// Whether the volume is in an image, although its jobs no longer have the block.
pub(super) fn has_needless_image(state: &State, volume: &Volume) -> bool {
    volume.standby.is_none() && !volume.is_deleted() && volume.is_in_image() == Some(true) && !state.jobs_of_volume(volume).is_empty()
}

/// The next move that takes volumes out of their images. A node of an earlier release keeps them until its upgrade.
pub(super) fn into_directories(state: &State, wanted: &[Wanted<'_>], now: Timestamp) -> Option<VolumeMove> {
    let is_due = |volume: &&Arc<Volume>| {
        has_needless_image(state, volume)
            && state.node(volume.node).is_some_and(|node| has_keeper(node))
            && wanted.iter().flat_map(|set| &set.volumes).all(|member| member.id != volume.id)
    };
    state.volumes_with(VolumeFeature::Image).filter(is_due).find_map(|volume| {
        let together = used_together(state, volume);
        let changing: Vec<_> = together.iter().copied().filter(is_due).collect();
        convert(state, &changing, &together, now)
    })
}
