//! Creates bundles for OCI runtimes (runc, crun, runsc), for operators who want one of them to run the containers.
//!
//! The task's root file system is created here with all its mounts, as in [`crate::sandbox`], and attached to one directory. The runtime
//! therefore does not need to support layers or volumes. `config.json` describes the rest: namespaces, capabilities, devices and limits.
//!
//! With an OCI runtime, Java before 25 may miss its memory limit on Linux 6.12 and later. On cgroup v1, an out-of-memory kill shows exit
//! code 137 without the reason.

mod config;
mod devices;
mod system_calls;

use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::chown;

pub use self::config::{CgroupLimits, ProcessConfig, write_config};
use crate::error::{Context as _, IsolationError};
use crate::host_files::{HostFiles, HostMount};
use crate::original_namespaces::OriginalNamespaces;
use crate::plan::IsolationPlan;
use crate::sandbox::{Program, find_program, make_link};
use crate::user::{Accounts, User};
use crate::{mount_api, mount_point, root, sysctl};

/// The directory in the bundle with the root file system.
pub const ROOT: &str = "rootfs";

/// Enters a mount namespace that contains the host's files, and the task's root file system at [`ROOT`] in the working directory. The
/// caller must be a single-threaded process; it forks the runtime there and returns. `hidden` is a mount that the runtime must not see.
/// Returns the user that the task runs as.
pub fn enter(plan: &IsolationPlan, program: &Program<'_>, hidden: Option<&Path>) -> Result<(OriginalNamespaces, User), IsolationError> {
    let (tree, user) = make_root(plan, program)?;
    let original = OriginalNamespaces::leave()?;
    unshare(CloneFlags::CLONE_NEWNS).context(|| "cannot make the runtime's mount namespace".to_owned())?;
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none).context(|| "cannot separate the runtime's mounts".to_owned())?;
    if let Some(hidden) = hidden {
        umount2(hidden, MntFlags::MNT_DETACH).at("cannot hide", hidden)?;
    }
    mount_api::attach(tree.as_fd(), Path::new(ROOT)).context(|| "cannot mount the task's root".to_owned())?;
    Ok((original, user))
}

/// Creates the root file system as a detached tree of mounts. This happens in a separate namespace that has it as its root, so that
/// symbolic links in an image are resolved inside the image.
fn make_root(plan: &IsolationPlan, program: &Program<'_>) -> Result<(OwnedFd, User), IsolationError> {
    sysctl::check(plan)?;
    let host_files = HostFiles::take(plan)?;
    let original = OriginalNamespaces::leave()?;
    unshare(CloneFlags::CLONE_NEWNS).context(|| "cannot make the task's mount namespace".to_owned())?;
    root::enter(&plan.root, plan.privileged)?;
    host_files.root.iter().try_for_each(HostMount::attach)?;
    for dir in ["/dev", "/proc", "/sys"] {
        mount_point::make(Path::new(dir), false).context(|| format!("cannot make {dir}"))?;
    }
    host_files.attach_mounts()?;
    plan.links.iter().try_for_each(make_link)?;
    let user = match &program.user {
        Some(user) => user.clone(),
        None => Accounts::read(Path::new("/")).find(program.user_name, &plan.groups)?,
    };
    for dir in &plan.owned {
        chown(dir, Some(user.uid.into()), Some(user.gid.into())).at("cannot give the task its directory", dir)?;
    }
    mount_point::make(program.work_dir, false).at("cannot make the working directory", program.work_dir)?;
    find_program(program.name, program.path)?;
    let tree = mount_api::copy(Path::new("/"), true).context(|| "cannot hold the task's root".to_owned())?;
    original.go_back()?;
    Ok((tree, user))
}
