//! Makes snapshots of this node's volumes when a standby asks, and sends them.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::super::backups::tasks::Users;
use super::super::{Context, verify};
use super::{StandbyError, leases, peers, set_of};
use crate::backup_worker::Thaw;
use crate::shared::Shared;
use crate::thaw_guard::ThawGuard;
use pannier_model::standby::{Snapshot, SnapshotOffer, SnapshotRequest};
use pannier_model::{NodeId, Volume, VolumeId};
use pannier_runtime::cgroup::CgroupPaths;
use pannier_runtime::lease::{Lease, UNLIMITED};
use pannier_util::blocking;
use pannier_util::random::random_u128;
use pannier_volumes::{VolumeError, btrfs, image};

/// How long a task may take to stand still.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(2);

/// Its checks wait for at most this long.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// A volume, with its copy in use and the directory of its snapshots for one standby.
struct Source {
    snapshot: Snapshot,
    path: PathBuf,
    snapshots: PathBuf,
}

/// A name goes into a path.
pub(super) fn is_snapshot_name(name: &str) -> bool {
    !name.is_empty() && name.len() < 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

/// A name tells of which copy the snapshot is, and since when its image has been mounted.
fn name_prefix(generation: u32) -> String {
    format!("{generation}-{:016x}-", image::mount_epoch())
}

/// The volumes of the set, if this node may give snapshots of them to that standby now.
fn offered(shared: &Shared, set: VolumeId, request: &SnapshotRequest) -> Result<Vec<Arc<Volume>>, StandbyError> {
    let (mut volumes, is_leaving) = {
        let known = shared.volumes.known.borrow();
        (known.volumes.clone(), known.is_leaving)
    };
    volumes.retain(|volume| set_of(volume) == Some(set) && !volume.is_deleted());
    // From now on, a standby can take over. So the tasks must depend on the lease.
    let knows_standby = |volume: &Arc<Volume>| {
        volume.standby_on(request.standby).is_some_and(|standby| standby.number == request.number)
            && matches!(Lease::read(&leases::file(&shared.config, (volume.id, volume.copy))), Lease::Until(end) if end != UNLIMITED)
    };
    let is_final = |volume: &Arc<Volume>| {
        let is_ordered = is_leaving || volume.takeover().map(|takeover| takeover.started_at) == request.takeover;
        is_ordered && volume.is_held && shared.volumes.users(volume.id).is_empty()
    };
    if volumes.is_empty() || !volumes.iter().all(knows_standby) {
        Err(StandbyError::NotYet("the volume's node does not know this standby"))
    } else if request.takeover.is_some() && !volumes.iter().all(is_final) {
        Err(StandbyError::NotYet("a task still uses the volume"))
    } else {
        Ok(volumes)
    }
}

pub async fn offer(shared: &Arc<Shared>, set: VolumeId, request: SnapshotRequest) -> Result<SnapshotOffer, StandbyError> {
    let turn = Arc::clone(&shared.volumes.snapshotting).lock_owned().await;
    let (volumes, contact) = (offered(shared, set, &request)?, peers::own_contact(shared, request.standby)?);
    shared.volumes.peers.remember(request.standby, &request.contact);
    let (own, rows) = (Arc::clone(shared), volumes.clone());
    let prepare = move || (rows.iter().map(|volume| source(&own, volume, &request)).collect::<Result<Vec<_>, _>>(), turn);
    let (sources, turn) = blocking::run(prepare).await.map_err(StandbyError::failed)?;
    let mut sources = sources?;
    if sources.iter().any(|source| source.snapshot.base.as_ref() != Some(&source.snapshot.name)) {
        let context = Context { shared: Arc::clone(shared), store: shared.config.volume_store() };
        let ids: BTreeSet<_> = volumes.iter().map(|volume| volume.id).collect();
        let users = Users::of_several(&context, &ids);
        let (groups, _checks) = (users.cgroups().await.map_err(StandbyError::failed)?, users.postpone_checks(&context, MAX_PAUSE));
        let taken = blocking::run(move || take(&mut sources, &groups).map(|()| (sources, turn))).await;
        (sources, _) = taken.map_err(StandbyError::failed)??;
        if Users::of_several(&context, &ids).has_started_since(&users) {
            return Err(StandbyError::NotYet("a task started between the snapshots of its volumes"));
        }
    }
    Ok(SnapshotOffer { snapshots: sources.into_iter().map(|source| source.snapshot).collect(), contact })
}

/// Deletes the snapshots that the standby no longer has. The result names its newest one if the volume has not changed since. Blocks.
fn source(shared: &Shared, volume: &Volume, request: &SnapshotRequest) -> Result<Source, StandbyError> {
    let path = verify::volume(shared, volume, PathBuf::new()).map_err(StandbyError::failed)?;
    if !volume.is_image_path(&path.to_string_lossy()) {
        return Err(StandbyError::NotYet("the volume is not in a Btrfs image yet"));
    }
    let snapshots = shared.config.volume_store().image(volume.id).snapshots(&request.standby.to_string());
    let is_usable =
        |name: &&String| is_snapshot_name(name) && name.starts_with(&format!("{}-", volume.generation())) && snapshots.join(name).is_dir();
    let base = request.bases.iter().find(|(id, _)| *id == volume.id).map(|(_, name)| name).filter(is_usable).cloned();
    btrfs::delete_others(&snapshots, base.as_deref()).and_then(|()| btrfs::sync(&path)).map_err(StandbyError::failed)?;
    let can_compare = |base: &String| request.takeover.is_none() && base.starts_with(&name_prefix(volume.generation()));
    let name = base.clone().filter(|base| can_compare(base) && btrfs::is_unchanged_since(&path, &snapshots.join(base))).unwrap_or_default();
    Ok(Source { snapshot: Snapshot { volume: volume.id, generation: volume.generation(), name, base }, path, snapshots })
}

/// The `groups` write to several of the volumes. They stand still meanwhile, so that all snapshots show one moment to them. Blocks.
fn take(sources: &mut [Source], groups: &[CgroupPaths]) -> Result<(), StandbyError> {
    let running: Vec<_> = groups.iter().filter(|group| !group.is_frozen()).cloned().collect();
    let guard = (!running.is_empty()).then(|| ThawGuard::start(&running)).transpose();
    let _guard = guard.map_err(|error| StandbyError::Failed(format!("cannot start a process: {error}")))?;
    let (frozen, deadline) = (Thaw(running), Instant::now() + FREEZE_TIMEOUT);
    frozen.0.iter().try_for_each(CgroupPaths::freeze).map_err(|error| StandbyError::Failed(format!("cannot freeze a task: {error}")))?;
    if !frozen.0.iter().all(|group| group.wait_until_frozen(deadline)) {
        return Err(StandbyError::failed("a task that uses several of the volumes does not freeze"));
    }
    let take_one = |Source { snapshot, path, snapshots }: &mut Source| -> Result<(), VolumeError> {
        snapshot.name = format!("{}{:016x}", name_prefix(snapshot.generation), random_u128() as u64);
        btrfs::snapshot(path, &snapshots.join(&snapshot.name))
    };
    sources.iter_mut().try_for_each(take_one).map_err(StandbyError::failed)?;
    let has_stood_still = groups.iter().all(CgroupPaths::is_frozen);
    has_stood_still.then_some(()).ok_or(StandbyError::NotYet("a task was resumed between the snapshots of its volumes"))
}

/// The stream of a snapshot that [`offer`] has named.
pub fn send(shared: &Shared, standby: NodeId, Snapshot { volume, name, base, .. }: Snapshot) -> Result<File, StandbyError> {
    let snapshots = shared.config.volume_store().image(volume).snapshots(&standby.to_string());
    if ![&name].into_iter().chain(&base).all(|name| is_snapshot_name(name) && snapshots.join(name).is_dir()) {
        return Err(StandbyError::NotYet("the snapshot no longer exists"));
    }
    shared.config.host.send_snapshot(&snapshots.join(name), base.map(|base| snapshots.join(base)).as_deref())
}
