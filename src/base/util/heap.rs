//! The memory allocator of the program: how much is in use, and when free memory goes back to the system.
//!
//! Allocators return memory only while they are used. An agent that becomes idle would keep everything that it freed last.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::sync::Notify;

/// Memory is released when no work has ended for this long.
const QUIET_TIME: Duration = Duration::from_secs(2);

/// The functions of an allocator.
pub struct Allocator {
    /// See [`allocated_bytes`].
    pub allocated_bytes: fn() -> Option<usize>,
    /// Returns free pages to the system.
    pub release: fn(),
}

static ALLOCATOR: OnceLock<Allocator> = OnceLock::new();
static FREED: Notify = Notify::const_new();

/// Called once, at the start of the program.
pub fn set_allocator(allocator: Allocator) {
    let _ = ALLOCATOR.set(allocator);
}

/// The bytes that Rust code has allocated and not freed. `None` if the program has not set an allocator.
pub fn allocated_bytes() -> Option<usize> {
    (ALLOCATOR.get()?.allocated_bytes)()
}

/// Notes that work has ended which may have freed much memory.
pub fn note_freed() {
    FREED.notify_one();
}

/// Releases memory once after each period of work. Has no timer while the agent is idle. Never returns.
pub async fn release_when_quiet() {
    loop {
        FREED.notified().await;
        while tokio::time::timeout(QUIET_TIME, FREED.notified()).await.is_ok() {}
        if let Some(allocator) = ALLOCATOR.get() {
            (allocator.release)();
        }
    }
}
