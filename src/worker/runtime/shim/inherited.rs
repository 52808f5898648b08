//! Closes descriptors that the agent opened without close-on-exec. Otherwise, a shim would keep unrelated pipes and locks open for as long
//! as its task runs.
#![allow(unsafe_code)] // close_range has no safe wrapper in nix 0.31.

use nix::libc;

/// Closes all descriptors except the standard three. To be called before any other descriptor is opened.
pub(super) fn close() {
    // SAFETY: this process has not opened any descriptor yet, so none of them has an owner. The call fails before Linux 5.9, and the
    // descriptors then stay open.
    unsafe { libc::syscall(libc::SYS_close_range, 3, libc::c_int::MAX, 0) };
}
