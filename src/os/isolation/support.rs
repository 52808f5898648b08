//! Checks whether this process can isolate tasks on this machine.

use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::unistd::Uid;

use crate::mount_api;

const OLD_KERNEL: &str = "isolating tasks needs Linux 5.12 or later";

/// The check creates a mount, and its removal waits for all processors. So it is not repeated for each task.
static HAS_SUCCEEDED: AtomicBool = AtomicBool::new(false);

/// The reason why tasks cannot be isolated here; `None` if they can.
pub fn missing() -> Option<&'static str> {
    if !Uid::effective().is_root() {
        return Some("the agent must run as root to isolate tasks; start it with sudo");
    }
    if HAS_SUCCEEDED.load(Ordering::Relaxed) {
        return None;
    }
    let tree = match mount_api::copy(Path::new("/"), false) {
        Ok(tree) => tree,
        Err(error) if error.raw_os_error() == Some(nix::libc::ENOSYS) => return Some(OLD_KERNEL),
        Err(_) => return Some("the agent may not mount file systems, which isolating tasks needs (CAP_SYS_ADMIN)"),
    };
    let made = mount_api::set_attributes(tree.as_fd(), mount_api::RDONLY, 0, false);
    HAS_SUCCEEDED.store(made.is_ok(), Ordering::Relaxed);
    made.is_err().then_some(OLD_KERNEL)
}
