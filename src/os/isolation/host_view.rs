//! The host's file system with volumes added, for tasks that are not isolated otherwise.

use std::fs::File;
use std::os::fd::AsFd as _;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::error::{Context as _, IsolationError};
use crate::host_files::HostMount;
use crate::mount_api;
use crate::original_namespaces::OriginalNamespaces;
use crate::plan::MountPlan;

/// Enters a mount namespace in which `mounts` cover the host's files at their destinations. The caller must be a single-threaded process;
/// it forks the task there and returns. Missing destinations are created on the host and stay there.
///
/// `is_root` tells whether the task runs as root. Set-user-id programs give no rights to other users, because such programs would trust the
/// files that a volume covers.
pub fn enter(mounts: &[MountPlan], is_root: bool) -> Result<OriginalNamespaces, IsolationError> {
    let attributes = if is_root { 0 } else { mount_api::NOSUID };
    let held = mounts.iter().map(|mount| HostMount::take(mount, attributes)).collect::<Result<Vec<_>, _>>()?;
    let original = OriginalNamespaces::leave()?;
    unshare(CloneFlags::CLONE_NEWNS).context(|| "cannot make the task's mount namespace".to_owned())?;
    // Later mounts of the host appear in the task's namespace, but not the other way round.
    let flags = MsFlags::MS_REC | MsFlags::MS_SLAVE;
    mount(None::<&str>, "/", None::<&str>, flags, None::<&str>).context(|| "cannot separate the task's mounts".to_owned())?;
    if !is_root {
        let root = File::open("/").context(|| "cannot open /".to_owned())?;
        let changed = mount_api::set_attributes(root.as_fd(), mount_api::NOSUID, 0, true);
        changed.context(|| "cannot switch off set-user-id programs".to_owned())?;
    }
    held.iter().try_for_each(HostMount::attach)?;
    Ok(original)
}
