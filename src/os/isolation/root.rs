//! Creates a task's root file system: mounts it in the task's own mount namespace, then makes it the root there.

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::libc;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::Mode;
use nix::unistd::{chdir, chroot, pivot_root};

use crate::error::{Context as _, IsolationError};
use crate::mount_api;
use crate::plan::RootPlan;

const NONE: Option<&str> = None;

/// Length limit of mount options: a page with a final zero byte.
const MAX_OPTIONS: usize = 4095;

/// The directory in the run directory where the new root is mounted before it becomes the root.
const PLACE: &str = "rootfs";

/// Mounts the root file system and leaves the host's. From then on, paths refer to the new root, and the working directory is `/`.
pub(crate) fn enter(root: &RootPlan, allow_devices: bool) -> Result<(), IsolationError> {
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE).context(|| "cannot make the mounts private".to_owned())?;
    if let Err(error) = fs::create_dir(PLACE)
        && !Path::new(PLACE).is_dir()
    {
        return Err(error).context(|| "cannot make a place for the task's root".to_owned());
    }
    match root {
        RootPlan::Host { .. } => {
            let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
            mount(Some("tmpfs"), PLACE, Some("tmpfs"), flags, Some("mode=755")).context(|| "cannot mount the task's root".to_owned())?;
        }
        RootPlan::Layers { lower, upper, work, .. } => mount_layers(lower, upper, work, allow_devices)?,
    }
    chdir(PLACE).context(|| "cannot enter the task's root".to_owned())?;
    match pivot_root(".", ".") {
        Ok(()) => umount2(".", MntFlags::MNT_DETACH).context(|| "cannot leave the host's root".to_owned())?,
        // The host's root is its initial ram disk, which cannot be moved. The new root is mounted over it.
        Err(Errno::EINVAL) => {
            let moved = mount(Some("."), "/", NONE, MsFlags::MS_MOVE, NONE).and_then(|()| chroot("."));
            moved.context(|| "cannot cover the host's root".to_owned())?;
        }
        Err(errno) => return Err(errno).context(|| "cannot change the root".to_owned()),
    }
    chdir("/").context(|| "cannot enter the task's root".to_owned())
}

/// Makes the root itself read-only. Mounts below it are not affected.
pub(crate) fn protect() -> Result<(), IsolationError> {
    let root = open("/", OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty());
    let root = root.context(|| "cannot open the task's root".to_owned())?;
    mount_api::set_attributes(root.as_fd(), mount_api::RDONLY, 0, false).context(|| "cannot make the task's root read-only".to_owned())
}

fn mount_layers(lower: &[impl AsRef<Path>], upper: &Path, work: &Path, allow_devices: bool) -> Result<(), IsolationError> {
    for made in [upper, work] {
        fs::create_dir_all(made).at("cannot make", made)?;
    }
    // Layers are passed as descriptors: the options must fit in a page, and paths may contain characters with a special meaning there.
    let mut held = Vec::new();
    let mut hold = |path: &Path| -> Result<String, IsolationError> {
        let file = open(path, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty()).at("cannot open the layer", path)?;
        held.push(File::from(file));
        let number = std::os::fd::AsRawFd::as_raw_fd(&held[held.len() - 1]);
        Ok(format!("/proc/self/fd/{number}"))
    };
    let lower = lower.iter().map(|layer| hold(layer.as_ref())).collect::<Result<Vec<_>, _>>()?;
    if lower.is_empty() {
        return Err(IsolationError::Invalid("an image without layers has nothing to run".to_owned()));
    }
    let options = format!("lowerdir={},upperdir={},workdir={}", lower.join(":"), hold(upper)?, hold(work)?);
    if options.len() > MAX_OPTIONS {
        return Err(IsolationError::Invalid(format!("the image has {} layers, more than can be mounted", lower.len())));
    }
    let flags = if allow_devices { MsFlags::empty() } else { MsFlags::MS_NODEV };
    let mounted = mount(Some("overlay"), PLACE, Some("overlay"), flags, Some(options.as_str()));
    if mounted == Err(Errno::from_raw(libc::ENODEV)) {
        return Err(IsolationError::Invalid(
            "this kernel has no overlay file system, which containers need: load the module overlay".to_owned(),
        ));
    }
    mounted.context(|| "cannot mount the image's layers".to_owned())
}
