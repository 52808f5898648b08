//! Lets a task start only on the copy in use, and only when no other writer is in its way.
//!
//! The servers replace an allocation before it has ended, so only the node knows when a volume is free.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::standby::{StandbyError, orders};
use super::{Known, NodeVolumes, VolumeError, verify};
use crate::alloc_runner::AllocRunnerHandle;
use crate::allocations::runners::Runners;
use crate::config::NodeConfig;
use crate::protection::keeper::lease_file;
use crate::shared::Shared;
use crate::task_runner::event;
use pannier_model::group::VolumeRequest;
use pannier_model::volume::{MKDIR_PLUGIN, Volume, VolumeOperation, VolumeStatus};
use pannier_model::volume_access::is_exclusive;
use pannier_model::{AllocId, JobType, LifecycleHook, Node, Task, Text, VolumeId};
use pannier_rpc::Assignment;
use pannier_runtime::driver::EventSink;
use pannier_runtime::lease::Lease;
use pannier_util::blocking;

/// How often a task looks for a missing disk.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The volumes of an allocation, by the labels of their blocks. Host volumes of the node's configuration are not among them.
pub type ClaimedVolumes = BTreeMap<Text, ClaimedVolume>;

#[derive(Clone, Debug)]
pub struct ClaimedVolume {
    pub id: VolumeId,
    pub path: PathBuf,
    /// Whether the first task decides the owner, the mode and the first files.
    pub takes_defaults: bool,
    /// Whether pannier stores it, so that its data may have come from another machine.
    pub is_stored: bool,
    /// The file of the lease that tasks need for a volume in an image.
    pub lease: Option<PathBuf>,
}

/// An allocation that has claimed a volume. The claim lasts until the allocation is over.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct User {
    volume: VolumeId,
    allocation: AllocId,
    writes: bool,
    is_single_writer: bool,
    /// See [`pannier_model::Job::one_off_of`].
    is_one_off: bool,
}

/// Why a task cannot start yet.
struct Obstacle {
    reason: String,
    /// The allocation that has to end.
    writer: Option<AllocRunnerHandle>,
}

/// Why a task cannot use the volumes that it has claimed. The text is that of its event.
#[derive(Debug, thiserror::Error)]
enum PrepareError {
    #[error("Waiting for the volumes: {0}")]
    Keeper(#[from] StandbyError),
    #[error("Waiting for the volume {name}: {cause}")]
    Disk { name: Text, cause: Box<VolumeError> },
    #[error(transparent)]
    Interrupted(#[from] std::io::Error),
}

impl User {
    fn new(volume: &Volume, assignment: &Assignment, request: &VolumeRequest) -> Self {
        let is_single_writer = is_exclusive(request, volume);
        Self {
            volume: volume.id,
            allocation: assignment.allocation.id,
            writes: request.writes(),
            is_single_writer,
            is_one_off: assignment.job.one_off_of().is_some(),
        }
    }

    fn excludes(&self, other: &Self) -> bool {
        let both_write = self.volume == other.volume && self.allocation != other.allocation && self.writes && other.writes;
        both_write && (self.is_single_writer || other.is_single_writer) && !self.is_one_off && !other.is_one_off
    }
}

/// Waits until the allocation may use all volumes of its group, and claims them together. Events say what it waits for.
pub async fn claim(shared: &Arc<Shared>, assignment: &Assignment, task: &Task, run_dir: &Path, events: &EventSink) -> ClaimedVolumes {
    if requests(assignment).next().is_none() {
        return ClaimedVolumes::new();
    }
    let mut changes = shared.volumes.known.subscribe();
    let mut last_reason = String::new();
    loop {
        changes.mark_unchanged();
        let mut result = Ok(ClaimedVolumes::new());
        // A new user frees nothing, so it wakes nobody.
        shared.volumes.known.send_if_modified(|known| {
            result = known.try_claim(&shared.config, &shared.node.load(), assignment, task);
            false
        });
        let Obstacle { reason, writer } = match result {
            Ok(claimed) => match prepare(shared, assignment, run_dir, claimed).await {
                Ok(claimed) => {
                    shared.volumes.claimed.notify_one();
                    return claimed;
                }
                Err(error) => Obstacle { reason: error.to_string(), writer: None },
            },
            Err(obstacle) => obstacle,
        };
        if reason != last_reason {
            events.send(reason.clone());
            last_reason = reason;
        }
        match writer {
            Some(mut writer) => writer.over().await,
            None => drop(tokio::time::timeout(RETRY_INTERVAL, changes.changed()).await),
        }
    }
}

/// The last steps before a task may write.
async fn prepare(
    shared: &Arc<Shared>,
    assignment: &Assignment,
    run_dir: &Path,
    claimed: ClaimedVolumes,
) -> Result<ClaimedVolumes, PrepareError> {
    // The keeper freezes such a task for the snapshots of its volumes.
    if claimed.values().filter(|volume| volume.lease.is_some()).count() > 1 {
        Box::pin(orders::announce_task(shared, assignment.allocation.id, run_dir)).await?;
    }
    let shared = Arc::clone(shared);
    let assignment = assignment.clone();
    blocking::run(move || check_disks(&shared, &assignment, &claimed).map(|()| claimed)).await?
}

/// A disk may have gone since the last periodic check. This also makes sure that a copy has its record before a task writes to it.
fn check_disks(shared: &Shared, assignment: &Assignment, claimed: &ClaimedVolumes) -> Result<(), PrepareError> {
    for (label, request) in requests(assignment) {
        let name = request.source_of(assignment.allocation.index);
        let wait = |cause| PrepareError::Disk { name: name.clone(), cause: Box::new(cause) };
        let index = shared.volumes.known.borrow().index;
        let volume = shared.volumes.known.borrow().requested(assignment, request).cloned();
        let Some((volume, claimed)) = volume.zip(claimed.get(label)) else {
            verify::configured(&shared.config, &name).map_err(wait)?;
            continue;
        };
        verify::volume(shared, &volume, claimed.path.clone()).map_err(wait)?;
        let recorded = shared.volumes.records.get((volume.id, volume.copy)).map(|record| (record.volume.generation(), record.seen_at));
        if recorded < Some((volume.generation(), volume.modify_index.min(index))) {
            super::record(shared, &volume, index);
        }
    }
    Ok(())
}

/// Whether `new` takes the place of `old`. Different programs may share a volume, but two versions of one database must not.
fn replaces(new: &Assignment, old: &Assignment) -> bool {
    let (new, old) = (&new.allocation, &old.allocation);
    let is_same_instance = (&new.job.key, &new.group, new.index) == (&old.job.key, &old.group, old.index);
    is_same_instance && new.create_index > old.create_index && !new.is_canary() && !old.is_canary()
}

fn requests(assignment: &Assignment) -> impl Iterator<Item = (&Text, &VolumeRequest)> {
    assignment.job.group(&assignment.allocation.group).into_iter().flat_map(|group| &group.volumes)
}

impl Known {
    fn requested(&self, assignment: &Assignment, request: &VolumeRequest) -> Option<&Arc<Volume>> {
        let name = request.source_of(assignment.allocation.index);
        self.volumes.iter().find(|volume| volume.name == name && volume.namespace == assignment.job.key.namespace && !volume.is_deleted())
    }

    pub(super) fn runner(&self, allocation: AllocId) -> Option<AllocRunnerHandle> {
        self.runners.upgrade()?.get(allocation).filter(|runner| !runner.view().over)
    }

    fn has_user(&self, volume: VolumeId, allocation: AllocId) -> bool {
        self.users.iter().any(|user| user.volume == volume && user.allocation == allocation)
    }

    pub(super) fn users_of(&self, id: VolumeId) -> Vec<(AllocId, AllocRunnerHandle)> {
        let users = self.users.iter().filter(|user| user.volume == id);
        let users: BTreeMap<_, _> = users.filter_map(|user| Some((user.allocation, self.runner(user.allocation)?))).collect();
        users.into_iter().collect()
    }

    /// Counts the allocations that have run as users of the volumes that are known now.
    pub(super) fn add_started_users(&mut self) {
        let Some(runners) = self.runners.upgrade() else { return };
        for view in runners.all().into_iter().map(|(_, runner)| runner.view()).filter(|view| view.has_started() && !view.over) {
            for (_, request) in requests(&view.assignment) {
                let user = self.requested(&view.assignment, request).map(|volume| User::new(volume, &view.assignment, request));
                let new = user.filter(|user| !self.users.contains(user));
                self.users.extend(new);
            }
        }
    }

    fn try_claim(&mut self, config: &NodeConfig, node: &Node, assignment: &Assignment, task: &Task) -> Result<ClaimedVolumes, Obstacle> {
        let (mut claimed, mut users) = (ClaimedVolumes::new(), Vec::new());
        for (label, request) in requests(assignment) {
            let name = request.source_of(assignment.allocation.index);
            let wait = |reason: &str, writer| Obstacle { reason: format!("Waiting for the volume {name}: {reason}"), writer };
            let Some(volume) = self.requested(assignment, request) else {
                if self.is_confirmed || (!request.create && node.host_volumes.contains_key(&name)) {
                    continue;
                }
                return Err(wait("this node does not know it, and has no answer from the servers yet", None));
            };
            if volume.is_held {
                // The operation that holds the volume waits for the end of its users, and so for their `poststop` tasks.
                let is_poststop = task.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.hook == LifecycleHook::Poststop);
                if !is_poststop || volume.conflict.is_some() {
                    return Err(wait(volume.conflict.as_deref().unwrap_or("it is being moved, backed up or restored"), None));
                }
                if !self.is_continuous_user(volume.id, assignment.allocation.id) {
                    // The last copy may be complete. The task starts as if the volume had left already.
                    continue;
                }
            }
            // A move waits for the runs that have begun, so further ones must not begin.
            let is_new_run = assignment.job.job_type == JobType::Batch && !self.has_user(volume.id, assignment.allocation.id);
            if is_new_run && volume.operation == Some(VolumeOperation::Move) {
                return Err(wait("it is being moved", None));
            }
            let path = self.usable_path(volume).map_err(|reason| wait(reason, None))?;
            let lease = volume.is_image_path(&path.to_string_lossy()).then(|| lease_file(&config.client_dir(), (volume.id, volume.copy)));
            if lease.as_ref().is_some_and(|file| !Lease::read(file).is_valid()) {
                return Err(wait("neither the leader nor its standbys have confirmed that it is still on this node", None));
            }
            let user = User::new(volume, assignment, request);
            let mut others = self.users.iter().filter(|other| {
                let is_predecessor = || self.runner(other.allocation).is_some_and(|runner| replaces(assignment, &runner.view().assignment));
                user.excludes(other) || (other.volume == user.volume && other.writes && is_predecessor())
            });
            if let Some((other, runner)) = others.find_map(|other| Some((other.allocation, self.runner(other.allocation)?))) {
                return Err(wait(&format!("allocation {} still writes to it", other.short()), Some(runner)));
            }
            let has_owner = ["mode", "uid", "gid"].iter().any(|parameter| volume.parameters.contains_key(*parameter));
            let takes_defaults = volume.registered_path.is_none() && !has_owner;
            let is_stored = *volume.plugin == *MKDIR_PLUGIN && volume.registered_path.is_none();
            claimed.insert(label.clone(), ClaimedVolume { id: volume.id, path: path.to_owned(), takes_defaults, is_stored, lease });
            users.push(user);
        }
        if task.is_main() {
            self.interrupted.remove(&assignment.allocation.id);
        }
        if !users.is_empty() {
            let stays = |user: &&User| !users.contains(user) && self.runner(user.allocation).is_some();
            let staying: Vec<User> = self.users.iter().filter(stays).copied().collect();
            self.users = [staying, users].concat();
        }
        Ok(claimed)
    }

    fn is_continuous_user(&self, volume: VolumeId, allocation: AllocId) -> bool {
        self.users.iter().any(|user| user.volume == volume && user.allocation == allocation) && !self.interrupted.contains(&allocation)
    }

    /// The servers must have recorded that the volume exists. Otherwise it could be made again after a task has written to it.
    fn usable_path<'a>(&'a self, volume: &'a Volume) -> Result<&'a Path, &'a str> {
        let found = self.found.get(&volume.id).filter(|(copy, _)| *copy == volume.copy).map(|(_, status)| status);
        // The servers refuse a new volume whose data may be elsewhere.
        if let VolumeStatus::Failed { reason } = &volume.status {
            return Err(reason);
        }
        match found {
            Some(VolumeStatus::Failed { reason } | VolumeStatus::Unavailable { reason, .. }) => Err(reason),
            Some(VolumeStatus::Ready { path, .. }) if volume.path().is_some() && self.runners.strong_count() > 0 => Ok(Path::new(&**path)),
            _ => Err("it is being prepared"),
        }
    }
}

impl NodeVolumes {
    /// Counts the restored allocations that have run as users of their volumes. No task claims a volume before this call.
    pub fn restore_users(&self, runners: &Arc<Runners>) {
        self.known.send_modify(|known| {
            known.runners = Arc::downgrade(runners);
            let interrupted = runners.all().into_iter().filter(|(_, runner)| runner.view().task_states.values().any(event::was_lost));
            known.interrupted = interrupted.map(|(id, _)| id).collect();
            known.add_started_users();
        });
        self.claimed.notify_one();
    }

    /// Whether the allocation's volumes are still on this node, and no operation holds them.
    pub fn has_all_of(&self, node: &Node, assignment: &Assignment) -> bool {
        let known = self.known.borrow();
        requests(assignment).all(|(_, request)| match known.requested(assignment, request) {
            Some(volume) => !volume.is_held,
            None => !request.create && node.host_volumes.contains_key(&request.source_of(assignment.allocation.index)),
        })
    }

    /// A directory on the disk of the allocation's first volume. That of a volume in an image is the disk with the image.
    pub fn disk_of(&self, config: &NodeConfig, node: &Node, assignment: &Assignment) -> Option<PathBuf> {
        let (_, request) = requests(assignment).next()?;
        let known = self.known.borrow();
        let Some(volume) = known.requested(assignment, request) else {
            let configured = node.host_volumes.get(&request.source_of(assignment.allocation.index))?;
            return Some(PathBuf::from(&*configured.path));
        };
        let path = known.usable_path(volume).ok()?;
        let is_in_image = volume.is_image_path(&path.to_string_lossy());
        Some(if is_in_image { config.volume_store().root().to_owned() } else { path.to_owned() })
    }

    pub(super) fn writers(&self) -> Vec<AllocRunnerHandle> {
        let known = self.known.borrow();
        known.users.iter().filter(|user| user.writes).filter_map(|user| known.runner(user.allocation)).collect()
    }

    pub(super) fn users(&self, id: VolumeId) -> Vec<(AllocId, AllocRunnerHandle)> {
        self.known.borrow().users_of(id)
    }
}
